/** Steps that several rules put before their repairs. Pure. */
import type { Advice } from '../../core/advice.ts';
import type { MemberGroup } from '../../core/cluster-view/member-groups.ts';
import { memberDisplayName, type MemberObservation, type Cluster } from '../cluster/cluster.ts';
import { guessSshDestination } from '../connect/ssh/guess-destinations.ts';
import { repairStep } from '../repairs/repair.ts';

/** Commands that save a safety snapshot. They need no quorum or leader, and come first in any disaster. */
export function safetySnapshotAdvice(nodes: readonly string[]): Advice[] {
  return nodes.map((node) => ({ args: ['snapshot', 'save', '--node', node] }));
}

/**
 * Advice for commands that are refused while a voter is down. Suggests removal only if the voter is known to be gone.
 * @param lastWriters separate clusters that may be all that accepts writes. A removal would stop their etcd.
 */
export function votersDownAdvice(
  members: readonly MemberObservation[],
  lastWriters: readonly MemberGroup[] = [],
): Advice[] {
  const mayRemove = ({ standing, node = '' }: MemberObservation) =>
    standing === 'gone' && !lastWriters.some(({ nodes }) => nodes.includes(node));
  return members
    .filter(({ learner, status }) => !learner && status === undefined)
    .flatMap((away) => [
      `${memberDisplayName(away)} has to return first`,
      ...(mayRemove(away)
        ? [{ when: 'if it cannot', ...repairStep({ kind: 'remove', member: away.node ?? away.id }) }]
        : []),
    ]);
}

/**
 * The last resort for members that answer but don't follow the leader, as when the others' disks were reset. Only if a
 * quorum works without them.
 */
export function rejoinIfStuckAdvice(nodes: readonly string[], { members, needed }: Cluster): Advice[] {
  const isStuck = ({ node }: MemberObservation) => nodes.includes(node ?? '');
  const sound = members.filter((member) => !isStuck(member) && !member.learner && member.status?.readMs !== undefined);
  return (sound.length < needed ? [] : members.filter(isStuck)).map((member) => ({
    when: 'if this lasts although its disk and the network are sound',
    ...repairStep({ kind: 'rejoin', node: memberDisplayName(member) }),
  }));
}

export function powerOnAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const up = cluster.nodes.filter(({ name, sshToTry }) => nodes.includes(name) && sshToTry !== undefined);
  const off = nodes.filter((node) => !up.some(({ name }) => name === node));
  const ssh = up[0]?.sshToTry;
  const note = `SSH answers on ${up.map(({ name }) => name).join(', ')}, so name a user who can log in and use sudo`;
  const logIn = ssh === undefined ? [] : [{ note, args: ['doctor', '--ssh', ssh] }];
  if (off.length === 0) return logIn;
  return [
    ...logIn,
    `switch ${off.join(', ')} back on, or reconnect, if possible: etcd then rejoins by itself`,
    { when: 'if an address has changed', args: ['doctor', '--ssh', guessSshDestination('NEW_ADDRESS')] },
  ];
}

export function deadNodeArguments(dead: readonly string[]): string[] {
  return dead.flatMap((node) => ['--dead', node]);
}

export function powerOnOrMarkDeadAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const when = 'only if they are off for good, which cannot be seen from here';
  return [...powerOnAdvice(nodes, cluster), { when, args: ['doctor', '--fix', '--dead', nodes.join(',')] }];
}
