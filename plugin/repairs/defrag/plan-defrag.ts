/** Plans a defragmentation from the inspection, or explains why it is refused. Pure. */
import type { Message } from '../../../core/base/errors/advice.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, refusalFailure, wrongUsageFailure, type Failure } from '../../../core/base/errors/failure.ts';
import { defragPhases, isWorthDefragmenting, sortLeaderLast } from '../../../core/cluster/operation/defrag.ts';
import type { Plan, StepOfKind } from '../../../core/cluster/operation/plan.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { defragDoubleApplyWarnings } from '../../cluster/defrag-warnings.ts';
import {
  isDatabaseNearQuota,
  memberDisplayName,
  quotaBytesOf,
  type ReachableNode,
  type Cluster,
} from '../../cluster/cluster.ts';
import { unknownHealthRefusal, type SurveyedMember } from '../../connect/endpoints/survey-members.ts';
import { endpointsOf } from '../../operation/assumptions.ts';
import { createPhase, mutatingPhaseOptions, type PlanOrigin } from '../../operation/plan-parts.ts';
import { participatingNodes } from '../participating-nodes.ts';

export interface DefragPlanInput extends Omit<PlanOrigin, 'cluster'> {
  readonly inspection: Cluster;
  /** Nodes to defragment regardless of the gain. If empty, all nodes where it is worthwhile. */
  readonly requestedNodes: readonly string[];
  /** With --endpoints: the health of the members that aren't among the endpoints. */
  readonly otherMembers?: readonly SurveyedMember[] | undefined;
  /** Set if the plan isn't shown to a user. It is then refused if the quorum depends on a member of unknown health. */
  readonly needsKnownQuorum?: boolean | undefined;
}

/**
 * We defragment a database only if that frees at least this share of it. A smaller gain isn't worth even a short
 * interruption.
 */
export const minDefragSavingRatio = 0.1;

export interface DefragMember {
  readonly node: string;
  readonly endpoint: StepOfKind<'defragment'>['endpoints'][number];
  readonly sizeBytes: number;
  readonly inUseBytes: number;
  readonly isLeader: boolean;
  /** The etcd version. */
  readonly version: string;
}

export interface DefragPlan {
  readonly plan: Plan;
  /** In the order in which they are defragmented. */
  readonly members: readonly DefragMember[];
  /** True if a database has reached its quota. The plan then compacts first, and clears the alarm at the end. */
  readonly hasNoSpaceAlarm: boolean;
  /** Shown before the confirmation prompt. */
  readonly warnings: readonly Message[];
}

/**
 * Defragments one member at a time, the leader last. Undefined if there is nothing to gain.
 * @throws {Failure} exit code 2 or 5.
 */
export function planDefrag(input: DefragPlanInput): DefragPlan | undefined {
  const { id, now, by: requestedBy, inspection } = input;
  const participants = participatingNodes(inspection);
  assertCanPauseMember(input);
  const hasNoSpaceAlarm = inspection.members.some(
    ({ status }) => status?.errors.some((error) => error.includes('NOSPACE')) === true,
  );
  const members = selectMembersToDefragment(input, hasNoSpaceAlarm);
  const [firstMember] = members;
  if (firstMember === undefined) return undefined;
  // The plan waits only for the voters that answer now. A five-member cluster with one member down can still pause
  // another member.
  const voters = inspection.members.filter(({ learner, status }) => !learner && status !== undefined);
  const turns = members.map(({ node, endpoint }) => ({
    node,
    member: endpoint,
    what: 'rewrite the file to release its free space, once all other members are healthy',
    otherVoters: endpointsOf(voters.filter((voter) => voter.node !== node)),
  }));
  const { name, uid } = inspection.identity;
  const names = members.map(({ node }) => node).sort();
  const plan: Plan = {
    format: 1,
    id,
    by: requestedBy,
    kind: 'defrag',
    title: `defragment ${names.join(', ')}`,
    createdAt: now.toISOString(),
    cluster: { name, ...omitUndefined({ uid }) },
    ...omitUndefined({ etcd: inspection.etcd }),
    nodes: participants,
    phases: [
      ...(hasNoSpaceAlarm
        ? [
            createPhase(
              'compact',
              'remove overwritten and deleted revisions',
              [{ node: firstMember.node, does: { kind: 'compact' } }],
              mutatingPhaseOptions,
            ),
          ]
        : []),
      ...defragPhases(turns, endpointsOf(voters)),
      ...(hasNoSpaceAlarm
        ? [createPhase('disarm', 'clear the NOSPACE alarm', [{ node: firstMember.node, does: { kind: 'disarm' } }])]
        : []),
    ],
  };
  return { plan, members, hasNoSpaceAlarm, warnings: defragWarnings(members, input) };
}

/**
 * Refuses unless the other members form a quorum, because a member doesn't vote while it defragments. Clusters of one
 * or two members are exempt, because they can never keep a quorum during that pause.
 */
function assertCanPauseMember(input: DefragPlanInput): void {
  const { quorum, voters, aliveVoters, quorumSize, members } = input.inspection;
  if (quorum !== 'kept') {
    throw refusal(
      'quorum-lost',
      `${quorum === 'unknown' ? 'cannot tell whether there is a quorum' : 'there is no quorum'}, and a member cannot answer while it is defragmented`,
      advise`$ kubectl etcd doctor`,
    );
  }
  if (voters < 3) return;
  const otherVoters = (input.otherMembers ?? []).filter(({ learner }) => !learner);
  const presumedUp = otherVoters.filter(({ isHealthy, isUnreached }) => isHealthy || isUnreached === true);
  if (aliveVoters + presumedUp.length > quorumSize) {
    if (input.needsKnownQuorum !== true || unknownVotersNeeded(input).length === 0) return;
    throw unknownHealthRefusal('a defragmentation', otherVoters);
  }
  const silentVoters = members
    .filter(({ id, learner, status }) => !learner && status === undefined && !presumedUp.some((up) => up.id === id))
    .map(memberDisplayName);
  throw refusal(
    'no-member-to-spare',
    `${silentVoters.join(', ')} ${silentVoters.length === 1 ? 'does' : 'do'} not answer: pausing one more would lose quorum`,
    advise`see how to bring them back: $ kubectl etcd doctor; defragment after that`,
  );
}

/** The voters of unknown health, unless the others are enough to spare a member. */
function unknownVotersNeeded({ inspection, otherMembers = [] }: DefragPlanInput): SurveyedMember[] {
  const otherVoters = otherMembers.filter(({ learner }) => !learner);
  const healthyCount = inspection.aliveVoters + otherVoters.filter(({ isHealthy }) => isHealthy).length;
  return healthyCount > inspection.quorumSize ? [] : otherVoters.filter(({ isUnreached }) => isUnreached === true);
}

function selectMembersToDefragment(
  { inspection, requestedNodes }: DefragPlanInput,
  hasNoSpaceAlarm: boolean,
): DefragMember[] {
  const nodeNames = inspection.nodes.map(({ name }) => name);
  const unknownNode = requestedNodes.find((name) => !nodeNames.includes(name));
  if (unknownNode !== undefined) {
    const isMember = inspection.members.some(({ name, isUnreached }) => name === unknownNode && isUnreached === true);
    throw wrongUsageFailure({
      reason: 'unknown-node',
      what: isMember ? `no given endpoint reaches ${unknownNode}` : `there is no control-plane node "${unknownNode}"`,
      next: isMember
        ? 'add its address to --endpoints, or end the command with --cluster'
        : `use one of: ${nodeNames.join(', ')}`,
    });
  }
  const silentNode = requestedNodes.find((name) => !inspection.respondingNodes.some((node) => node.name === name));
  if (silentNode !== undefined) {
    throw refusal(
      'node-not-reached',
      `the member on ${silentNode} does not answer`,
      advise`$ kubectl etcd logs ${silentNode}`,
    );
  }
  const learners = learnerNodes(inspection);
  // During a NOSPACE alarm, every member must be defragmented, so a full learner blocks the plan. Any member that stays
  // full raises the alarm again at the next write.
  const blockingLearner = learners.find(
    (node) => requestedNodes.includes(node.name) || (hasNoSpaceAlarm && isDatabaseNearQuota(node)),
  );
  if (blockingLearner !== undefined) {
    throw learnerRefusal(blockingLearner.name, hasNoSpaceAlarm && isDatabaseNearQuota(blockingLearner));
  }
  const members = inspection.respondingNodes
    .filter((node) => !learners.includes(node))
    .filter(({ name }) => requestedNodes.length === 0 || hasNoSpaceAlarm || requestedNodes.includes(name))
    .flatMap(toDefragMember)
    .filter(
      ({ sizeBytes, inUseBytes }) =>
        requestedNodes.length > 0 ||
        hasNoSpaceAlarm ||
        isWorthDefragmenting(sizeBytes, inUseBytes, minDefragSavingRatio),
    );
  return sortLeaderLast(members);
}

/**
 * The nodes with learners, which can't be defragmented: in every etcd version, a learner serves only status requests
 * and local reads (etcd#21740).
 */
function learnerNodes({ respondingNodes }: Cluster): ReachableNode[] {
  return respondingNodes.filter(({ details: { member } }) => member?.status.learner === true);
}

function learnerRefusal(node: string, raisesAlarm: boolean): Failure {
  return refusal(
    'learner-not-defragmented',
    `the member on ${node} is a learner, which etcd cannot defragment${raisesAlarm ? ': it is full, and would raise the alarm again at the next write' : ''}`,
    advise`$ kubectl etcd member promote ${node}; then try again; if it should not stay: $ kubectl etcd member remove ${node}`,
  );
}

/** Warns about the members that no agent reports, so that the user doesn't assume that all members were covered. */
export function unreachedMemberWarnings({ members, respondingNodes }: Cluster): Message[] {
  return members
    .filter(({ node }) => !respondingNodes.some(({ name }) => name === node))
    .map((member) =>
      member.isUnreached === true
        ? `${memberDisplayName(member)} is left out, because no given endpoint reached it`
        : advise`${memberDisplayName(member)} is left out, because the member or its agent does not answer: $ kubectl etcd doctor`,
    );
}

function defragWarnings(members: readonly DefragMember[], input: DefragPlanInput): Message[] {
  const { inspection } = input;
  const withoutMetrics = inspection.respondingNodes.filter(
    ({ name, details }) => details.member?.hasNoMetrics === true && members.some(({ node }) => node === name),
  );
  return [
    ...(inspection.voters === 2
      ? ['the quorum needs both members, so all writes pause while either one is defragmented']
      : []),
    ...unknownVotersNeeded(input).map(
      ({ name }) =>
        `the health of ${name} is unknown. If it is down, all writes may pause. To check, add it to --endpoints`,
    ),
    ...withoutMetrics.map(
      ({ name }) =>
        `the metrics of ${name} cannot be read, so we cannot see whether a backup is reading it. If one is, ${name} serves nothing until that ends`,
    ),
    ...learnerNodes(inspection).map(
      ({ name }) =>
        advise`${name} is left out: a learner cannot be defragmented until it votes. To promote it: $ kubectl etcd member promote ${name}`,
    ),
    ...unreachedMemberWarnings(inspection),
    ...defragDoubleApplyWarnings(members.map(({ node: name, version }) => ({ name, version }))),
  ];
}

function toDefragMember(reachableNode: ReachableNode): DefragMember[] {
  const {
    name: node,
    details: { etcd, member },
  } = reachableNode;
  if (member === undefined) return [];
  const { dbSizeBytes: sizeBytes, dbInUseBytes: inUseBytes, leader, version } = member.status;
  const listedMember = member.members.find(({ id }) => id === member.memberId);
  const url = etcd?.advertisedClientUrls[0] ?? etcd?.clientUrl ?? listedMember?.clientUrls[0] ?? '';
  const endpoint = { name: etcd?.name ?? node, url, quotaBytes: quotaBytesOf(reachableNode) };
  return [{ node, endpoint, sizeBytes, inUseBytes, isLeader: leader === member.memberId, version }];
}

function refusal(reason: Reason, what: string, next: Message): Failure {
  return refusalFailure({ reason, what, next });
}
