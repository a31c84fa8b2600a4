/** Steps that several rules put before their repairs. Pure. */
import { newestVerifiedRestorePoint } from '../../core/backups/assess.ts';
import type { Advice } from '../../core/base/errors/advice.ts';
import type { MemberGroup } from '../../core/cluster/view/member-groups.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import {
  memberDisplayName,
  reachableNodes,
  snapshotSourceNodes,
  type MemberObservation,
  type Cluster,
} from '../cluster/cluster.ts';
import { guessSshDestination } from '../connect/ssh/guess-destinations.ts';
import { drasticStep } from '../repairs/justification.ts';
import { repairStep, type RepairStep } from '../repairs/repair.ts';
import type { NewClusterOptions } from './new-cluster.ts';
import { findDivergence, findUnresponsiveVoters, justifyAbandoningVoter } from './quorum-evidence.ts';

/** Commands that save a safety snapshot. They need no quorum or leader, and come first in any disaster. */
export function safetySnapshotAdvice(nodes: readonly string[], note?: string): Advice[] {
  return nodes.map((node) => ({ ...omitUndefined({ note }), args: ['snapshot', 'save', '--node', node] }));
}

/**
 * Advises taking a snapshot before old members come back. A cluster that was recreated with the old IDs would accept an
 * old member as its leader, and replace its own data with that member's.
 */
export function saveBeforeOldMembersReturn(cluster: Cluster): Advice[] {
  const note = "first save the running cluster's data, because members that return may overwrite it";
  return safetySnapshotAdvice(snapshotSourceNodes(cluster).slice(0, 1), note);
}

/**
 * Advice for commands that are refused while a voter is down. Suggests removing the voter only if it is known to be
 * gone.
 * @param lastWriters split-off clusters that may be the only ones still accepting writes. We never suggest removing
 * their nodes, because that would stop their etcd.
 */
export function votersDownAdvice(
  members: readonly MemberObservation[],
  cluster: Cluster,
  lastWriters: readonly MemberGroup[] = [],
): Advice[] {
  const mayRemove = ({ standing, node = '' }: MemberObservation) =>
    standing === 'gone' && !lastWriters.some(({ nodes }) => nodes.includes(node));
  return members
    .filter(({ learner, status }) => !learner && status === undefined)
    .flatMap((member) => {
      const name = memberDisplayName(member);
      const voter = findUnresponsiveVoters(cluster).find(({ node }) => node === name);
      const justification = voter && mayRemove(member) ? justifyAbandoningVoter(voter, cluster) : undefined;
      return [
        `${name} has to return first`,
        ...(justification === undefined
          ? []
          : [
              {
                when: 'if it cannot',
                ...repairStep({ kind: 'remove', member: member.node ?? member.id, because: justification }),
              },
            ]),
      ];
    });
}

/**
 * Advice for members that run but don't follow the leader: rejoin if their data is the cause, and otherwise restart.
 * Empty unless the other members form a working quorum.
 */
export function stuckMemberAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const { members, quorumSize } = cluster;
  const isStuck = ({ node }: MemberObservation) => nodes.includes(node ?? '');
  const healthyVoters = members.filter(
    (member) => !isStuck(member) && !member.learner && member.status?.readMs !== undefined,
  );
  return (healthyVoters.length < quorumSize ? [] : members.filter(isStuck)).map(memberDisplayName).map((node) => {
    const justification = findDivergence(node, cluster);
    return justification === undefined
      ? {
          on: node,
          note: 'restart etcd if this continues while the disk and the network are healthy; no fault was found in its data',
        }
      : { when: 'if this lasts', ...repairStep({ kind: 'rejoin', node, because: justification }) };
  });
}

export function powerOnAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const nodesWithSsh = cluster.nodes.filter(({ name, sshToTry }) => nodes.includes(name) && sshToTry !== undefined);
  const offlineNodes = nodes.filter((node) => !nodesWithSsh.some(({ name }) => name === node));
  const sshDestination = nodesWithSsh[0]?.sshToTry;
  const note = `SSH answers on ${nodesWithSsh.map(({ name }) => name).join(', ')}, so name a user who can log in and use sudo`;
  const loginSteps = sshDestination === undefined ? [] : [{ note, args: ['doctor', '--ssh', sshDestination] }];
  if (offlineNodes.length === 0) return loginSteps;
  return [
    ...loginSteps,
    `switch ${offlineNodes.join(', ')} back on, or reconnect, if possible: etcd then rejoins by itself`,
    { when: 'if an address has changed', args: ['doctor', '--ssh', guessSshDestination('NEW_ADDRESS')] },
  ];
}

export function powerOnOrMarkDeadAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const when = 'only if they are off for good, which cannot be seen from here';
  return [...powerOnAdvice(nodes, cluster), { when, args: ['doctor', '--fix', '--dead', nodes.join(',')] }];
}

/** The restore that also sets up an external etcd's machines, if they are all bare and a backup has their files. */
export function setUpFromBackupAdvice(cluster: Cluster, because: NewClusterOptions['because']): RepairStep | undefined {
  const etcdNodes = reachableNodes(cluster).filter(({ details }) => details.noEtcd?.reason !== 'etcd-external');
  const check = cluster.nodes
    .flatMap(({ backups }) => backups?.schedules ?? [])
    .flatMap((schedule) => schedule.check ?? [])
    .find(({ scope }) => etcdNodes.some(({ name }) => scope?.etcdMachines?.includes(name)));
  if (check === undefined || etcdNodes.some(({ details }) => details.bare === undefined)) return undefined;
  return {
    note: "put etcd's programs on the machines; the restore takes their units, settings and certificates from the backup",
    ...drasticStep('restore', ['latest', '--store', check.store, '--identity', 'KEY_FILE'], because),
  };
}

/** What is left to do if the data is gone, and the user has no snapshot. Empty if we know of a backup. */
export function withoutSnapshotAdvice(cluster: Cluster): Advice[] {
  if (newestVerifiedRestorePoint(cluster.nodes.flatMap(({ backups }) => backups ?? [])) !== undefined) return [];
  return [
    {
      when: 'if you have no snapshot',
      note: "before you reboot, look for a copy: in a snapshot of the disk, in kubeadm's upgrade backups in /etc/kubernetes/tmp, or in a process that holds the deleted file (lsof +L1)",
    },
    {
      when: 'only if there is no copy',
      note: 'set up a new, empty cluster with your installer on other or reinstalled machines, and keep the old disks. That loses all objects, including secrets and the links to volumes. Then',
      args: ['install'],
    },
  ];
}
