/** The rule for members that an operation left out of the cluster, and whose machines are running again. */
import { activeFences } from '../../../core/cluster/access/register.ts';
import type { Advice } from '../../../core/base/errors/advice.ts';
import { describeRunningFormerMembers } from '../../../core/base/protocol/former-members.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import type { Cluster, ReachableNode } from '../../cluster/cluster.ts';
import {
  abandonedClusterFailure,
  keepClusterAdvice,
  missedFencesOf,
  describeAbandonedCluster,
  survivorAdvice,
} from '../../cluster/missed-fences.ts';
import { returnedMembers, type ReturnedMember } from '../../cluster/returned-members.ts';
import { strangers } from '../../cluster/strangers.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { describeStranger, strangerAdvice } from '../../operation/fences.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import type { Finding, Rule } from '../finding.ts';

export const formerMemberRule: Rule = (cluster) => {
  const members = returnedMembers(cluster);
  if (members.length === 0) return [];
  const runningMembers = members.filter(({ answer }) => answer !== undefined);
  const nodeNames = members.map(({ node, machine }) => machine?.name ?? node);
  const isAnyReachable = members.some(({ machine }) => machine !== undefined);
  // Unfenced members with a quorum may be the original cluster, which should keep running. A rebuild sets no fences,
  // and may have been used to clone that cluster.
  const fences = cluster.nodes.flatMap(({ access }) => activeFences(access?.register ?? {}));
  const mayBeOriginal = runningMembers.some(
    ({ node, answer }) => answer?.hasQuorum === true && fences.every((fence) => fence.node !== node),
  );
  const doubts = members.flatMap(({ machine, doubt }) =>
    doubt === undefined ? [] : `${machine?.name} may belong to another cluster: ${doubt}`,
  );
  const missedFences = missedFencesOf(cluster);
  const isOnlyCluster = abandonedClusterFailure(cluster) !== undefined;
  const because = justifiedBy('machine-silent', 'no member of the current cluster answers');
  const unfencedText =
    missedFences.length > 0
      ? describeAbandonedCluster(missedFences)
      : `nothing keeps the old etcd on ${nodeNames.join(', ')} stopped, although the cluster has gone on without it`;
  return {
    severity: 'critical',
    rule: 'former-member',
    what: runningMembers.length > 0 ? describeRunningFormerMembers(runningMembers) : unfencedText,
    where: nodeNames,
    evidence: [
      ...members.map(({ node, operation, answer }) => {
        const answerText = answer && `, but it answers at ${answer.url}${answer.hasQuorum ? ', and has a quorum' : ''}`;
        return `operation ${operation} left ${node} out${answerText ?? ''}`;
      }),
      ...doubts,
    ],
    commands: [
      ...(mayBeOriginal
        ? ['if this cluster is a copy of that one, stop nothing: block its traffic to those addresses instead']
        : []),
      ...(isAnyReachable
        ? [
            {
              note: `${doubts.length > 0 ? 'if it is the old machine, ' : ''}stop it, and keep its data`,
              ...repairStep({ kind: 'fence' }),
            },
          ]
        : []),
      ...unreachableMemberAdvice(
        members.filter(({ machine }) => machine === undefined),
        cluster,
      ),
      ...(isOnlyCluster
        ? [...survivorAdvice(missedFences).map((step) => ({ ...step, because })), keepClusterAdvice(missedFences)]
        : []),
    ],
    // Don't fence automatically if the old members may be the only working cluster, the original of a clone, or
    // someone else's. The user has to make that decision.
    remedies:
      isAnyReachable && !mayBeOriginal && doubts.length === 0 && cluster.quorum === 'kept' ? [{ kind: 'fence' }] : [],
  };
};

export const strangerRule: Rule = (cluster) =>
  strangers(cluster).map((stranger) => ({
    severity: 'warning',
    rule: 'other-cluster',
    what: describeStranger(stranger),
    where: [stranger.name],
    evidence: [stranger.why],
    commands: [strangerAdvice(stranger)],
  }));

/** Whether the finding concerns a machine of another cluster. Its cure would damage that cluster. */
export function isAboutStrangers({ rule, where }: Finding, cluster: Cluster): boolean {
  const isStranger = (name: string) => strangers(cluster).some((stranger) => stranger.name === name);
  // With few nodes, the stranger's CA may be the most common one.
  return rule === 'authorities-differ' || (where.length > 0 && where.every(isStranger));
}

function unreachableMemberAdvice(
  unreachableMembers: readonly ReturnedMember<ReachableNode>[],
  cluster: Cluster,
): Advice[] {
  if (unreachableMembers.length === 0) return [];
  const machines = unreachableMembers.map(({ answer, node }) => (answer === undefined ? node : hostOf(answer.url)));
  const powerOffAdvice = `switch off ${[...new Set(machines)].join(', ')}`;
  // If a current member has the same name, only advise powering off the old machine. Fences apply by node name, so a
  // fence would also stop the replacement.
  if (
    unreachableMembers.some(({ node }) => cluster.members.some((member) => [member.node, member.name].includes(node)))
  ) {
    return [powerOffAdvice];
  }
  const sshDestinations = guessSshDestinations([
    ...cluster.respondingNodes.slice(0, 1),
    ...machines.map((name) => ({ name, addresses: [] })),
  ]);
  return [
    { note: 'stop it, and keep its data', args: ['doctor', '--fix', '--ssh', sshDestinations] },
    { when: 'if you cannot log in', note: powerOffAdvice },
  ];
}

/** Whether the finding is only about machines that must be stopped. Repairing those would revive the old cluster. */
export function isAboutFormerMembers({ where }: Finding, cluster: Cluster): boolean {
  // If no other cluster answers, even the findings about the cluster as a whole describe the abandoned one.
  if (abandonedClusterFailure(cluster) !== undefined) return true;
  if (where.length === 0) return false;
  const names = returnedMembers(cluster).map(({ node, machine }) => machine?.name ?? node);
  return where.every((name) => names.includes(name) && cluster.members.every(({ node }) => node !== name));
}
