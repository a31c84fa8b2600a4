/** The rule for a lost quorum, which decides whether to recover, restore or do neither. */
import { withCondition, type AdviceStep, type Advice } from '../../../core/advice.ts';
import { reachableNodes, snapshotSourceNodes, type Cluster } from '../../cluster/cluster.ts';
import { chooseSurvivor, intactDatabaseAdvice } from '../../cluster/survivors/choose-survivor.ts';
import { repairStep, type Repair } from '../../repairs/repair.ts';
import type { Finding, Rule } from '../finding.ts';
import { safetySnapshotAdvice, powerOnAdvice, deadNodeArguments } from '../first-steps.ts';
import { keepCopyAdvice } from '../keep-copy.ts';
import { backupAheadOfSurvivor, unfencedNodeStates } from '../new-cluster.ts';
import {
  apiServerEvidenceLines,
  describeMembers,
  findCopyAheadOf,
  findUnresponsiveVoters,
  type UnresponsiveVoter,
  canRegainQuorum,
} from '../quorum-evidence.ts';
import { checkUnknownPeersAdvice } from '../unknown-peers.ts';
import { canRestartWithData, resumeOrRollbackAdvice, type StopCause, type StoppedMember } from '../why-stopped.ts';
import { findBrokenEtcdDependency, unexplainedExitLines } from './control-plane/links.ts';
import { canSuggestBackupRestore } from './found-backups.ts';
import { salvageableRule } from './salvage.ts';

/** One member's log. */
const mostQuotedLines = 5;

/**
 * Quorum is lost. Suggests, in this order: saving a snapshot, bringing members back with their data, starting a new
 * cluster from the best member, and restoring a snapshot. The last two are omitted while any member's state is unknown.
 */
export const quorumLostRule: Rule = (cluster) => {
  if (cluster.quorum !== 'lost') return [];
  const lost = findUnresponsiveVoters(cluster);
  const dead = lost.filter(({ stopped }) => stopped === undefined).map(({ node }) => node);
  const repairable = lost.filter(({ stopped }) => stopped !== undefined && canRestartWithData(stopped.cause));
  const unread = repairable.filter(({ stopped }) => stopped !== undefined && isUnread(stopped));
  const survivors = snapshotSourceNodes(cluster);
  const canMend = canRegainQuorum(cluster);
  const hasData = survivors.length > 0 || repairable.some(({ stopped }) => stopped?.cause !== 'unmounted');
  const sound = intactDatabaseAdvice(cluster.nodeStates);
  const open = openOperations(cluster);
  // A stopped kubelet or a broken manifest has its own finding and its own cure.
  const isExplained =
    canMend &&
    repairable.length > 0 &&
    reachableNodes(cluster)
      .filter(({ name }) => repairable.some(({ node }) => node === name))
      .every((node) => findBrokenEtcdDependency(node, cluster) !== undefined);
  // `recover` starts etcd on the same node, with the same settings and data. If enough members have their data, it
  // helps only by leaving out those that may not come back, and only if another one runs.
  const ails = (...causes: StopCause[]) => repairable.some(({ stopped }) => stopped && causes.includes(stopped.cause));
  const mayLeaveOut =
    (survivors.length > 0 || ails('waiting')) && ails('stopped', 'silent', 'waiting', 'disk-full', 'disk-faulty');
  const isPointless = canMend && open.length === 0 && !mayLeaveOut;
  const salvage = salvageFirst(cluster);
  const isReadable =
    salvage.length > 0 &&
    cluster.nodes.some(({ state }) => (state?.remains?.log ?? state?.remains?.database) !== undefined);
  // An open operation blocks all others. Abandoning it is a last resort, because resuming or rolling back leaves a
  // cleaner state.
  const lastResort =
    unread.length > 0 || isExplained || isPointless
      ? []
      : [
          ...open.map(({ id }) => ({ args: ['operation', 'abandon', id] })),
          ...(hasData
            ? [...salvageNewer(cluster), ...recover(cluster, dead)]
            : [...salvage, ...sound, ...restore(cluster, dead, isReadable)]),
        ];
  const mayHelp = canMend || open.length > 0;
  const finding: Finding = {
    severity: 'critical',
    rule: 'quorum-lost',
    what:
      cluster.main === undefined
        ? 'quorum is lost: no member answers, and the member list cannot be read'
        : `quorum is lost: ${cluster.alive} of ${cluster.voters} voting members answer, ${cluster.needed} needed`,
    where: lost.map(({ node }) => node),
    evidence: [
      ...describeMembers(cluster),
      ...lost.map(({ node, text }) => `${node}: ${text}`),
      ...repairable
        .flatMap(({ node, stopped }) => (stopped?.cause === 'stopped' ? unexplainedExitLines(node, cluster) : []))
        .slice(0, mostQuotedLines),
      ...apiServerEvidenceLines(cluster),
      unread.length > 0
        ? `why no recover or restore: the data on ${unread.map(({ node }) => node).join(', ')} is unknown`
        : canMend
          ? 'why no recover or restore: enough members have their data and return once the cause is fixed'
          : hasData
            ? explainSource(cluster)
            : sound.length > 0
              ? 'no member can start, but a database file is sound'
              : isReadable
                ? 'why salvage, not restore: the damaged files are newer than any snapshot'
                : 'why restore: no node that answers has usable data',
    ],
    commands: [
      ...safetySnapshotAdvice(survivors),
      ...(isExplained ? ['repair the causes shown above, and the members return by themselves'] : []),
      ...(canMend || unread.length > 0 ? combineRepairs(repairable) : []),
      ...(dead.length > 0 && !canMend ? powerOnAdvice(dead, cluster) : []),
      ...(cluster.main === undefined && !hasData ? checkUnknownPeersAdvice(cluster) : []),
      ...open.flatMap(resumeOrRollbackAdvice),
      ...lastResort.map((command) => (mayHelp ? withCondition('if that does not help', command) : command)),
    ],
  };
  return [finding];
};

/** The open operations, deduplicated across nodes. */
function openOperations(cluster: Cluster) {
  const told = reachableNodes(cluster).flatMap(({ details: { openOperation: open } }) =>
    open === undefined ? [] : [[open.id, open] as const],
  );
  return [...new Map(told).values()];
}

/** Deduplicates repairs: an operation spans all nodes, and one renewal covers all expired certificates. */
function combineRepairs(repairable: readonly UnresponsiveVoter[]): Advice[] {
  const expired = repairable.filter(({ stopped }) => stopped?.cause === 'certificates');
  const others = repairable.filter((each) => expired.length < 2 || !expired.includes(each));
  return [
    ...(expired.length < 2 ? [] : [repairStep({ kind: 'renew', only: undefined })]),
    ...others.flatMap(({ repairs }) => repairs),
  ];
}

/** We couldn't find out whether or how etcd runs on the node. */
function isUnread({ cause }: StoppedMember): boolean {
  return cause === 'unread' || cause === 'no-manifest';
}

/**
 * Advises `recover` without naming a survivor. The command also reads stopped members' disks to find the best survivor,
 * and would refuse a worse one. A backup that is ahead of the survivor comes first.
 */
function recover(cluster: Cluster, dead: readonly string[]): Advice[] {
  const node = corruptSurvivor(cluster);
  const repair: Repair = node === undefined ? { kind: 'recover', dead } : { kind: 'salvage', node, dead };
  const step = (each: Repair) => ({ ...off(dead), ...repairStep(each) });
  const backup = backupAheadOfSurvivor(cluster);
  if (backup === undefined) return [step(repair)];
  return [
    step({ kind: 'restore', snapshot: 'latest', store: backup.store, dead }),
    {
      when: "if you want the member's older data instead",
      ...step(repair.kind === 'recover' ? { ...repair, ignoreSnapshots: true } : repair),
    },
  ];
}

function explainSource(cluster: Cluster): string {
  const backup = backupAheadOfSurvivor(cluster);
  return backup === undefined
    ? `why ${corruptSurvivor(cluster) === undefined ? 'recover' : 'salvage'}, not restore: a member has data, and no backup is known to be newer`
    : `why restore, not recover: the backup of ${backup.time} is at revision ${backup.revision}, ahead of every member that can start`;
}

/** The survivor's node, if its database has corrupt values. A recovery would keep them, and a salvage corrects them. */
function corruptSurvivor(cluster: Cluster): string | undefined {
  const { survivor } = chooseSurvivor(unfencedNodeStates(cluster), undefined);
  return survivor?.nodeState.data?.own?.alteredCount === undefined ? undefined : survivor.node;
}

/** `recover` uses only members that can start, but a damaged one may have newer data. */
function salvageNewer(cluster: Cluster): Advice[] {
  const startable = (cluster.main?.copies ?? []).filter(({ node }) =>
    cluster.nodes.some(({ name, state }) => name === node && state?.raft !== undefined),
  );
  const newer = findCopyAheadOf(startable, cluster);
  if (newer === undefined) return [];
  const when = `if you want the newer data in the damaged files on ${newer.node}`;
  return keepCopyAdvice(newer, cluster, when);
}

/** Reminds the user to check that nodes are really off before declaring them dead. */
function off(dead: readonly string[]): AdviceStep {
  return dead.length === 0
    ? {}
    : { note: `make sure that ${dead.join(', ')} ${dead.length === 1 ? 'is' : 'are'} off, then` };
}

/** Names the newest snapshot that the agents know of. The user may have a newer one. */
function restore(cluster: Cluster, dead: readonly string[], canSalvage: boolean): Advice[] {
  const [newest] = reachableNodes(cluster)
    .flatMap(({ name, details }) => details.snapshots.map((snapshot) => ({ name, ...snapshot })))
    .sort((one, other) => (one.takenAt < other.takenAt ? 1 : -1));
  const ofNode = newest === undefined ? [] : [`on ${newest.name}: ${newest.path}, taken ${newest.takenAt}`];
  if (canSalvage) return ofNode;
  if (canSuggestBackupRestore(cluster))
    return [...ofNode, 'restore a backup from the nodes, as shown below, unless you have a newer one'];
  return [
    ...ofNode,
    { note: 'restore your newest snapshot', ...off(dead), args: ['restore', 'SNAPSHOT', ...deadNodeArguments(dead)] },
  ];
}

/** Suggests salvage first, because damaged files are newer than any snapshot and often still hold all the data. */
function salvageFirst(cluster: Cluster): Advice[] {
  return [salvageableRule(cluster)]
    .flat()
    .map(() => ({
      note: 'try to salvage the damaged files first, and restore a backup only if too much is missing',
      args: ['salvage', '--restore', ...deadNodeArguments(cluster.dead ?? [])],
    }));
}
