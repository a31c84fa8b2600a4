/** Plans a recovery from the inspection. Pure. */
import { posix } from 'node:path';
import { omitUndefined } from '../../../core/defined.ts';
import { advise } from '../../../core/failure.ts';
import {
  restoredClusterIdentity,
  formatInitialClusterFlag,
  type ClusterIdentity,
} from '../../../core/operation/identity.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { Phase, NodeAssumption, Plan, Step } from '../../../core/operation/plan.ts';
import { isEtcd } from '../../../core/operation/workload.ts';
import { hasAllCommittedEntries, lastCommittedEntry, lastRaftLogEntry } from '../../cluster/survivors/rank.ts';
import { withPreconditions, nodeUnchangedAssumptions, deadNodeAssumptions } from '../../operation/assumptions.ts';
import {
  newClusterFlags,
  createPhase,
  operationDirectories,
  mutatingPhaseOptions,
  type PhaseSteps,
  planHeader,
  type PlanOrigin,
} from '../../operation/plan-parts.ts';
import { shouldJoinAsLearner } from '../member/by-version.ts';
import { fileChangeDryRunStep, buildRejoinPhases, type RejoinPlanInput } from '../member/plan-rejoin.ts';
import { toRejoiningNode } from '../member/rejoining-node.ts';
import { wantedPeerUrls } from '../readdress/moves.ts';
import { excludedMachineAdvice, controlPlaneStartPhases } from '../restore/api-server-nodes.ts';
import { workloadsWithStashPaths, type RestorableNode } from '../restore/ready-node.ts';
import { fencePhase, controlPlaneStopPhases } from '../restore/stop-and-fence.ts';
import { leftOutFollowUp } from '../restore/left-out.ts';
import { strandedPodAdvice } from '../restore/stranded-pods.ts';
import type { RecoveryInput } from './refusals.ts';

export interface RecoverPlanInput extends RecoveryInput, PlanOrigin {}

/** Assumes that the checks in refusals.ts have passed. */
export function planRecover(facts: RecoverPlanInput): Plan {
  const { id, survivor, leftOut, apiServerNodes = [], gone = [] } = facts;
  const shrinking = { gone, staying: [survivor, ...broughtBack(facts)] };
  const nodes = [survivor, ...facts.others].sort((one, other) => (one.name < other.name ? -1 : 1));
  const phases = [
    createPhase('rehearse', 'check that everything can be moved', rehearse(facts)),
    ...controlPlaneStopPhases(id, nodes, apiServerNodes, facts.leftOut),
    fencePhase(
      facts,
      nodes.map(({ nodeState }) => nodeState),
      survivor.raft.revision,
    ),
    createPhase(
      'force-new-cluster',
      'turn a copy of the data, beside it, into a one-member cluster',
      on(survivor, [forceNewCluster(facts)]),
      mutatingPhaseOptions,
    ),
    createPhase(
      'exchange',
      'move the old data aside, and the copy in',
      on(survivor, [{ kind: 'exchange', places: operationDirectories(id, survivor.places), hadMember: true }]),
      mutatingPhaseOptions,
    ),
    createPhase('start-etcd', 'etcd, alone', on(survivor, [startEtcd(facts)]), mutatingPhaseOptions),
    createPhase(
      'check',
      'one member, nothing lost; alarms of lost members cleared; a write',
      on(survivor, [check(facts), { kind: 'disarm', all: true }, { kind: 'write' }]),
      mutatingPhaseOptions,
    ),
    ...controlPlaneStartPhases(id, [survivor.nodeState, ...apiServerNodes], shrinking),
    ...bringBack(facts),
  ];
  return {
    ...planHeader('recover', `recover from ${survivor.name}`, facts),
    nodes: [...nodes.map(({ name }) => name), ...apiServerNodes.map(({ node }) => node)].sort(),
    ...(leftOut.length === 0 ? {} : { leftOut: [...leftOut] }),
    phases: withPreconditions(
      phases.filter(({ steps }) => steps.length > 0),
      ({ name }) => assumedBy(name, facts, nodes),
    ),
    aftermath: [
      ...aftermathOf(facts),
      ...strandedPodAdvice(leftOut, [survivor]),
      ...excludedMachineAdvice(apiServerNodes, shrinking),
    ],
  };
}

/**
 * A phase's assumptions. Until the new cluster accepts writes, the old one must have no quorum, and no other member may
 * have newer data than the survivor.
 */
function assumedBy(phase: string, facts: RecoverPlanInput, nodes: readonly RestorableNode[]): NodeAssumption[] {
  const { survivor, others, silent } = facts;
  const away = deadNodeAssumptions(
    nodes.map(({ name }) => name),
    silent,
  );
  const held = others.flatMap(({ nodeState }) =>
    nodeUnchangedAssumptions(nodeState, omitUndefined({ newestAtMost: logLimitOf(nodeState, survivor) })),
  );
  switch (phase) {
    case 'stop-control-plane':
    case 'stop-etcd':
      return [...nodeUnchangedAssumptions(survivor.nodeState), ...held, ...noQuorumAssumptions(facts), ...away];
    case 'force-new-cluster':
      return [...held.filter(({ assumes }) => assumes.that === 'data'), ...away];
    case 'start-etcd':
    case 'start-api-server':
      return away;
    default:
      return [];
  }
}

/** Assumes that the survivor's cluster has not regained its quorum. */
export function noQuorumAssumptions({ survivor, others }: RecoveryInput): NodeAssumption[] {
  const assumes = { that: 'no-quorum', memberId: survivor.raft.memberId } as const;
  return [survivor, ...others]
    .map(({ name }) => name)
    .sort()
    .map((node) => ({ node, assumes }));
}

/**
 * The entry beyond which the node's log would have writes that the plan doesn't mention. There is none if the user has
 * already agreed to lose its extra data, because it is ahead of the survivor or serves another cluster.
 */
function logLimitOf({ raft, status }: NodeState, survivor: RecoverPlanInput['survivor']) {
  if (raft?.clusterId !== survivor.raft.clusterId || !hasAllCommittedEntries(survivor.raft, raft)) return undefined;
  const [own, kept] = [lastRaftLogEntry(raft), lastRaftLogEntry(survivor.raft)];
  if (own.term <= kept.term) return kept;
  // It went on in a later term after its disk was reset.
  return (status?.leader ?? '0') === '0' ? own : undefined;
}

function on({ name }: RestorableNode, steps: readonly Step[]): PhaseSteps {
  return steps.map((does) => ({ node: name, does }));
}

function rehearse(facts: RecoverPlanInput): PhaseSteps {
  const { id, survivor } = facts;
  const places = operationDirectories(id, survivor.places);
  const workloads = workloadsWithStashPaths(id, survivor.nodeState);
  return [
    ...on(survivor, [{ kind: 'rehearse', places, workloads, ...flagsOf(facts) }]),
    ...rejoins(facts).map((each) => ({ node: each.node.name, does: fileChangeDryRunStep(each) })),
  ];
}

/** The recovered cluster's identity. Raising revisions uses etcd's restore tool, which creates a new cluster. */
function newIdentity(facts: RecoverPlanInput): ClusterIdentity {
  const { members } = oldIdentity(facts);
  return facts.raise.by === undefined ? oldIdentity(facts) : restoredClusterIdentity(members, facts.id);
}

function oldIdentity({ survivor: { raft, etcd, nodeState } }: RecoverPlanInput): ClusterIdentity {
  const listed = nodeState.members?.find(({ id }) => id === raft.memberId);
  const peerUrls = wantedPeerUrls(etcd, listed?.peerUrls);
  return { clusterId: raft.clusterId, members: [{ id: raft.memberId, name: etcd.name, peerUrls }] };
}

function forceNewCluster(facts: RecoverPlanInput): Step {
  const { id, survivor, raise } = facts;
  const { raft, etcd, etcdVersion } = survivor;
  const { clusterId, members } = oldIdentity(facts);
  const [member] = members;
  if (member === undefined) throw new Error('the survivor is not a member');
  return {
    kind: 'force-new-cluster',
    places: operationDirectories(id, survivor.places),
    etcdVersion,
    clusterId,
    member,
    ...(etcd.program === undefined ? {} : { etcdFolder: posix.dirname(etcd.program) }),
    clientUrls: [...(etcd.advertisedClientUrls.length > 0 ? etcd.advertisedClientUrls : [etcd.clientUrl])],
    commitAtLeast: lastCommittedEntry(raft),
    revisionAtLeast: raft.revision,
    ...(raise.by === undefined
      ? {}
      : {
          raised: { by: raise.by, token: id, identity: newIdentity(facts) },
          ...omitUndefined({ source: survivor.nodeState.data?.own }),
        }),
  };
}

function flagsOf(facts: RecoverPlanInput) {
  const [member] = oldIdentity(facts).members;
  // Include the members that will rejoin. etcd ignores this list while it has data, and needs the full list if it loses
  // its data.
  const initialCluster = formatInitialClusterFlag([
    ...(member === undefined ? [] : [member]),
    ...broughtBack(facts).map(({ etcd }) => etcd),
  ]);
  return newClusterFlags(facts.survivor.nodeState, initialCluster);
}

function startEtcd(facts: RecoverPlanInput): Step {
  const { id, survivor } = facts;
  const workloads = workloadsWithStashPaths(id, survivor.nodeState).filter(isEtcd);
  return { kind: 'start', workloads, ...flagsOf(facts) };
}

function check(facts: RecoverPlanInput): Step {
  const { etcd, raft } = facts.survivor;
  const endpoints = [{ name: etcd.name, url: etcd.advertisedClientUrls[0] ?? etcd.clientUrl }];
  const revisionAtLeast = raft.revision + (facts.raise.by ?? 0);
  return { kind: 'check', identity: newIdentity(facts), endpoints, revisionAtLeast };
}

function broughtBack({ others, held }: RecoverPlanInput): RestorableNode[] {
  return others.filter((node) => !held.has(node.name));
}

/**
 * Rejoins one node at a time. Each becomes a voter before the next joins, because every new member raises the quorum.
 */
function rejoins(facts: RecoverPlanInput): RejoinPlanInput[] {
  const { id, by, survivor } = facts;
  const { name, etcd, places } = survivor;
  const url = etcd.advertisedClientUrls[0] ?? etcd.clientUrl;
  const dbSizeBytes = survivor.nodeState.status?.dbSizeBytes ?? places.usedBytes;
  const through = { node: name, name: etcd.name, url, dbSizeBytes };
  const back = broughtBack(facts);
  const members = [survivor, ...back];
  const asLearner = shouldJoinAsLearner(members.map(({ etcdVersion }) => etcdVersion));
  return back.map((node, at) => ({
    id,
    by,
    through,
    asLearner,
    node: toRejoiningNode(node.nodeState, facts.seen.view),
    suffix: `-${node.name}`,
    // force-new-cluster has already removed their old members.
    stale: [],
    others: members.slice(0, at + 1).map((member) => member.etcd),
    atTheEnd: members.map((member) => member.etcd),
  }));
}

function bringBack(facts: RecoverPlanInput): Phase[] {
  return rejoins(facts).flatMap((each) => buildRejoinPhases(each).map((phase) => ({ ...phase, servesNewData: true })));
}

function aftermathOf({ survivor, leftOut, held, elsewhere = [] }: RecoverPlanInput): NonNullable<Plan['aftermath']> {
  return [
    ...leftOut.map((each) => leftOutFollowUp(each, survivor.name)),
    ...elsewhere.map((name) => ({
      what: `${name} is no longer a member, because no agent was found on its machine`,
      next: advise`if you still need it, switch ${name} on and install its agent: $ kubectl etcd install; then: $ kubectl etcd doctor`,
    })),
    ...[...held].map(([node, failures]) => ({
      what: `${node} was not brought back, and its etcd and API server are stopped: ${failures.map(({ what }) => what).join('; ')}`,
      next: advise`once that is fixed: $ kubectl etcd member rejoin ${node}`,
    })),
  ];
}
