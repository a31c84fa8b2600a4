/** The text of the plan for a rejoin, an addition or a replacement. Pure. */
import { posix } from 'node:path';
import { formatSize } from '../../../core/base/files/format-size.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { joinWithNewlines } from '../../report/text.ts';
import type { RejoinCheckResult } from './check-rejoin.ts';
import type { JoinSpec } from './plan-join.ts';
import type { RejoinPlanInput } from './plan-rejoin.ts';

/** The plan as shown before confirmation. */
export function formatJoinPlan(plan: Plan, joinSpec: JoinSpec, checkResult: RejoinCheckResult): string {
  const { planInput, membership, warnings } = checkResult;
  const { node, viaNode, staleMembers } = planInput;
  const otherVoters = membership.members.filter(
    ({ learner, id }) => !learner && !staleMembers.some((staleMember) => staleMember.id === id),
  );
  const healthyCount = otherVoters.filter(({ isHealthy }) => isHealthy).length;
  const staleMembersText = staleMembers.map(({ name, id }) => `${name || 'never started'} (${id})`).join(', ');
  return joinWithNewlines([
    titleOf(joinSpec, node.name, plan.cluster.name),
    staleMembersText === '' ? '  no member is listed for it' : `  a new member replaces ${staleMembersText}`,
    healthyCount === 1 && otherVoters.length === 1
      ? '  the other member is healthy, and keeps running'
      : `  ${healthyCount} of the ${otherVoters.length} others are healthy, and keep running`,
    ...(node.fencedBy === undefined
      ? []
      : [
          `  it is fenced by operation ${node.fencedBy}, so its etcd stays stopped until its old data has been moved away`,
        ]),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    ...setupLines(planInput),
    `  It copies ${formatSize(viaNode.dbSizeBytes)} from the others. ` +
      (node.places.hasMember
        ? `Its old data (${formatSize(node.places.usedBytes)}) stays there until you delete it.`
        : `No data in ${node.places.dataDir}.`),
    ...(staleMembers.length === 0
      ? []
      : ['  Once its old member has left the cluster, this can only be resumed, not rolled back.']),
    ...warnings.map((warning) => `  warning: ${warning}`),
    '',
  ]);
}

/** Lists the files that the node will receive, calling out any private key. */
function setupLines({ node, viaNode, setup }: Pick<RejoinPlanInput, 'node' | 'viaNode' | 'setup'>): string[] {
  const { draft, fetch: fetchCaStep, pairs = [] } = setup ?? {};
  return [
    ...(draft === undefined
      ? []
      : [`  ${node.etcd.source} is based on the one on ${viaNode.node}: this node has no etcd configuration yet.`]),
    ...(pairs.length === 0
      ? []
      : [
          `  Certificates in ${[...new Set(pairs.map(({ certFile }) => posix.dirname(certFile)))].join(', ')} are missing or do not match: new ones are issued.`,
        ]),
    ...(fetchCaStep === undefined
      ? []
      : [
          `  The PRIVATE KEY of etcd's CA is copied from ${fetchCaStep.from} to ${node.name}, from agent to agent: ${fetchCaStep.authorities.map(({ keyFile }) => keyFile).join(', ')}, readable only by root.`,
          '  Anyone who has it can issue certificates that etcd trusts. kubeadm has it on every control-plane node.',
        ]),
  ];
}

function titleOf({ kind, leavingMember }: JoinSpec, node: string, cluster: string): string {
  if (kind === 'member-add') return `Add a member on ${node} to ${cluster}`;
  if (leavingMember !== undefined) {
    return `Replace the member on ${leavingMember.node} with one on ${node} in ${cluster}`;
  }
  return kind === 'replace'
    ? `Replace the member on ${node} in ${cluster} with a new one`
    : `Bring back ${node} in ${cluster}`;
}
