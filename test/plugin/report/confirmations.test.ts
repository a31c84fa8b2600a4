/**
 * The commands that reach their confirmation only on real machines, whose inspection is mocked here. The others
 * are in test/safeguards.
 */
import { expect, jest, test } from '@jest/globals';
import type { CommandInput } from '../../../plugin/connect/context.ts';
import type { Propose } from '../../../plugin/operation/propose.ts';
import { openScreen } from './screen.ts';

/** Thrown in place of the first change that a command makes. */
const changed = new Error('the command has changed something');
const change = () => Promise.reject(changed);

/** Replaces some of a module's exports, for the modules that are imported later. */
async function replace(path: string, exports: Readonly<Record<string, unknown>>): Promise<void> {
  const original = (await import(`../../../plugin/${path}`)) as object;
  jest.unstable_mockModule(`../../../plugin/${path}`, () => ({ ...original, ...exports }));
}

const worker = {
  machine: 'w1',
  authorities: ['ca'],
  serverAddresses: [],
  nodeIps: ['10.0.0.9'],
  addresses: [{ address: '10.1.0.9', prefixLength: 24, interface: 'eth0' }],
};
const findings = { members: [], nodes: [], nodeStates: [], quorum: 'kept' };
const details = { controlPlane: [{ role: 'kubernetes-ca', facts: { identity: 'ca' } }] };
const formerMemberOn = (name: string) => [{ name, machine: { name, details: {} } }];
const returnedMembers = jest.fn(() => formerMemberOn('n3'));
await replace('cluster/returned-members.ts', { returnedMembers });
await replace('cluster/strangers.ts', { strangers: () => [{ name: 'theirs', inPlaceOf: 'n2', why: '' }] });
await replace('cluster/inspect.ts', {
  // `member fence` asks for these facts to see whether the node has stopped. It never does.
  inspect: (_: unknown, facts: readonly string[]) =>
    Promise.resolve(facts.join() === 'details,report' ? { nodes: [{ name: 'n3', unread: {} }] } : findings),
});
await replace('cluster/survivors/unreadable-data.ts', { inspectUntilDataReadable: () => Promise.resolve(findings) });
await replace('cluster/inspect-workers.ts', { inspectWorkers: ({ ssh }: typeof connection) => ssh.workers });
await replace('connect/agent/ask-agents.ts', { askEachAgent: () => new Map([['n1', details]]) });
await replace('connect/ssh/send-script.ts', { runRemoteScript: change });
await replace('repairs/readdress/moves.ts', { completedReaddressPlans: () => [] });
await replace('repairs/readdress/inspect-moves.ts', { inspectAddressChanges: () => undefined });
await replace('repairs/member/membership.ts', {
  inspectMembers: () => findings,
  readMembership: () => ({ members: [], viaNode: { node: 'n1' } }),
});
await replace('repairs/member/inspect-joining-node.ts', { fetchMemberTemplate: () => ({ from: 'n1' }) });
await replace('repairs/member/new-machine.ts', {
  inspectNewMachine: () => ({}),
  placeMember: () => ({}),
  secureCertificates: () => undefined,
});
jest.unstable_mockModule('../../../plugin/repairs/rebuild/prepare-rebuild.ts', () => ({
  prepareRebuild: () => ({ rebuild: { name: 'prod', backup: { snapshot: { revision: 1 } } }, lines: '' }),
}));
await replace('repairs/rebuild/bring-up.ts', { pullMissingImages: change });
await replace('operation/retained-data.ts', {
  readLiveCluster: () => ({}),
  requestRetainedData: (...[, , deletion]: unknown[]) =>
    deletion
      ? change()
      : Promise.resolve({
          connection,
          unreached: new Map(),
          items: [{ node: 'n1', operation: 'r-1', what: '', sizeBytes: 1, since: '2026', path: '' }],
        }),
});

const { runRetainedDataDelete } = await import('../../../plugin/commands/kept/run-kept.ts');
const { runRepair } = await import('../../../plugin/operation/run-repair.ts');
const { defineRepair } = await import('../../../plugin/operation/propose.ts');
const { proposeFence } = await import('../../../plugin/repairs/member/fence.ts');
const { proposeReaddress } = await import('../../../plugin/repairs/readdress/readdress.ts');
const { draftMachineSetup } = await import('../../../plugin/repairs/member/set-up-machine.ts');
const { runRebuild } = await import('../../../plugin/commands/rebuild/run-rebuild.ts');
const { confirmNewNodes } = await import('../../../plugin/commands/install/confirm-new-nodes.ts');

const connection = {
  cluster: { name: 'prod' },
  get nodes(): never {
    throw changed;
  },
  ssh: { workers: [worker], logins: new Map([['root@new', {}]]) },
  toInstall: { nodes: [], install: change },
};
type Input = CommandInput<{ readonly yes: true; readonly clusterName: string }>;
const repair = (propose: Propose<object>) => (input: Input) =>
  runRepair(propose, {}, { ...input, consent: { isAutomatic: true } });

function inputNaming(clusterName: string, differences: object = {}): Input {
  const context = {
    terminal: openScreen().terminal,
    environment: {},
    signal: new AbortController().signal,
    run: change,
  };
  const open = () => Promise.resolve(Object.setPrototypeOf({ ...differences }, connection) as never);
  return { flags: { yes: true, clusterName }, context, open };
}

test.each<[what: string, run: (input: Input) => Promise<unknown>]>([
  ['fencing a former member', repair(proposeFence)],
  ['moving only workers', repair(proposeReaddress)],
  ['deleting old data', (input) => runRetainedDataDelete({ ...input, ids: ['r-1'] })],
  [
    "doctor's setup of a machine",
    repair(
      defineRepair((_, sources) =>
        draftMachineSetup({ command: 'replace', node: 'n3', target: 'n3', ssh: 'root@new', join: change }, sources),
      ),
    ),
  ],
  [
    'a rebuild',
    ({ flags, context }) => runRebuild({ flags: { ...flags, from: 's3://backups/prod', ssh: ['root@new'] }, context }),
  ],
  [
    'enrolling a new node',
    ({ flags, context }) => confirmNewNodes(flags, context, 'prod')({ unknown: ['n4'], reused: [] }).then(change),
  ],
])("%s changes nothing without the cluster's name", async (_, run) => {
  await expect(run(inputNaming('staging'))).rejects.toMatchObject({ reason: 'not-confirmed', exit: 5 });
  await expect(run(inputNaming('prod'))).rejects.toBe(changed);
});

test.each<[what: string, propose: Propose<object>, differences: object, reason: string]>([
  [
    "fencing would install an agent on another cluster's machine",
    proposeFence,
    { toInstall: { nodes: ['n3', 'theirs'], install: change } },
    'two-clusters',
  ],
  [
    'fencing may stop our only way to the nodes',
    proposeFence,
    { hasOnlyApiServer: true, nodes: [] },
    'no-way-past-api-server',
  ],
  [
    "a worker to move trusts another cluster's CA",
    proposeReaddress,
    { ssh: { workers: [{ ...worker, authorities: ['theirs'] }] } },
    'two-clusters',
  ],
])('changes nothing if %s', async (_, propose, differences, reason) => {
  await expect(repair(propose)(inputNaming('prod', differences))).rejects.toMatchObject({ reason, exit: 5 });
});

test("consent to fence one node doesn't cover another that has taken its place during the prompt", async () => {
  returnedMembers.mockReturnValueOnce(formerMemberOn('n4'));
  await expect(repair(proposeFence)(inputNaming('prod'))).rejects.toMatchObject({ reason: 'cluster-changed' });
});

test("member fence fails if the node doesn't confirm that it has stopped", async () => {
  let nowMs = performance.now();
  using _clock = jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += 120_000));
  const input = inputNaming('prod', { nodes: [], toInstall: undefined });
  await expect(repair(proposeFence)(input)).rejects.toMatchObject({ reason: 'not-stopped', node: 'n3' });
});
