/** Follows the files of an external etcd's machine into a backup, and back to the reinstalled machine. */
import { Readable } from 'node:stream';
import { beforeAll, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { fetchEtcdMachines, sealEtcdMachine } from '../../../../agent/backup/etcd-machines.ts';
import type { InstallationClient } from '../../../../agent/access/installation.ts';
import type { EtcdMachineBundle } from '../../../../core/backups/messages.ts';
import { etcdMachineBundlePath } from '../../../../core/backups/bundle/etcd-machines.ts';
import type { BundleFiles } from '../../../../core/backups/bundle/missing-items.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import * as bundles from '../../../../plugin/backups/find-bundle.ts';
import { scratchRoot } from '../../../agent/host/fs/scratch-root.ts';
import { openScreen } from '../../report/screen.ts';

jest.unstable_mockModule('../../../../plugin/backups/find-bundle.ts', () => ({
  ...bundles,
  readBundleOfSnapshot: () => new Map([[etcdMachineBundlePath('etcd1'), Buffer.alloc(0)]]),
  readBundleFiles: () => saved,
}));
const runRemoteScript = jest.fn(() => Promise.resolve());
jest.unstable_mockModule('../../../../plugin/connect/ssh/send-script.ts', () => ({ runRemoteScript }));
const { draftEtcdMachineSetup, findSavedMachine, serviceFilesOf } =
  await import('../../../../plugin/repairs/restore/set-up-machines.ts');

const { signal } = new AbortController();
const service = {
  '/etc/systemd/system/etcd.service': '[Service]\nUser=etcd\nEnvironmentFile=/etc/etcd.env\nExecStart=/opt/bin/etcd\n',
  '/etc/etcd.env':
    'ETCD_NAME=one\nETCD_DATA_DIR=/data\nETCD_INITIAL_ADVERTISE_PEER_URLS=https://10.0.0.1:2380\nETCD_TRUSTED_CA_FILE=/ssl/ca.crt\n',
  '/ssl/ca.crt': 'certificate',
  '/ssl/ca.key': "the key of etcd's CA",
};
let sealed: EtcdMachineBundle;
let saved: BundleFiles;

beforeAll(async () => {
  const others = { '/data/member/snap/db': '', '/opt/bin/etcd': '', '/var/lib/kubectl-etcd/access/ca.key': 'agents' };
  await using scratch = await scratchRoot({ ...service, ...others });
  const identity = await generateIdentity();
  const source = {
    root: scratch.root,
    openOperation: () => Promise.resolve(undefined),
    holds: () => Promise.resolve([]),
  };
  sealed = await sealEtcdMachine(source, { node: 'etcd1', encryptTo: [await identityToRecipient(identity)] }, signal);
  saved = await bundles.readBundleFiles(Readable.from([Buffer.from(sealed.base64, 'base64')]), [identity]);
});

test.each([
  ['its name and address', 'etcd1', '10.0.0.1', true],
  ['only its address', 'ubuntu', '10.0.0.1', true],
  ['only its name', 'etcd1', '10.9.0.1', false],
  ['neither', 'etcd2', '10.0.0.2', false],
])("decides whether a machine gets the old one's keys if it has %s", (_, name, address, isFound) => {
  expect(findSavedMachine({ name, addresses: [address] }, [saved]) !== undefined).toBe(isFound);
});

test("a machine gets etcd's files and a drop-in that keeps etcd stopped, but not the agents' keys", () => {
  const machine = findSavedMachine({ name: 'etcd1', addresses: ['10.0.0.1'] }, [saved]);
  const paths = (machine ? serviceFilesOf(machine, new Date()) : []).flatMap(
    ({ path }) => /^root(.*)/.exec(path)?.[1] ?? [],
  );
  expect(paths).toEqual([
    expect.stringContaining('etcd.service.d/'),
    '/var/lib/kubectl-etcd/found-empty',
    ...Object.keys(service).sort(),
  ]);
});

const usual = { backupOf: 'ours', installed: '3.5.21', confirmed: 'prod', state: {} };

/** Restores to the reinstalled machine etcd1. @returns `restored`, `skipped`, or the reason for the refusal. */
async function setUpAndRestore({ backupOf, installed, confirmed, state }: typeof usual): Promise<unknown> {
  const login = { root: { run: () => Promise.resolve({ stdout: `etcd Version: ${installed}` }) } };
  const cluster = { name: 'prod', uid: 'ours' };
  const manifest = { etcdVersion: '3.5.21', time: '2026-11-21', cluster: { name: 'prod', uid: backupOf } };
  const snapshot = { file: 'a.db', manifest };
  const survey = {
    connection: { cluster, nodes: [{ name: 'etcd1', sshDestination: 'a' }], ssh: { logins: new Map([['a', login]]) } },
    inspection: { nodeStates: [{ noEtcd: { reason: 'etcd-external' } }] },
    evidence: { cluster, snapshot },
    snapshot,
  };
  const nodeStates = [
    { node: 'etcd1', noEtcd: { reason: 'etcd-not-found' }, bare: { addresses: ['10.0.0.1'] }, ...state },
  ];
  const setup = { request: { snapshot: 'a.db' }, survey, nodeStates, restore: () => 'restored' };
  const context = { terminal: openScreen().terminal };
  const sources = { context, signal, progress: { wait: () => undefined, state: () => undefined } } as never;
  const runContext = { context, flags: { yes: true, clusterName: confirmed } } as never;
  return await draftEtcdMachineSetup(setup as never, sources)
    .then(async (draft) => (await draft?.prepare(runContext, sources)) ?? 'skipped')
    .catch((error: unknown) => (error instanceof Failure ? error.reason : error));
}

test.each<[what: string, differences: Partial<typeof usual>, outcome: string]>([
  ['all is well', {}, 'restored'],
  ["the backup is another cluster's", { backupOf: 'theirs' }, 'different-cluster'],
  ['it has another version of etcd', { installed: '3.6.0' }, 'machine-not-ready'],
  ['it still has data', { state: { remains: {} } }, 'skipped'],
  ['another cluster is named', { confirmed: 'staging' }, 'not-confirmed'],
])("decides whether a reinstalled machine gets the backup's files if %s", async (_, differences, outcome) => {
  runRemoteScript.mockClear();
  expect(await setUpAndRestore({ ...usual, ...differences })).toBe(outcome);
  expect(runRemoteScript).toHaveBeenCalledTimes(outcome === 'restored' ? 1 : 0);
});

test.each<[what: string, replies: () => object, nodes: string[], gap: RegExp | undefined]>([
  ['answer', () => ({ cp2: {}, etcd1: { bundle: sealed } }), ['etcd1'], undefined],
  ['have no agents', () => ({ cp2: {} }), [], /have no agents/],
  [
    'include one whose agent fails',
    () => ({ etcd1: { bundle: sealed }, etcd2: new Failure({ reason: 'unknown-request', what: 'unknown' }) }),
    ['etcd1'],
    /files of etcd2 are not included: unknown/,
  ],
  ['run a static pod', () => ({ etcd1: { bundle: { ...sealed, whyUnusable: 'why' } } }), [], /set up by hand: why/],
])('a backup says what it covers if the etcd machines %s', async (_, replies, nodes, gap) => {
  const askEach = (() => Promise.resolve(new Map(Object.entries(replies())))) as InstallationClient['askEach'];
  expect(await fetchEtcdMachines({ askEach }, [], signal)).toMatchObject({
    nodes,
    gaps: gap === undefined ? [] : [expect.stringMatching(gap)],
  });
});
