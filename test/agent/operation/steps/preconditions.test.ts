/**
 * Calls each step directly with a precondition that doesn't hold, because in an operation an earlier check would refuse
 * first.
 */
import { afterAll, afterEach, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { globSync, linkSync, lstatSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { toExecutableStep } from '../../../../agent/operation/steps/drivers.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { restoredClusterIdentity } from '../../../../core/cluster/operation/identity.ts';
import type { Step, StepKind, StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { fixtures } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { Etcd, type Member } from '../../../safeguards/etcd.ts';
import { readSource } from '../../../support/environment/projects.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { reachWithoutAgents } from '../../../support/local/reach.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const at = (path: string) => join(work, path);
const resources = new AsyncDisposableStack();
const etcd = new Etcd();
await etcd.start(resources);
const [
  {
    peerURLs,
    clientURLs: [clientUrl = ''],
  },
] = etcd.members as [Member];
const peerUrls = [...peerURLs];
const endpoint = { url: clientUrl, credentials: {} };
const nobody = `http://127.0.0.1:${await freePort()}`;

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
});
afterAll(() => resources.disposeAsync());

/** The commands and workload changes that steps have asked for. None of them is carried out. */
const requests: unknown[] = [];
const record = (request: unknown) => Promise.resolve(String(requests.push(request)));

function contextWith(more: Partial<ConnectedStepContext> = {}): ConnectedStepContext {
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
function observe() {
  const files = globSync(['files/**', 'empty/**', 'data/member/snap/db'], { cwd: work }).map((name) => {
    const { ino, mode, uid } = lstatSync(at(name));
    return { name, ino, mode, uid };
  });
  return { etcd: [...etcd.changes], files, requests: [...requests] };
}

interface Refusal<Kind extends StepKind> {
  readonly when: string;
  readonly step: () => Omit<StepOfKind<Kind>, 'kind'>;
  readonly reason: Reason;
  readonly way?: 'undo';
  readonly context?: Partial<ConnectedStepContext>;
  /** Set if the step first waits for the precondition. The test skips that wait. */
  readonly waits?: true;
}

/** A file in this folder, and the title of a test in which the step refuses. */
type Elsewhere = `${string}.test.ts: ${string}`;
type Row<Kind extends StepKind> = readonly (Refusal<Kind> | Elsewhere)[] | { readonly hasNoPrecondition: string };

const places = { dataDir: '/data', besideData: '/beside' };
/** A node that has no programs, and whose etcd has locked its database. */
const smallNode = { root: new HostFilesystem(work) };
const otherHash = '0'.repeat(64);
const ownData = (name: string) => () => ({
  uid: 4021,
  gid: 4021,
  files: [{ path: at(`files/${name}`), uid: 0, mode: 0 }],
});
const refusing = (reason: Reason) => () => Promise.reject(new Failure({ reason, what: 'it is refused' }));
const patchesObjects = { hasNoPrecondition: 'it reads each object just before it patches it' };

/** The type requires a row for every kind of step. */
const table: { readonly [Kind in StepKind]: Row<Kind> } = {
  receive: ['receive.test.ts: rejects a valid snapshot with the wrong sha256'],
  safeguard: ['safeguard.test.ts: keeps the first copy when repeated'],
  build: [
    {
      when: "the new data has other member IDs than the other nodes' data",
      step: () => ({
        snapshot: 'snapshot.db',
        places: { dataDir: '/new', besideData: '/new-beside' },
        etcdVersion: '3.5.21',
        name: 'n1',
        token: 'r-2345',
        identity: restoredClusterIdentity([{ name: 'n1', peerUrls }], 'another-token'),
        revision: 1,
        withoutChecksum: false,
      }),
      context: smallNode,
      reason: 'members-differ',
    },
  ],
  'force-new-cluster': [
    { when: 'etcd is using the data', step: () => ({ places }) as never, context: smallNode, reason: 'data-in-use' },
    'force-new-cluster.test.ts: refuses a running member, and a member that differs from the plan',
  ],
  rehearse: [
    'rehearse.test.ts: detects a missing container runtime',
    'rehearse.test.ts: reports a move across file systems',
  ],
  stop: [
    {
      when: "the pod's containers can't be stopped",
      step: () => ({
        workloads: [
          {
            by: 'static-pod',
            component: 'etcd',
            file: '/etcd.yaml',
            aside: '/aside/etcd.yaml',
            namespace: 'kube-system',
            pod: 'etcd-n1',
            container: 'etcd',
          },
        ],
        graceSeconds: 1,
        startsAgain: false,
      }),
      context: { root: new HostFilesystem(at('empty')), run: () => Promise.resolve('') },
      reason: 'runtime-not-found',
    },
    'start.test.ts: refuses to stop etcd if its files were moved after planning',
  ],
  exchange: [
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
    "exchange.test.ts: doesn't move new data away while it is in use",
    "exchange.test.ts: doesn't start if the new data directory is gone",
    "exchange.test.ts: doesn't overwrite the data of an etcd that was started by hand",
    'exchange.test.ts: refuses to apply once the undo has begun',
  ],
  'set-aside': [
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
    'set-aside.test.ts: refuses to apply once the undo has begun',
    'set-aside.test.ts: fails if the member directory vanished after planning',
  ],
  'own-data': [
    { when: 'the file is a symbolic link', step: ownData('symlink'), reason: 'data-owner-not-set' },
    { when: 'the file has another hard link', step: ownData('hard-link'), reason: 'data-owner-not-set' },
  ],
  'member-remove': [
    {
      when: 'no quorum would remain',
      step: () => {
        etcd.set('n3', { state: 'down' });
        return { member: { id: '1', name: 'n1', peerUrls } };
      },
      waits: true,
      reason: 'would-lose-quorum',
    },
    'member-remove.test.ts: refuses to remove a healthy member while another one is down',
  ],
  'member-add': [
    {
      when: 'a member has the peer URL',
      step: () => ({ name: 'n2', peerUrls, asLearner: false }),
      reason: 'peer-url-taken',
    },
  ],
  'member-update': [
    {
      when: 'the member is gone',
      step: () => ({ member: { id: 'a002', name: 'n2', peerUrls: [nobody] }, before: [] }),
      reason: 'membership-refused',
    },
  ],
  'member-promote': [
    { when: 'the learner is gone', step: () => ({ name: 'n2', peerUrls: [nobody] }), reason: 'member-gone' },
  ],
  'catch-up': [
    {
      when: 'there is no member to catch up with',
      step: () => ({ places, ahead: { name: 'n2', url: nobody }, sizeBytes: 1 }),
      context: smallNode,
      waits: true,
      reason: 'member-not-in-sync',
    },
  ],
  defragment: [
    {
      when: 'the disk has no room for the copy',
      step: () => ({ endpoints: [{ name: 'n1', url: clientUrl }] }),
      context: { requireNeeds: refusing('no-room'), verifyAgain: () => Promise.resolve() },
      waits: true,
      reason: 'no-room',
    },
  ],
  settle: [
    {
      when: 'a member is down',
      step: () => ({ endpoints: [{ name: 'n2', url: nobody }] }),
      waits: true,
      reason: 'members-not-healthy',
    },
    {
      when: 'the rollback would restart this member while another is down',
      way: 'undo',
      step: () => ({ endpoints: [], neededToUndo: [{ name: 'n2', url: nobody }] }),
      waits: true,
      reason: 'members-not-healthy',
    },
    'settle.test.ts: never accepts a wiped member',
  ],
  'await-settings': [
    {
      when: 'etcd runs without the new setting',
      step: () => ({ etcdFlags: { 'log-level': 'warn' } }),
      context: { etcdOptions: () => Promise.resolve(new Map([['log-level', 'info']])) },
      reason: 'settings-rejected',
    },
  ],
  'put-back-files': [
    {
      when: 'etcd would start on an empty directory',
      step: () => ({ component: 'etcd', files: [], reloadsUnits: true, startsEtcdOn: at('empty') }),
      reason: 'cluster-changed',
    },
    {
      when: 'the file was edited after planning',
      step: () => ({
        component: 'etcd',
        files: [{ path: at('files/plain'), aside: at('files/aside'), sha256: otherHash }],
        reloadsUnits: true,
      }),
      reason: 'cluster-changed',
    },
  ],
  'start-component': [
    {
      when: 'etcd would start on an empty directory',
      step: () => ({ runsAs: { by: 'systemd', unit: 'etcd.service' }, startsEtcdOn: at('empty') }),
      reason: 'cluster-changed',
    },
  ],
  'stage-authorities': [
    {
      when: 'the file now holds another CA',
      step: () => ({
        authorities: [
          { file: at('files/ca.crt'), certificate: createCertificateAuthority({ clusterName: 'b' }).certificate },
        ],
      }),
      reason: 'authority-unusable',
    },
  ],
  'exchange-files': [
    {
      when: 'the staged file is gone',
      step: () => ({ files: [{ file: at('files/plain'), had: true }] }),
      reason: 'certificate-not-issued',
    },
  ],
  'exchange-certificates': ['exchange-certificates.test.ts: certificate-not-issued'],
  'fetch-authority': ['fetch-authority.test.ts: changes nothing if the node has a different key'],
  check: ['check.test.ts: fails if a key is missing', 'check.test.ts: fails if the revision is too low'],
  write: [
    {
      when: "etcd doesn't take the write",
      step: () => ({}),
      context: { etcd: () => Promise.resolve({ ...endpoint, url: nobody }) },
      reason: 'write-refused',
    },
  ],
  start: ["watch-exits.test.ts: ends a wait with the component's own error if it rejects a flag"],
  'update-records': ['update-records.test.ts: fails if a new Node is deleted before it gets its role'],
  disarm: ['member-remove.test.ts: never clears the CORRUPT alarm of a current member'],
  'list-members': { hasNoPrecondition: 'it repeats the `start` step' },
  'draft-configuration': ['start.test.ts: a draft neither replaces nor deletes'],
  'replace-addresses': { hasNoPrecondition: 'it keeps the originals' },
  'restart-kubelet': { hasNoPrecondition: 'containers survive the restart' },
  compact: { hasNoPrecondition: 'the plan confirms the loss of the history' },
  fence: { hasNoPrecondition: 'the assumption `silent` covers it' },
  'lift-fence': { hasNoPrecondition: 'the assumption `fence` covers it' },
  'record-cluster': { hasNoPrecondition: 'it only changes the register' },
  'issue-certificates': [
    {
      when: "the CA's key is gone",
      step: () => ({
        pairs: [
          {
            certFile: at('files/new.crt'),
            keyFile: at('files/new.key'),
            authority: { certFile: at('files/ca.crt'), keyFile: at('files/ca.key') },
            profile: memberProfile('n1', []),
          },
        ],
      }),
      reason: 'authority-unusable',
    },
  ],
  'kubeadm-join': ['kubeadm-join.test.ts: leaves a machine alone that has'],
  'issue-kubeconfigs': { hasNoPrecondition: 'it only stages new files' },
  canary: { hasNoPrecondition: 'it only tests, and warns' },
  'move-records': patchesObjects,
  'record-settings': patchesObjects,
  'publish-authority': patchesObjects,
  'publish-control-plane': ['update-records.test.ts: deletes only lost control-plane Nodes'],
};

describe.each(Object.entries(table))('the step %s', (kind, row) => {
  for (const entry of 'hasNoPrecondition' in row ? [] : row) {
    if (typeof entry === 'string') {
      test(`is also tested in ${entry}`, () => {
        const [file, title] = entry.split(': ');
        expect(readSource(`test/agent/operation/steps/${file}`)).toContain(title);
      });
      continue;
    }
    const { when, step, reason, way = 'apply', context, waits } = entry;
    test(`refuses to ${way} if ${when}`, async () => {
      const before = observe();
      let nowMs = performance.now();
      if (waits) jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += 400_000));
      const executable = toExecutableStep({ kind, ...step() } as Step);
      await expect(executable[way](contextWith(context))).rejects.toMatchObject({ reason });
      expect(observe()).toEqual(before);
    });
  }
});

test("undoing `member-add` or `member-promote` never removes a member that the operation didn't add", async () => {
  const learner = { name: 'n2', peerUrls: [nobody], asLearner: true };
  etcd.set('n2', { isLearner: true, peerURLs: [nobody] });
  const before = observe();
  const undoBoth = async () => {
    for (const kind of ['member-add', 'member-promote'] as const) {
      await toExecutableStep({ kind, ...learner }).undo(contextWith());
    }
  };
  await undoBoth();
  const priorIds = `operation/before-${Buffer.from(nobody).toString('hex')}.json`;
  writeFileSync(at(priorIds), JSON.stringify(['1', '2', '3']));
  await undoBoth();
  expect(observe()).toEqual(before);
});
