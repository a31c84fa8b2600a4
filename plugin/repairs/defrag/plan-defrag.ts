/** Plans a defragmentation from the inspection, or explains why it is refused. Pure. */
import type { Message } from '../../../core/advice.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, refusalFailure, wrongUsageFailure, type Failure } from '../../../core/failure.ts';
import { defragPhases, isWorthDefragmenting, sortLeaderLast } from '../../../core/operation/defrag.ts';
import type { Plan, StepOfKind } from '../../../core/operation/plan.ts';
import type { Reason } from '../../../core/reasons.ts';
import { defragDoubleApplyWarnings } from '../../cluster/applied-twice.ts';
import { isDatabaseNearQuota, memberDisplayName, type ReachableNode, type Cluster } from '../../cluster/cluster.ts';
import { endpointsOf } from '../../operation/assumptions.ts';
import { createPhase, mutatingPhaseOptions, type PlanOrigin } from '../../operation/plan-parts.ts';
import { participatingNodes } from '../participating-nodes.ts';

export interface DefragPlanInput extends Omit<PlanOrigin, 'cluster'> {
  readonly inspection: Cluster;
  /** Nodes to defragment regardless of the gain. If empty, all nodes where it is worthwhile. */
  readonly named: readonly string[];
}

/** The minimum share of a database to free. A smaller gain isn't worth even a short interruption. */
export const minDefragSavingRatio = 0.1;

export interface DefragMember {
  readonly node: string;
  readonly endpoint: StepOfKind<'defragment'>['endpoints'][number];
  readonly sizeBytes: number;
  readonly inUseBytes: number;
  readonly leads: boolean;
  /** The etcd version. */
  readonly version: string;
}

export interface DefragPlan {
  readonly plan: Plan;
  /** In the order in which they are defragmented. */
  readonly members: readonly DefragMember[];
  /** A database has reached its quota, so the plan compacts first and clears the alarm afterwards. */
  readonly alarmed: boolean;
  /** Shown before the confirmation prompt. */
  readonly warnings: readonly Message[];
}

/**
 * Defragments one member at a time, the leader last. Undefined if there is nothing to gain.
 * @throws {Failure} exit code 2 or 5.
 */
export function planDefrag(facts: DefragPlanInput): DefragPlan | undefined {
  const { id, now, by, inspection } = facts;
  const takesPart = participatingNodes(inspection);
  assertMayPause(inspection);
  const alarmed = inspection.members.some(
    ({ status }) => status?.errors.some((error) => error.includes('NOSPACE')) === true,
  );
  const members = membersOf(facts, alarmed);
  const [first] = members;
  if (first === undefined) return undefined;
  // Wait only for members that answer: with one of five down, the cluster can still spare another.
  const voters = inspection.members.filter(({ learner, status }) => !learner && status !== undefined);
  const turns = members.map(({ node, endpoint }) => ({
    node,
    member: endpoint,
    what: 'rewrite the file to release its free space, once all other members are healthy',
    others: endpointsOf(voters.filter((each) => each.node !== node)),
  }));
  const { name, uid } = inspection.identity;
  const names = members.map(({ node }) => node).sort();
  const plan: Plan = {
    format: 1,
    id,
    by,
    kind: 'defrag',
    title: `defragment ${names.join(', ')}`,
    createdAt: now.toISOString(),
    cluster: { name, ...omitUndefined({ uid }) },
    ...omitUndefined({ etcd: inspection.etcd }),
    nodes: takesPart,
    phases: [
      ...(alarmed
        ? [
            createPhase(
              'compact',
              'remove overwritten and deleted revisions',
              [{ node: first.node, does: { kind: 'compact' } }],
              mutatingPhaseOptions,
            ),
          ]
        : []),
      ...defragPhases(turns, endpointsOf(voters)),
      ...(alarmed
        ? [createPhase('disarm', 'clear the NOSPACE alarm', [{ node: first.node, does: { kind: 'disarm' } }])]
        : []),
    ],
  };
  return { plan, members, alarmed, warnings: warningsOf(members, inspection) };
}

/**
 * Refuses unless the other members form a quorum, because a member doesn't vote while it defragments. Clusters of one
 * or two members are exempt, since they always pause.
 */
function assertMayPause({ quorum, voters, alive, needed, members }: Cluster): void {
  if (quorum !== 'kept')
    throw refused(
      'quorum-lost',
      `${quorum === 'unknown' ? 'cannot tell whether there is a quorum' : 'there is no quorum'}, and a member cannot answer while it is defragmented`,
      advise`$ kubectl etcd doctor`,
    );
  if (voters < 3 || alive - 1 >= needed) return;
  const silent = members.filter(({ learner, status }) => !learner && status === undefined).map(memberDisplayName);
  throw refused(
    'no-member-to-spare',
    `${silent.join(', ')} ${silent.length === 1 ? 'does' : 'do'} not answer: pausing one more would lose quorum`,
    advise`see how to bring them back: $ kubectl etcd doctor; defragment after that`,
  );
}

function membersOf({ inspection, named }: DefragPlanInput, alarmed: boolean): DefragMember[] {
  const known = inspection.nodes.map(({ name }) => name);
  const unknown = named.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw wrongUsageFailure({
      reason: 'unknown-node',
      what: `there is no control-plane node "${unknown}"`,
      next: `use one of: ${known.join(', ')}`,
    });
  const silent = named.find((name) => !inspection.answering.some((node) => node.name === name));
  if (silent !== undefined)
    throw refused('node-not-reached', `the member on ${silent} does not answer`, advise`$ kubectl etcd logs ${silent}`);
  const learners = learnersOf(inspection);
  // At the quota, every member must be defragmented: any that stays full, even a learner, raises the alarm again at the
  // next write.
  const inTheWay = learners.find((node) => named.includes(node.name) || (alarmed && isDatabaseNearQuota(node)));
  if (inTheWay !== undefined) throw refusedForLearner(inTheWay.name, alarmed && isDatabaseNearQuota(inTheWay));
  const members = inspection.answering
    .filter((node) => !learners.includes(node))
    .filter(({ name }) => named.length === 0 || alarmed || named.includes(name))
    .flatMap(memberOn)
    .filter(
      ({ sizeBytes, inUseBytes }) =>
        named.length > 0 || alarmed || isWorthDefragmenting(sizeBytes, inUseBytes, minDefragSavingRatio),
    );
  return sortLeaderLast(members);
}

/**
 * The nodes with learners, which can't be defragmented: in every etcd version, a learner serves only status requests
 * and local reads (etcd#21740).
 */
function learnersOf({ answering }: Cluster): ReachableNode[] {
  return answering.filter(({ details: { member } }) => member?.status.learner === true);
}

function refusedForLearner(node: string, raisesAlarm: boolean): Failure {
  return refused(
    'learner-not-defragmented',
    `the member on ${node} is a learner, which etcd cannot defragment${raisesAlarm ? ': it is full, and would raise the alarm again at the next write' : ''}`,
    advise`$ kubectl etcd member promote ${node}; then try again; if it should not stay: $ kubectl etcd member remove ${node}`,
  );
}

/** Names the members that no agent reports, so that a result without them doesn't pass for complete. */
export function unreachedMemberWarnings({ members, answering }: Cluster): Message[] {
  return members
    .filter(({ node }) => !answering.some(({ name }) => name === node))
    .map(
      (member) =>
        advise`${memberDisplayName(member)} is left out, because the member or its agent does not answer: $ kubectl etcd doctor`,
    );
}

function warningsOf(members: readonly DefragMember[], inspection: Cluster): Message[] {
  return [
    ...learnersOf(inspection).map(
      ({ name }) =>
        advise`${name} is left out: a learner cannot be defragmented until it votes. To promote it: $ kubectl etcd member promote ${name}`,
    ),
    ...unreachedMemberWarnings(inspection),
    ...defragDoubleApplyWarnings(members.map(({ node: name, version }) => ({ name, version }))),
  ];
}

function memberOn({ name: node, details: { etcd, member } }: ReachableNode): DefragMember[] {
  if (etcd === undefined || member === undefined) return [];
  const { dbSizeBytes: sizeBytes, dbInUseBytes: inUseBytes, leader, version } = member.status;
  const url = etcd.advertisedClientUrls[0] ?? etcd.clientUrl;
  const endpoint = { name: etcd.name, url, quotaBytes: etcd.quotaBytes };
  return [{ node, endpoint, sizeBytes, inUseBytes, leads: leader === member.memberId, version }];
}

function refused(reason: Reason, what: string, next: Message): Failure {
  return refusalFailure({ reason, what, next });
}
