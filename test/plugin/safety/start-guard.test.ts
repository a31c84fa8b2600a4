/** Plans and their rollbacks agree on which etcds may start together. */
import { expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Phase } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import { planRenew } from '../../../plugin/repairs/certs/plan-renew.ts';
import { planStart } from '../../../plugin/repairs/member/plan-start.ts';
import { toRestorableNode } from '../../../plugin/repairs/restore/restorable-node.ts';
import { controlPlaneStopPhases } from '../../../plugin/repairs/restore/stop-and-fence.ts';
import { clusterWith } from '../cluster/clusters.ts';
import { certificate, certificates, inDays } from '../diagnosis/inspections.ts';
import { reviewOn } from '../safety/reviewed.ts';
import {
  copy,
  facts,
  inspectionOf,
  members,
  node,
  remediesFor,
  statesOf,
  withCaKey,
  type Node,
} from '../repairs/nodes-with-data.ts';

const alone = members.slice(0, 1);
const others = (writes: Record<number, number>) => [1, 2].map((at) => node(at, 'stopped', copy(at, writes)));
const own = copy(0, { 2: 80 });
const intact = [node(0, 'stopped', own), ...others({ 2: 80 })];
const parted = [node(0, 'stopped', own), ...others({ 2: 60, 3: 70 })];
const refounded = [node(0, 'serves', { ...copy(0, {}), members: alone }), ...others({ 2: 80 })];
const forced = [
  node(0, 'stopped', {
    ...own,
    members: alone,
    removed: ['a002', 'a003'],
    log: own.log && { ...own.log, forcedAt: 70 },
  }),
];
const divided = [
  node(0, 'stopped', { ...own, clusterId: 'beef', members: alone, log: own.log && { ...own.log, origin: 'restored' } }),
  ...others({ 2: 90 }),
];

const asUnits = (nodes: readonly Node[]) =>
  statesOf(nodes).map((state) => ({ ...state, etcd: state.etcd && { ...state.etcd, host: 'systemd' as const } }));

function rejectingAgent({ state, data, seen }: Node): Node {
  const peers = (state.etcd?.peerUrls ?? []).map((url) => ({ url, result: 'rejects' as const }));
  return { seen, data, state: { ...state, data: { ...data, peers } } };
}

const startedByRollback = (phases: readonly Phase[]) =>
  phases
    .flatMap(({ steps }) => steps)
    .filter(({ does }) => does.kind === 'stop' && does.startsAgain && does.workloads.some(isEtcd))
    .map((step) => step.node);

test.each<[string, Node[], RegExp]>([
  ['forced data beside unreached nodes', forced, /cp1 stays stopped, because it has run with --force-new-cluster/],
  ['logs that have parted', parted, /cp1 stays stopped, because cp1, cp2, cp3 do not share one history/],
  [
    'two stopped clusters',
    divided,
    /cp1 stays stopped, because its data and the data on .* belong to different clusters/,
  ],
])('neither a renewal nor its rollback starts %s', (_, nodes, why) => {
  const off = new Failure({ reason: 'node-not-reached', what: 'it is off' });
  const seen = [...nodes, ...intact.slice(nodes.length)];
  const { phases, aftermath } = planRenew(
    clusterWith({
      ...facts,
      only: undefined,
      inspection: inspectionOf(seen.map((node) => ({ ...node, seen: { ...node.seen, certificates: withCaKey } }))),
      nodeStates: asUnits(nodes),
      unreachableNodes: new Map(members.slice(nodes.length).map(({ name }) => [name, off])),
    }),
  );
  expect(phases.map(({ name }) => name)).toEqual(['prepare', 'keep-stopped', 'exchange']);
  expect(startedByRollback(phases)).toEqual([]);
  expect(aftermath?.[0]?.what).toMatch(why);
});

test.each<[string, Node[], string[]]>([
  ['all members that were merely stopped', intact, ['cp1', 'cp2', 'cp3']],
  ['only the cluster that served', refounded, ['cp1']],
  ['members that ran but rejected the agent', refounded.map(rejectingAgent), ['cp1', 'cp2', 'cp3']],
  ['no logs that have parted', parted, []],
  ['neither of two stopped clusters', divided, []],
])('the rollback of a recovery starts %s', (_, nodes, started) => {
  const ready = asUnits(nodes).flatMap((state) => toRestorableNode(state) ?? []);
  expect(ready).toHaveLength(3);
  expect(startedByRollback(controlPlaneStopPhases(facts.id, ready))).toEqual(started);
});

test('member start is refused while a separate cluster serves', () => {
  const nodeStates = statesOf(refounded);
  for (const state of nodeStates.slice(1)) {
    expect(() =>
      reviewOn(
        nodeStates,
        planStart(clusterWith({ unreachableNodes: new Map(), ...facts, targetState: state, nodeStates })),
      ),
    ).toThrow(/a separate cluster serves on cp1/);
  }
});

test.each<[string, Node[], string]>([
  ['one cluster', intact, 'certs renew cp1'],
  ['two clusters', divided, 'certs renew'],
])('doctor renews a single node only if that does not pick one of several clusters: %s', (_, nodes, command) => {
  const expired = certificates(certificate('etcd-peer', { notAfter: inDays(-1) }));
  const broken = nodes.map((node, at) =>
    at === 0 ? { ...node, seen: { ...node.seen, certificates: expired } } : node,
  );
  expect(remediesFor(broken).map(({ args }) => args.join(' '))).toContain(command);
});
