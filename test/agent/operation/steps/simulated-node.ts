/** A node with a few files and a simulated etcd, and the parts from which preconditions.test.ts builds its rows. */
import { afterAll, afterEach, beforeAll, jest } from '@jest/globals';
import { globSync, linkSync, lstatSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import type { StepKind, StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { fixtures } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { Etcd, type Member } from '../../../safeguards/etcd.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { reachWithoutAgents } from '../../../support/local/reach.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
export const at = (path: string) => join(work, path);
const resources = new AsyncDisposableStack();
export const etcd = new Etcd();
await etcd.start(resources);
/** A cluster with the same member names, but without n3. */
const splinter = new Etcd();
await splinter.start(resources);
splinter.members.pop();
export const [clientUrl = ''] = etcd.urls;
export const peerUrls = [...(etcd.members[0]?.peerURLs ?? [])];
export const endpoint = { url: clientUrl, credentials: {} };
export const endpoints = etcd.members.map(({ name, clientURLs: [url = ''] }) => ({ name, url }));
export const withSplinter = endpoints.with(1, { name: 'n2', url: splinter.urls[1] ?? '' });
export const nobody = `http://127.0.0.1:${await freePort()}`;

beforeAll(async () => {
  for (const folder of ['operation', 'files', 'empty', 'proc']) mkdirSync(at(folder));
  mkdirSync(at('data/member/snap'), { recursive: true });
  writeFileSync(at('data/member/snap/db'), '');
  const { dev, ino } = lstatSync(at('data/member/snap/db'));
  const device = `${((dev >> 8) & 0xfff).toString(16)}:${((dev & 0xff) | ((dev >> 12) & 0xfff00)).toString(16)}`;
  writeFileSync(at('proc/locks'), `1: FLOCK ADVISORY WRITE 77 ${device}:${ino} 0 EOF\n`);
  for (const file of ['plain', 'linked']) writeFileSync(at(`files/${file}`), 'text', { mode: 0o400 });
  symlinkSync(at('files/plain'), at('files/symlink'));
  linkSync(at('files/linked'), at('files/hard-link'));
  writeFileSync(at('files/ca.crt'), createCertificateAuthority({ clusterName: 'a' }).certificate);
  await copyFile(fixtures.etcd35, at('operation/snapshot.db'));
  mkdirSync(at('moved/old'), { recursive: true });
});
afterEach(() => {
  jest.restoreAllMocks();
  etcd.reset();
  rmSync(at('files/node'), { recursive: true, force: true });
});
afterAll(() => resources.disposeAsync());

/** The commands and workload changes that steps have asked for. None of them is carried out. */
const requests: unknown[] = [];
const record = (request: unknown) => Promise.resolve(String(requests.push(request)));

export function contextWith(more: Partial<ConnectedStepContext> = {}): ConnectedStepContext {
  const parts = {
    node: 'n1',
    operation: 'r-2345',
    root: new HostFilesystem('/'),
    folder: at('operation'),
    stateDirectory: at('state'),
    signal: AbortSignal.timeout(20_000),
    progress: () => undefined,
    run: record,
    control: (workload: unknown) => ({ stop: () => record(workload) }),
    etcd: () => Promise.resolve(endpoint),
    reach: reachWithoutAgents(),
    etcdProcess: () => Promise.resolve({ state: 'running' }),
    findEtcd: () => Promise.resolve({ name: 'n1' }),
  };
  return { ...parts, ...more } as unknown as ConnectedStepContext;
}

/** Everything that a refused step must leave as it was. */
export function observe() {
  const files = globSync(['files/**', 'empty/**', 'data/member/snap/db'], { cwd: work }).map((name) => {
    const { ino, mode, uid } = lstatSync(at(name));
    return { name, ino, mode, uid };
  });
  return { etcd: [...etcd.changes], files, requests: [...requests] };
}

export interface Refusal<Kind extends StepKind> {
  readonly when: string;
  /** The files that exist below `nodePlaces`. */
  readonly files?: readonly string[];
  readonly step: () => Omit<StepOfKind<Kind>, 'kind'>;
  readonly reason: Reason;
  readonly way?: 'undo';
  readonly context?: Partial<ConnectedStepContext>;
  /** Set if the step first waits for the precondition. The test skips that wait. */
  readonly waits?: true;
}

/** Makes the step's waits time out at once. */
export function skipWaits(strideMs = 400_000): void {
  let nowMs = performance.now();
  jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += strideMs));
}

export const places = { dataDir: '/data', besideData: '/beside' };
export const nodePlaces = { dataDir: at('files/node/data'), besideData: at('files/node/beside') };
export const withWal = { ...nodePlaces, walDir: at('files/node/wal'), besideWal: nodePlaces.besideData };
export const oldAndNew = ['data/member/db', 'beside/kubectl-etcd-new/member/db'];
export const exchangeRefusal = (
  when: string,
  reason: Reason,
  files: string[],
  places = nodePlaces,
): Refusal<'exchange'> => ({ when, reason, files, step: () => ({ places, hadMember: true }) });
/** Puts the named members into a state, and returns the step. */
export const after =
  <Fields>(names: string, state: Partial<Member>, step: Fields) =>
  () => {
    etcd.set(names, state);
    return step;
  };
const members = endpoints.map(({ name }, index) => ({ id: String(index + 1), name, peerUrls }));
export const restored = { endpoints, identity: { clusterId: '7', members }, revisionAtLeast: 14, liveKeys: 4 };
export const unhealthy = { waits: true, reason: 'members-not-healthy' } as const;
export const removeLeader = { member: { id: '1', name: 'n1', peerUrls } };
/** A node that has no programs, and whose etcd has locked its database. */
export const smallNode = { root: new HostFilesystem(work) };
export const otherHash = '0'.repeat(64);
export const ownData = (name: string) => () => ({
  uid: 4021,
  gid: 4021,
  files: [{ path: at(`files/${name}`), uid: 0, mode: 0 }],
});
export const refusing = (reason: Reason) => () => Promise.reject(new Failure({ reason, what: 'it is refused' }));
export const dataInUse: Refusal<'exchange' | 'set-aside'>[] = [
  {
    when: 'etcd is using the data',
    step: () => ({ places, hadMember: true }),
    context: smallNode,
    reason: 'data-in-use',
  },
  {
    when: 'etcd is using the new data',
    way: 'undo',
    step: () => ({ places: { ...places, besideData: '/moved' }, hadMember: true }),
    context: smallNode,
    reason: 'data-in-use',
  },
];
