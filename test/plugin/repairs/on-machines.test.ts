/**
 * Runs whole repairs that need real machines, to show that they call their guards. The inspection, the backup and the
 * agents' replies are given. The guards' own tests have the variants.
 */
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, jest, test } from '@jest/globals';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { certificateApi } from '../../../core/api/routes/certificates.ts';
import { controlPlaneApi } from '../../../core/api/routes/control-plane.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { installerApi } from '../../../core/api/routes/installer.ts';
import { nodeStateApi } from '../../../core/api/routes/node-state.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import type { Propose } from '../../../plugin/operation/propose.ts';
import { bundleFiles } from '../../core/backups/bundle/bundle-files.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { clusterWith } from '../cluster/clusters.ts';
import { openScreen } from '../report/screen.ts';
import { controlPlaneOf, edited } from './config-repair/control-planes.ts';
import { inspectionOf } from './member/inspections.ts';
import { healthy, known, leftOver, raftOf } from './recover/facts.ts';
import { nodeStateOf, prod, snapshotWith, test7 } from './restore/facts.ts';

interface Given {
  readonly cluster?: Cluster;
  /** What every agent answers, by path. Agents don't answer other requests. */
  readonly replies?: Readonly<Record<string, object>>;
  readonly connection?: object;
  readonly flags?: object;
  readonly backup?: object;
  readonly machine?: object;
}
let given: Given;
beforeEach(() => void (given = {}));

/** Replaces some of a module's exports, for the modules that are imported later. */
async function replace(path: string, exports: object): Promise<void> {
  const original = (await import(`../../../plugin/${path}`)) as object;
  jest.unstable_mockModule(`../../../plugin/${path}`, () => ({ ...original, ...exports }));
}
await replace('connect/agent/access-directory.ts', {
  loadAccessFiles: () => ({ files: [{ access: { cluster: { ...test7, apiServers: [apiServer] } } }] }),
});
await replace('connect/agent/direct.ts', { connectDirectly: () => commandInput().open() });
await replace('deliver/enroll/enroll-and-save.ts', {
  enrollNodesAndSaveAccessFile: ({ directory = 'the usual folder' }) =>
    Promise.reject(new Failure({ reason: 'interrupted', what: `the access file goes to ${directory}` })),
});
const inspect = () => Promise.resolve(given.cluster ?? inspectionOf());
const disposable = { [Symbol.dispose]: () => undefined };
await replace('cluster/inspect.ts', { inspect });
await replace('repairs/member/membership.ts', { inspectMembers: inspect });
await replace('repairs/member/inspect-joining-node.ts', {
  inspectJoiningNode: (_: unknown, inspection: Cluster) => ({ inspection, parked: [], setup: { renew: [] } }),
});
await replace('transfer/checked-snapshot.ts', {
  checkSnapshot: () => ({ ...disposable, facts: snapshotWith(given.backup) }),
});
await replace('repairs/rebuild/read-backup.ts', { readBackup: () => ({ ...disposable, ...backup, ...given.backup }) });
await replace('repairs/rebuild/survey.ts', {
  surveyMachines: () => ({
    machines: [{ ...machine, ...given.machine }],
    workers: [],
    keys: given.backup && { generated: ['ca'] },
  }),
});
await replace('repairs/rebuild/machine-runtime.ts', {
  withRuntime: (inspected: object) => inspected,
  retireTemporaryAgent: () => undefined,
});
const apiServer = { url: 'https://api.example:6443', caFingerprint: 'ours' };
await replace('deliver/start-agents.ts', { startAgents: () => ({ agents: [{ node: { name: 'new1' }, apiServer }] }) });
await replace('repairs/rebuild/machine-ports.ts', { inspectPorts: () => undefined });

const { defineRepair } = await import('../../../plugin/operation/propose.ts');
const { runRepair } = await import('../../../plugin/operation/run-repair.ts');
const { proposeKubeconfig } = await import('../../../plugin/repairs/certs/kubeconfig.ts');
const { proposeRenew } = await import('../../../plugin/repairs/certs/renew.ts');
const { printRenewalScript } = await import('../../../plugin/repairs/certs/workers.ts');
const { proposeConfigRepair } = await import('../../../plugin/repairs/config-repair/repair.ts');
const { proposeRejoin } = await import('../../../plugin/repairs/member/join.ts');
const { draftKubeadmJoin } = await import('../../../plugin/repairs/member/kubeadm-join.ts');
const { proposeRemove } = await import('../../../plugin/repairs/member/remove.ts');
const { proposeStart } = await import('../../../plugin/repairs/member/start.ts');
const { parseMachineInspection } = await import('../../../plugin/repairs/rebuild/machine.ts');
const { proposeRebuild } = await import('../../../plugin/repairs/rebuild/rebuild.ts');
const { proposeRecover } = await import('../../../plugin/repairs/recover/recover.ts');
const { proposeRestore } = await import('../../../plugin/repairs/restore/restore.ts');

function commandInput({ terminal } = openScreen()) {
  const ask = ({ target }: { readonly target: string }) => {
    const silence = new Failure({ reason: 'agent-silent', what: `no reply to ${target}` });
    const reply = given.replies?.[target.replace(/\?.*/, '')] ?? silence;
    return reply instanceof Failure ? Promise.reject(reply) : Promise.resolve(reply);
  };
  const nodes = known.map((node) => ({ ...node, agent: {} }));
  const connection = { cluster: prod, nodes, openInPlugin: () => ({ ...disposable, ask }), ...given.connection };
  const environment = { KUBECONFIG: '/nonexistent' };
  return {
    flags: { dryRun: true, ...given.flags },
    context: { terminal, environment, signal: new AbortController().signal } as never,
    open: () => Promise.resolve(connection as never),
  };
}

/** Runs a repair, by default as a dry run. @returns `planned`, or the refusal. */
const dryRun =
  <Request>(propose: Propose<Request>, request: Request, consent = {}) =>
  async () => {
    const outcome = await catchFailure(runRepair(propose, request, { ...commandInput(), consent }));
    return outcome instanceof Failure ? `${outcome.reason}, exit ${outcome.exit}: ${outcome.message}` : 'planned';
  };
const recover = dryRun(proposeRecover, { ignoreSnapshots: true });
const remove = dryRun(proposeRemove, { member: 'cp3' });
const rejoin = dryRun(proposeRejoin, { node: 'cp3' });
const restore = dryRun(proposeRestore, { snapshot: 'prod.db' });
const rebuild = (flags: object = {}) => {
  const request = { snapshotRef: 'prod.db', destinations: ['root@new1'], flags: { yes: true, ...flags } };
  return dryRun(proposeRebuild, { ...request, context: commandInput().context } as never)();
};

const withEtcd = (node: string, more: object) => ({ etcd: { ...nodeStateOf(node).etcd, ...more } }) as NodeState;
/** All members are stopped, and cp1 has the newest data. */
function stopped(more: Partial<NodeState> = {}) {
  const members = known.map(({ name, addresses }, at) => ({
    id: `a00${at + 1}`,
    name,
    peerUrls: [`https://${addresses.join()}:2380`],
  }));
  const nodeStates = known.map(({ name }, at) => leftOver(name, '50/7.50', { members, ...(at === 0 && more) }));
  return { cluster: clusterWith({ nodes: known, nodeStates, unreachableNodes: new Map() }) };
}
const cp3With = (state: Partial<NodeState>) => ({ cluster: inspectionOf({ nodeStates: { cp3: state } }) });
const moved = withEtcd('cp1', { peerUrls: ['https://10.1.0.1:2380'] });
const movedWith = (details: object) => ({
  ...stopped(moved),
  replies: { [inspectionApi.details.path]: { ...moved, certificates: [], ...details } },
});
const diskFull = {
  [operationApi.preflight.path]: { unmet: [{ reason: 'no-room', what: 'the disk is full' }], warnings: [] },
};
const onlyThroughCp3 = { connection: { hasOnlyApiServer: true, apiServer: { url: 'https://cp3:6443' } } };
const rke2 = {
  ...cp3With(withEtcd('cp3', { managedBy: 'rke2' })),
  replies: { [installerApi.nodeSetup.path]: { folder: '/var/lib/rancher/rke2' } },
};
const fenced = {
  cluster: inspectionOf({
    standings: { cp3: 'unlisted' },
    nodeStates: { cp3: { fencedBy: 'v-1', raft: raftOf('cp3', '40/7.40') } },
  }),
};
const backup = {
  files: bundleFiles(),
  cluster: { kubeadm: { text: '', kubernetesVersion: 'v1.30.1' }, nodes: [] },
  snapshot: snapshotWith({ clusterUid: undefined, sizeBytes: 1 }),
  missingItems: [],
  blockingItems: [],
};
const machine = parseMachineInspection(
  'name new1\ntime 0\naddress 10.1.0.1\nkubelet v1.30.1\nkubeadm v1.30.1\nruntime /run/cri.sock\nfree 99999999\nendpoint 10.1.0.1',
  { destination: 'root@new1', host: 'new1', nodes: [], nowMs: 0 },
);

describe.each<[repair: string, run: () => Promise<string>, usual: Given, refusals: Record<string, [Given, string]>]>([
  [
    'recover',
    recover,
    stopped(),
    {
      'the peer certificate lacks a new address': [
        movedWith({ certificates: [{ role: 'etcd-peer', facts: { notCovered: ['10.1.0.1'] } }] }),
        'address-not-certified',
      ],
      "etcd's flags have an address that the node lacks": [
        movedWith({ lostAddresses: { missing: ['10.1.0.1'] } }),
        'address-missing',
      ],
      'a disk is full': [{ replies: diskFull }, 'no-room'],
      'an installer manages etcd': [stopped(withEtcd('cp1', { managedBy: 'rke2' })), 'managed-by-installer'],
      "an installer's cluster has a quorum": [
        {
          cluster: inspectionOf({
            nodeStates: { cp1: { ...healthy('cp1'), ...withEtcd('cp1', { managedBy: 'rke2' }) } },
          }),
        },
        'quorum is not lost',
      ],
    },
  ],
  [
    'recover --method restore',
    dryRun(proposeRecover, { ignoreSnapshots: true, method: 'restore' }),
    stopped(),
    { 'a disk is full': [{ replies: diskFull }, 'no-room'] },
  ],
  [
    'member remove',
    remove,
    {},
    {
      'an agent has an older protocol': [
        { replies: { [operationApi.preflight.path]: new Failure({ reason: 'agent-too-old', what: 'too old' }) } },
        'agent-too-old',
      ],
      "the user's only API server would stay stopped": [onlyThroughCp3, 'API server on cp3'],
      'an installer manages etcd': [rke2, 'managed-by-installer'],
    },
  ],
  ['member rejoin', rejoin, {}, { 'an installer manages etcd': [rke2, 'managed-by-installer'] }],
  [
    "doctor's rejoin",
    dryRun(proposeRejoin, { node: 'cp3' }, { isStrict: true }),
    { cluster: inspectionOf({ standings: { cp3: 'unlisted' } }) },
    {
      'a fenced node may have writes that the cluster lacks': [fenced, 'any writes that only the old data on cp3 has'],
    },
  ],
  [
    'rebuild --yes',
    rebuild,
    {},
    {
      'the backup is incomplete': [{ backup: { blockingItems: ['a key is missing'] } }, 'a key is missing'],
      'a machine was set up for a rehearsal': [{ machine: { isRehearsal: true } }, 'for a rehearsal'],
      'a machine has a control plane': [{ machine: { isRebuilt: true } }, 'files of a control plane'],
      "the data disk isn't mounted": [{ machine: { missingMount: '/var/lib/etcd' } }, 'disk-not-mounted'],
      'it would replace a CA that seems to have been saved': [
        { backup: { derived: { skipReasons: ['a bundle is unreadable'] } } },
        'a bundle is unreadable',
      ],
    },
  ],
])('%s', (_, run, usual, refusals) => {
  test('is planned if its guards pass', async () => {
    given = usual;
    expect(await run()).toBe('planned');
  });

  test.each(Object.entries(refusals))('is refused if %s', async (_, [differences, refusal]) => {
    given = { ...usual, ...differences };
    expect(await run()).toContain(refusal);
  });
});

test.each<[what: string, run: () => Promise<string>, given: Given, refusal: string]>([
  ["a renewal of an installer's certificates", dryRun(proposeRenew, { only: undefined }), rke2, 'managed-by-installer'],
  ["a restore of an installer's etcd", restore, rke2, 'managed-by-installer'],
  [
    "to hand another cluster's snapshot to an installer",
    restore,
    { ...rke2, backup: { clusterUid: test7.uid } },
    'different-cluster',
  ],
  [
    'to join a reinstalled machine under the name of a running member',
    dryRun(
      defineRepair(async (_, { open, signal }) =>
        draftKubeadmJoin({
          kind: 'replace',
          node: 'cp3',
          connection: await open(),
          inspection: inspectionOf(),
          signal,
        }),
      ),
      {},
    ),
    {},
    'member-exists',
  ],
])('refuses %s', async (_, run, state, refusal) => {
  given = state;
  expect(await run()).toContain(refusal);
});

test("a rebuild creates no second CA while the old agents answer, and a rehearsal's access file stays apart", async () => {
  const flags = { dryRun: false, yes: true, clusterName: 'kubernetes' };
  given = { flags, replies: { [agentApi.report.path]: {} } };
  expect(await rebuild()).toContain('already has an agent on cp1');
  given = { ...given, flags: { ...flags, clusterName: 'kubernetes-rehearsal' } };
  expect(await rebuild({ rehearse: true })).toMatch(/the access file goes to .*rehearsals$/);
});

test.each<[repair: string, propose: Propose<{ readonly node: string }>, tickMs: number]>([
  ['member start', proposeStart, 1_000],
  ['config repair', proposeConfigRepair, 60_000],
])('%s fails if etcd exits again', async (_, propose, tickMs) => {
  const { cluster } = stopped();
  const replies = {
    [inspectionApi.details.path]: { process: { state: 'exited' } },
    [controlPlaneApi.report.path]: controlPlaneOf({ etcd: { state: 'exiting', earlier: edited } }),
    [nodeStateApi.earlier.path]: { ...cluster.nodeStates[0] },
  };
  given = { cluster, replies };
  const { context, open } = commandInput();
  const sources = { ...(context as object), open, progress: { wait: () => undefined }, consent: {} };
  const proposal = await propose({ node: 'cp1' }, sources as never);
  let nowMs = performance.now();
  using _clock = jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += tickMs));
  const outcome = proposal.is === 'operation' ? proposal.afterSuccess?.({ context } as never, 0) : proposal;
  await expect(outcome).rejects.toMatchObject({ reason: 'not-started' });
});

describe('a new client certificate', () => {
  const { certificate, key } = createCertificateAuthority({ clusterName: 'prod' });
  const replies = {
    [certificateApi.issueClient.path]: { certificate, key, authority: certificate, server: 'https://a' },
  };

  test("isn't printed to a terminal", async () => {
    given = { replies };
    const screen = openScreen({ terminals: ['stdout'] });
    await expect(printRenewalScript('w1', commandInput(screen) as never)).rejects.toThrow('contains a private key');
    expect(screen.written.stdout).toBe('');
  });

  test('replaces a kubeconfig only after a backup, and only the owner can read either file', async () => {
    given = { replies, flags: { dryRun: false } };
    const file = join(temporaryFolder(), 'config');
    writeFileSync(file, 'other clusters', { mode: 0o644 });
    const screen = openScreen();
    await runRepair(proposeKubeconfig, { file, overwrite: true }, commandInput(screen));
    await screen.terminal.flush();
    const backupFile = /kept as (.*)/.exec(screen.written.stderr)?.[1] ?? '';
    expect(readFileSync(backupFile, 'utf8')).toBe('other clusters');
    expect([file, backupFile].map((path) => statSync(path).mode & 0o777)).toEqual([0o600, 0o600]);
  });
});
