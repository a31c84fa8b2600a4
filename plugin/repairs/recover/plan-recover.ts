/** Plans a recovery from the inspection. Pure. */
import { posix } from 'node:path';
import { joinAdvice } from '../../../core/base/errors/advice.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import {
  restoredClusterIdentity,
  formatInitialClusterFlag,
  type ClusterIdentity,
} from '../../../core/cluster/operation/identity.ts';
import { type NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, NodeAssumption, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import { installerWarning } from '../../cluster/left-out.ts';
import { haveOtherHistories } from '../../cluster/survivors/choose-survivor.ts';
import { hasAllCommittedEntries, lastCommittedEntry, lastRaftLogEntry } from '../../cluster/survivors/rank.ts';
import { nodeAtUrls } from '../../connect/ssh/guess-destinations.ts';
import { withPreconditions, nodeUnchangedAssumptions, deadNodeAssumptions } from '../../operation/assumptions.ts';
import {
  newClusterFlags,
  createPhase,
  operationDirectories,
  mutatingPhaseOptions,
  type PhaseSteps,
  planHeader,
  type PlanOrigin,
  withGuardRecorded,
} from '../../operation/plan-parts.ts';
import { shouldJoinAsLearner } from '../member/by-version.ts';
import { fileChangeDryRunStep, buildRejoinPhases, type RejoinPlanInput } from '../member/plan-rejoin.ts';
import { toRejoiningNode } from '../member/rejoining-node.ts';
import { desiredPeerUrls } from '../readdress/moves.ts';
import { excludedMachineAdvice, controlPlaneStartPhases } from '../restore/api-server-nodes.ts';
import { workloadsWithStashPaths, type RestorableNode } from '../restore/restorable-node.ts';
import { fencePhase, controlPlaneStopPhases } from '../restore/stop-and-fence.ts';
import { leftOutFollowUp, nodesToFence } from '../restore/left-out.ts';
import { strandedPodAdvice } from '../restore/stranded-pods.ts';
import { laterUpgradeStep } from './older-members.ts';
import type { RecoveryInput } from './refusals.ts';

export interface RecoverPlanInput extends RecoveryInput, PlanOrigin {}

/** Assumes that the checks in refusals.ts have passed. */
export function planRecover(input: RecoverPlanInput): Plan {
  const { id, survivor, leftOut, apiServerNodes = [], leftOutMachines = [] } = input;
  const scaleDown = { leftOutMachines, remainingNodes: [survivor, ...nodesToRejoin(input)] };
  const nodes = [survivor, ...input.others].sort((a, b) => (a.name < b.name ? -1 : 1));
  const phases = [
    createPhase('rehearse', 'check that everything can be moved', rehearsalSteps(input)),
    ...controlPlaneStopPhases(id, nodes, apiServerNodes, input.leftOut),
    fencePhase(
      input,
      nodes.map(({ nodeState }) => nodeState),
      survivor.raft.revision,
    ),
    createPhase(
      'force-new-cluster',
      'turn a copy of the data, beside it, into a one-member cluster',
      stepsOn(survivor, [forceNewClusterStep(input)]),
      mutatingPhaseOptions,
    ),
    createPhase(
      'exchange',
      'move the old data aside, and the copy in',
      stepsOn(survivor, [{ kind: 'exchange', places: operationDirectories(id, survivor.places), hadMember: true }]),
      mutatingPhaseOptions,
    ),
    createPhase('start-etcd', 'etcd, alone', stepsOn(survivor, [startEtcdStep(input)]), mutatingPhaseOptions),
    createPhase(
      'check',
      'one member, nothing lost; alarms of lost members cleared; a write',
      stepsOn(survivor, [checkStep(input), { kind: 'disarm', all: true }, { kind: 'write' }]),
      mutatingPhaseOptions,
    ),
    ...controlPlaneStartPhases(id, [survivor.nodeState, ...apiServerNodes], { ...scaleDown, releasesLeases: true }),
    ...rejoinPhases(input),
  ];
  const plan: Plan = {
    ...planHeader('recover', `recover from ${survivor.name}`, input),
    nodes: [...nodes.map(({ name }) => name), ...apiServerNodes.map(({ node }) => node)].sort(),
    ...(nodesToFence(leftOut).length === 0 ? {} : { leftOut: nodesToFence(leftOut) }),
    phases: withPreconditions(
      phases.filter(({ steps }) => steps.length > 0),
      ({ name }) => phaseAssumptions(name, input, nodes),
    ),
    aftermath: [
      ...recoveryFollowUps(input),
      ...strandedPodAdvice(leftOut, [survivor]),
      ...excludedMachineAdvice(apiServerNodes, scaleDown),
    ],
  };
  return withGuardRecorded(plan, [survivor.nodeState]);
}

/**
 * A phase's assumptions. Until the new cluster accepts writes, the old one must have no quorum, and no other member may
 * have newer data than the survivor.
 */
function phaseAssumptions(phase: string, input: RecoverPlanInput, nodes: readonly RestorableNode[]): NodeAssumption[] {
  const { survivor, others, presumedDead } = input;
  const poweredOffAssumptions = deadNodeAssumptions(
    nodes.map(({ name }) => name),
    presumedDead,
  );
  const unchangedAssumptions = others.flatMap(({ nodeState }) =>
    nodeUnchangedAssumptions(nodeState, omitUndefined({ newestAtMost: newestAllowedLogEntry(nodeState, survivor) })),
  );
  switch (phase) {
    case 'stop-control-plane':
    case 'stop-etcd':
      return [
        ...nodeUnchangedAssumptions(survivor.nodeState),
        ...unchangedAssumptions,
        ...noQuorumAssumptions(input),
        ...poweredOffAssumptions,
      ];
    case 'force-new-cluster':
      return [...unchangedAssumptions.filter(({ assumes }) => assumes.that === 'data'), ...poweredOffAssumptions];
    case 'start-etcd':
    case 'start-api-server':
      return poweredOffAssumptions;
    default:
      return [];
  }
}

/** Builds the plan's assumption, checked on every node, that the survivor's cluster has not regained quorum. */
export function noQuorumAssumptions({ survivor, others }: RecoveryInput): NodeAssumption[] {
  const assumption = { that: 'no-quorum', memberId: survivor.raft.memberId } as const;
  return [survivor, ...others]
    .filter(({ nodeState }) => !haveOtherHistories(nodeState, survivor.nodeState))
    .map(({ name }) => name)
    .sort()
    .map((node) => ({ node, assumes: assumption }));
}

/**
 * The newest log entry that the node may have. Anything later would be a lost write that the plan doesn't mention.
 * Undefined (no limit) if the node is ahead of the survivor or serves another cluster, because the user has then agreed
 * to lose its extra data.
 */
function newestAllowedLogEntry(nodeState: NodeState, survivor: RecoverPlanInput['survivor']) {
  const { raft, status } = nodeState;
  if (haveOtherHistories(nodeState, survivor.nodeState)) return undefined;
  if (raft?.clusterId !== survivor.raft.clusterId || !hasAllCommittedEntries(survivor.raft, raft)) return undefined;
  const [nodeEntry, survivorEntry] = [lastRaftLogEntry(raft), lastRaftLogEntry(survivor.raft)];
  if (nodeEntry.term <= survivorEntry.term) return survivorEntry;
  // The node continued in a later term after its disk was reset.
  return (status?.leader ?? '0') === '0' ? nodeEntry : undefined;
}

function stepsOn({ name }: RestorableNode, steps: readonly Step[]): PhaseSteps {
  return steps.map((action) => ({ node: name, does: action }));
}

function rehearsalSteps(input: RecoverPlanInput): PhaseSteps {
  const { id, survivor } = input;
  const directories = operationDirectories(id, survivor.places);
  const workloads = workloadsWithStashPaths(id, survivor.nodeState);
  return [
    ...stepsOn(survivor, [{ kind: 'rehearse', places: directories, workloads, ...survivorFlags(input) }]),
    ...rejoinInputs(input).map((rejoinInput) => ({
      node: rejoinInput.node.name,
      does: fileChangeDryRunStep(rejoinInput),
    })),
  ];
}

/**
 * The recovered cluster's identity. It changes only with a revision bump, which uses etcd's restore tool and so creates
 * a new cluster.
 */
function newIdentity(input: RecoverPlanInput): ClusterIdentity {
  const { members } = oldIdentity(input);
  return input.revisionBump.amount === undefined ? oldIdentity(input) : restoredClusterIdentity(members, input.id);
}

function oldIdentity({ survivor: { raft, etcd, nodeState } }: RecoverPlanInput): ClusterIdentity {
  const listedMember = nodeState.members?.find(({ id }) => id === raft.memberId);
  const peerUrls = desiredPeerUrls(etcd, listedMember?.peerUrls);
  return { clusterId: raft.clusterId, members: [{ id: raft.memberId, name: etcd.name, peerUrls }] };
}

function forceNewClusterStep(input: RecoverPlanInput): Step {
  const { id, survivor, revisionBump } = input;
  const { raft, etcd, etcdVersion } = survivor;
  const { clusterId, members } = oldIdentity(input);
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
    ...(revisionBump.amount === undefined
      ? {}
      : {
          raised: { by: revisionBump.amount, token: id, identity: newIdentity(input) },
          ...omitUndefined({ source: survivor.nodeState.data?.own }),
        }),
  };
}

function survivorFlags(input: RecoverPlanInput) {
  const [member] = oldIdentity(input).members;
  // Include the members that will rejoin. etcd ignores this list while it has data, and needs the full list if it loses
  // its data.
  const initialCluster = formatInitialClusterFlag([
    ...(member === undefined ? [] : [member]),
    ...nodesToRejoin(input).map(({ etcd }) => etcd),
  ]);
  return newClusterFlags(input.survivor.nodeState, initialCluster);
}

function startEtcdStep(input: RecoverPlanInput): Step {
  const { id, survivor } = input;
  const workloads = workloadsWithStashPaths(id, survivor.nodeState).filter(isEtcd);
  return { kind: 'start', workloads, ...survivorFlags(input) };
}

function checkStep(input: RecoverPlanInput): Step {
  const { etcd, raft } = input.survivor;
  const endpoints = [{ name: etcd.name, url: etcd.advertisedClientUrls[0] ?? etcd.clientUrl }];
  const { amount: bump } = input.revisionBump;
  // An etcd that has never had a key reports revision 1, but a bump starts from its newest key, and so from 0.
  const revisionAtLeast = bump === undefined ? raft.revision : bump + (raft.revision > 1 ? raft.revision : 0);
  return { kind: 'check', identity: newIdentity(input), endpoints, revisionAtLeast };
}

function nodesToRejoin({ others, blockedNodes }: RecoverPlanInput): RestorableNode[] {
  return others.filter((node) => !blockedNodes.has(node.name));
}

/**
 * Rejoins one node at a time. Each becomes a voter before the next joins, because every new member raises the quorum.
 */
function rejoinInputs(input: RecoverPlanInput): RejoinPlanInput[] {
  const { id, by, survivor } = input;
  const { name, etcd, places } = survivor;
  const url = etcd.advertisedClientUrls[0] ?? etcd.clientUrl;
  const dbSizeBytes = survivor.nodeState.status?.dbSizeBytes ?? places.usedBytes;
  const viaNode = { node: name, name: etcd.name, url, dbSizeBytes };
  const rejoiningNodes = nodesToRejoin(input);
  const members = [survivor, ...rejoiningNodes];
  const asLearner = shouldJoinAsLearner(members.map(({ etcdVersion }) => etcdVersion));
  return rejoiningNodes.map((node, index) => ({
    id,
    by,
    viaNode,
    asLearner,
    node: toRejoiningNode(node.nodeState, input.inspection.view),
    suffix: `-${node.name}`,
    // force-new-cluster has already removed the rejoining nodes' old members.
    staleMembers: [],
    others: members.slice(0, index + 1).map((member) => member.etcd),
    finalMembers: members.map((member) => member.etcd),
  }));
}

function rejoinPhases(input: RecoverPlanInput): Phase[] {
  return rejoinInputs(input).flatMap((rejoinInput) =>
    buildRejoinPhases(rejoinInput).map((phase) => ({ ...phase, servesNewData: true })),
  );
}

function recoveryFollowUps(input: RecoverPlanInput): NonNullable<Plan['aftermath']> {
  const { id, survivor, leftOut, blockedNodes, agentlessMembers = [] } = input;
  const missingNodes = [...leftOut.map(({ node }) => node), ...agentlessMembers, ...blockedNodes.keys()];
  return [
    ...leftOut.map((excludedNode) =>
      leftOutFollowUp(excludedNode, nodeAtUrls(survivor.name, survivor.etcd.peerUrls), input),
    ),
    ...agentlessMembers.map((name) => ({
      what: `${name} is no longer a member, because no agent was found on its machine`,
      next: advise`if you still need it, switch ${name} on and install its agent: $ kubectl etcd install; then: $ kubectl etcd doctor`,
    })),
    ...[...blockedNodes].map(([node, failures]) => ({
      what: `${node} was not brought back, and its etcd and API server are stopped: ${failures.map(({ what }) => what).join('; ')}`,
      next: joinAdvice([
        laterUpgradeStep(node, input, id),
        advise`once that is fixed: $ kubectl etcd member rejoin ${node}`,
      ]),
    })),
    ...(missingNodes.length === 0 ? [] : [{ what: installerWarning(missingNodes) }]),
  ];
}
