/** The rule for a lost quorum, which decides whether to recover, restore or do neither. */
import { withCondition, type AdviceStep, type Advice } from '../../../core/base/errors/advice.ts';
import type { Component } from '../../../core/base/protocol/control-plane.ts';
import { reachableNodes, snapshotSourceNodes, type Cluster } from '../../cluster/cluster.ts';
import { isStarting } from '../../cluster/control-plane.ts';
import { chooseSurvivor, intactDatabaseAdvice } from '../../cluster/survivors/choose-survivor.ts';
import { repairStep, type JustifiedRepair } from '../../repairs/repair.ts';
import type { Finding, Rule } from '../finding.ts';
import { safetySnapshotAdvice, powerOnAdvice, setUpFromBackupAdvice, withoutSnapshotAdvice } from '../first-steps.ts';
import { keepCopyAdvice } from '../keep-copy.ts';
import { exitsOverItsData } from '../log-hints.ts';
import { backupAheadOfSurvivor, unfencedNodeStates, type NewClusterOptions } from '../new-cluster.ts';
import {
  apiServerEvidenceLines,
  describeMembers,
  findCopyAheadOf,
  findUnresponsiveVoters,
  type UnresponsiveVoter,
  canRegainQuorum,
  justifyNewCluster,
  proveQuorumLoss,
} from '../quorum-evidence.ts';
import { checkUnknownPeersAdvice } from '../unknown-peers.ts';
import { canRestartWithData, resumeOrRollbackAdvice } from '../why-stopped.ts';
import { findBrokenEtcdDependency, unexplainedExitLines } from './control-plane/broken-components.ts';
import { canSuggestBackupRestore } from './found-backups.ts';
import { salvageableRule } from './salvage.ts';

/** The maximum number of etcd log lines quoted as evidence. This is enough for one member's excerpt. */
const maxQuotedLines = 5;

/**
 * Quorum is lost. Suggests, in this order: saving a snapshot, bringing members back with their data, starting a new
 * cluster from the best member, and restoring a snapshot. The last two need evidence that the members can't return.
 */
export const quorumLostRule: Rule = (cluster) => {
  if (cluster.quorum !== 'lost') return [];
  const outage = assessOutage(cluster);
  const strategy = chooseStrategy(outage, cluster);
  const finding: Finding = {
    severity: 'critical',
    rule: 'quorum-lost',
    ...proveQuorumLoss(cluster),
    cautions: outage.hasReadableFiles ? [] : [strategy.explanation],
    what: describeQuorumLoss(cluster) + (outage.nodesBlamingData.length === 0 ? '' : `; ${describeDataErrors(outage)}`),
    where: outage.downVoters.map(({ node }) => node),
    evidence: [...listEvidence(outage, cluster), strategy.explanation],
    commands: listSteps(outage, strategy, cluster),
  };
  return [finding];
};

interface Outage {
  readonly downVoters: readonly UnresponsiveVoter[];
  /** The voters that return with their data once the cause is fixed. */
  readonly repairableVoters: readonly UnresponsiveVoter[];
  /** The nodes where neither etcd nor the agent answers. */
  readonly offlineNodes: readonly string[];
  /** The nodes whose agent can't tell how etcd runs, or what data it has. */
  readonly unreadNodes: readonly string[];
  /** The nodes whose etcd exits with an error about its data, although our own check of the files has passed. */
  readonly nodesBlamingData: readonly string[];
  readonly canQuorumReturn: boolean;
  /** Whether any member runs, or could start on its data. */
  readonly hasUsableMember: boolean;
  readonly canSalvage: boolean;
  /** Whether a salvage is known to have a readable log or database to work with. */
  readonly hasReadableFiles: boolean;
}

function assessOutage(cluster: Cluster): Outage {
  const downVoters = findUnresponsiveVoters(cluster);
  const repairableVoters = downVoters.filter(
    ({ stopped: diagnosis }) => diagnosis !== undefined && canRestartWithData(diagnosis.cause),
  );
  const canSalvage = [salvageableRule(cluster)].flat().length > 0;
  return {
    downVoters,
    repairableVoters,
    offlineNodes: downVoters.filter(({ stopped: diagnosis }) => diagnosis === undefined).map(({ node }) => node),
    unreadNodes: repairableVoters.filter(hasUnknownEtcdState).map(({ node }) => node),
    nodesBlamingData: reachableNodes(cluster)
      .filter(({ name }) => repairableVoters.some(({ node, stopped }) => node === name && stopped?.cause === 'stopped'))
      .filter((node) => exitsOverItsData(node) && findBrokenEtcdDependency(node, cluster) === undefined)
      .map(({ name }) => name),
    canQuorumReturn: canRegainQuorum(cluster),
    hasUsableMember:
      snapshotSourceNodes(cluster).length > 0 || repairableVoters.some(({ stopped }) => stopped?.cause !== 'unmounted'),
    canSalvage,
    hasReadableFiles:
      canSalvage && cluster.nodes.some(({ state }) => (state?.remains?.log ?? state?.remains?.database) !== undefined),
  };
}

interface Strategy {
  /** Tells the user why this strategy was chosen. */
  readonly explanation: string;
  /** Absent if the existing members should be repaired instead. */
  readonly newClusterSteps?: readonly Advice[];
}

/** Goes from the least drastic strategy to the most drastic, and returns the first that applies. */
function chooseStrategy(outage: Outage, cluster: Cluster): Strategy {
  const { unreadNodes, offlineNodes, canQuorumReturn, hasUsableMember } = outage;
  if (unreadNodes.length > 0) return repairMembersStrategy(`the data on ${unreadNodes.join(', ')} is unknown`);
  const justification = justifyNewCluster(cluster);
  if (justification === undefined && outage.nodesBlamingData.length > 0) {
    return { explanation: "--fix does not replace the data, because etcd's log is the only evidence of the fault" };
  }
  if (canQuorumReturn) {
    return repairMembersStrategy('enough members have their data and return once the cause is fixed');
  }
  if (justification === undefined) return repairMembersStrategy("no fault was found in the members' data");
  const options = { dead: offlineNodes, because: justification };
  return hasUsableMember ? recoverFromMember(cluster, options) : salvageOrRestore(outage, cluster, options);
}

function repairMembersStrategy(reason: string): Strategy {
  return { explanation: `neither recover nor restore is suggested, because ${reason}` };
}

function recoverFromMember(cluster: Cluster, options: NewClusterOptions): Strategy {
  return {
    explanation: explainSource(cluster),
    newClusterSteps: [...salvageNewerAdvice(cluster, options), ...recoveryAdvice(cluster, options)],
  };
}

function salvageOrRestore(outage: Outage, cluster: Cluster, options: NewClusterOptions): Strategy {
  const databaseSteps = intactDatabaseAdvice(cluster.nodeStates).map((note) => ({ note, because: options.because }));
  const restoreSteps = restoreAdvice(cluster, options, outage.hasReadableFiles);
  const explanation = explainSalvageOrRestore(outage, cluster);
  if (!outage.canSalvage) return { explanation, newClusterSteps: [...databaseSteps, ...restoreSteps] };
  return {
    explanation,
    newClusterSteps: [
      // Try a salvage before a restore: damaged files are newer than any snapshot, and often still hold all the data.
      seeOtherFinding('salvage the damaged files first, as shown above'),
      ...databaseSteps,
      ...restoreSteps.map((step) => withCondition('only if the salvage misses too much', step)),
    ],
  };
}

function explainSalvageOrRestore({ hasReadableFiles }: Outage, cluster: Cluster): string {
  if (intactDatabaseAdvice(cluster.nodeStates).length > 0) return 'no member can start, but a database file is sound';
  if (hasReadableFiles) return 'why salvage, not restore: the damaged files are newer than any snapshot';
  return canSuggestBackupRestore(cluster)
    ? 'why restore: no node that answers has usable data; if you have a newer backup, use that one'
    : 'why restore: no node that answers has usable data';
}

function describeQuorumLoss(cluster: Cluster): string {
  const { main, aliveVoters, voters, quorumSize } = cluster;
  const isStartingEtcd = (component: Component) => component.role === 'etcd' && isStarting(component);
  const isOnlyStarting = cluster.nodes.every(
    (node) => node.state?.remains === undefined && node.controlPlane?.components.some(isStartingEtcd) === true,
  );
  if (isOnlyStarting) return 'etcd does not answer yet';
  return main === undefined
    ? 'quorum is lost: no member answers, and the member list cannot be read'
    : `quorum is lost: ${aliveVoters} of ${voters} voting members answer, ${quorumSize} needed`;
}

function describeDataErrors({ nodesBlamingData }: Outage): string {
  return `etcd on ${nodesBlamingData.join(', ')} exits with an error about its data`;
}

function listEvidence({ downVoters, repairableVoters }: Outage, cluster: Cluster): string[] {
  const logLines = repairableVoters
    .filter(({ stopped }) => stopped?.cause === 'stopped')
    .flatMap(({ node }) => unexplainedExitLines(node, cluster));
  // A short report may show only the first line, so begin with a member that has a fault of its own.
  const rank = ({ stopped }: UnresponsiveVoter) => Number(stopped?.cause === 'waiting');
  return [
    ...describeMembers(cluster),
    ...downVoters.toSorted((a, b) => rank(a) - rank(b)).map(({ node, text }) => `${node}: ${text}`),
    ...logLines.slice(0, maxQuotedLines),
    ...apiServerEvidenceLines(cluster),
  ];
}

function listSteps(outage: Outage, { newClusterSteps }: Strategy, cluster: Cluster): Advice[] {
  const { repairableVoters, offlineNodes, unreadNodes, canQuorumReturn, hasUsableMember } = outage;
  const isExplained = isExplainedByOtherFindings(outage, cluster);
  const steps = safetySnapshotAdvice(snapshotSourceNodes(cluster));
  if (isExplained) steps.push(seeOtherFinding('repair the causes shown above, and the members return by themselves'));
  if (newClusterSteps === undefined) steps.push(...combineRepairs(repairableVoters));
  if (offlineNodes.length > 0 && !canQuorumReturn) steps.push(...powerOnAdvice(offlineNodes, cluster));
  if (cluster.main === undefined && !hasUsableMember) steps.push(...checkUnknownPeersAdvice(cluster));
  const mayAbandon = unreadNodes.length === 0 && !isExplained;
  return [...steps, ...afterOpenOperations(newClusterSteps ?? [], cluster, mayAbandon)];
}

/**
 * Whether the repairable voters can restore quorum, and are all down for a cause that another finding reports and
 * repairs, such as a stopped kubelet or a broken manifest.
 */
function isExplainedByOtherFindings({ canQuorumReturn, repairableVoters }: Outage, cluster: Cluster): boolean {
  if (!canQuorumReturn || repairableVoters.length === 0) return false;
  return reachableNodes(cluster)
    .filter(({ name }) => repairableVoters.some(({ node }) => node === name))
    .every((node) => findBrokenEtcdDependency(node, cluster) !== undefined);
}

/**
 * Puts advice for ending any open operation before `steps`, because an open operation blocks all others. Abandoning the
 * operation is a last resort, because resuming or rolling back leaves a cleaner state.
 */
function afterOpenOperations(steps: readonly Advice[], cluster: Cluster, mayAbandon: boolean): readonly Advice[] {
  const operations = openOperations(cluster);
  if (operations.length === 0) return steps;
  const abandonSteps = mayAbandon ? operations.map(({ id }) => ({ args: ['operation', 'abandon', id] })) : [];
  return [
    ...operations.flatMap(resumeOrRollbackAdvice),
    ...[...abandonSteps, ...steps].map((step) => withCondition('if that does not help', step)),
  ];
}

function seeOtherFinding(note: string): AdviceStep {
  return { intent: 'see-other-finding', note };
}

/** The open operations, deduplicated across nodes. */
function openOperations(cluster: Cluster) {
  const entries = reachableNodes(cluster).flatMap(({ details: { openOperation } }) =>
    openOperation === undefined ? [] : [[openOperation.id, openOperation] as const],
  );
  return [...new Map(entries).values()];
}

/**
 * Lists the voters' repairs. If several voters have expired certificates, their repairs are merged into one renewal,
 * because that operation covers all nodes.
 */
function combineRepairs(voters: readonly UnresponsiveVoter[]): Advice[] {
  const expiredVoters = voters.filter(({ stopped }) => stopped?.cause === 'certificates');
  const otherVoters = voters.filter((voter) => expiredVoters.length < 2 || !expiredVoters.includes(voter));
  return [
    ...(expiredVoters.length < 2 ? [] : [repairStep({ kind: 'renew', only: undefined })]),
    ...otherVoters.flatMap(({ repairs }) => repairs),
  ];
}

/** Whether we failed to find out if or how etcd runs on the voter's node. */
function hasUnknownEtcdState({ stopped: diagnosis }: UnresponsiveVoter): boolean {
  return diagnosis?.cause === 'unread' || diagnosis?.cause === 'no-manifest';
}

/**
 * Advises `recover` without naming a survivor, because the command also reads stopped members' disks to find the best
 * survivor, and would refuse a worse choice. If a backup is newer than the survivor's data, advises restoring the
 * backup first.
 */
function recoveryAdvice(cluster: Cluster, { dead: deadNodes, because: justification }: NewClusterOptions): Advice[] {
  const node = corruptSurvivor(cluster);
  const repair: JustifiedRepair =
    node === undefined
      ? { kind: 'recover', dead: deadNodes, because: justification }
      : { kind: 'salvage', node, dead: deadNodes, because: justification };
  const toStep = (choice: JustifiedRepair) => ({ ...powerOffReminder(deadNodes), ...repairStep(choice) });
  const backup = backupAheadOfSurvivor(cluster);
  if (backup === undefined) return [toStep(repair)];
  return [
    toStep({ kind: 'restore', snapshot: 'latest', store: backup.store, dead: deadNodes, because: justification }),
    {
      when: "if you want the member's older data instead",
      ...toStep(repair.kind === 'recover' ? { ...repair, ignoreSnapshots: true as const } : repair),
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

/**
 * Advises salvaging a damaged member whose data is newer than that of the members that can start. `recover` would
 * ignore the damaged member.
 */
function salvageNewerAdvice(cluster: Cluster, { because: justification }: NewClusterOptions): Advice[] {
  const startableCopies = (cluster.main?.copies ?? []).filter(({ node }) =>
    cluster.nodes.some(({ name, state }) => name === node && state?.raft !== undefined),
  );
  const newerCopy = findCopyAheadOf(startableCopies, cluster);
  if (newerCopy === undefined) return [];
  const condition = `if you want the newer data in the damaged files on ${newerCopy.node}`;
  return keepCopyAdvice(newerCopy, cluster, { when: condition, because: justification });
}

/** Reminds the user to check that nodes are really off before declaring them dead. */
function powerOffReminder(deadNodes: readonly string[]): AdviceStep {
  return deadNodes.length === 0
    ? {}
    : { note: `make sure that ${deadNodes.join(', ')} ${deadNodes.length === 1 ? 'is' : 'are'} off, then` };
}

/**
 * Advises a restore, and points to the newest snapshot that the agents know of. The user may have a newer snapshot
 * elsewhere.
 */
function restoreAdvice(
  cluster: Cluster,
  { dead: deadNodes, because: justification }: NewClusterOptions,
  hasReadableFiles: boolean,
): Advice[] {
  const [newestSnapshot] = reachableNodes(cluster)
    .flatMap(({ name, details }) => details.snapshots.map((snapshot) => ({ name, ...snapshot })))
    .sort((a, b) => (a.takenAt < b.takenAt ? 1 : -1));
  const nodeSnapshotHints =
    newestSnapshot === undefined
      ? []
      : [
          `if you have no newer backup, use the snapshot ${newestSnapshot.path} on ${newestSnapshot.name}, taken ${newestSnapshot.takenAt}`,
        ];
  if (hasReadableFiles) return nodeSnapshotHints;
  const setUpStep = deadNodes.length === 0 ? setUpFromBackupAdvice(cluster, justification) : undefined;
  if (setUpStep !== undefined) return [setUpStep];
  if (canSuggestBackupRestore(cluster)) {
    return [
      seeOtherFinding('restore a backup from the nodes, as shown above, unless you have a newer one'),
      ...nodeSnapshotHints,
    ];
  }
  return [
    ...nodeSnapshotHints,
    {
      note: 'restore your newest snapshot',
      ...powerOffReminder(deadNodes),
      ...repairStep({ kind: 'restore', snapshot: 'SNAPSHOT', dead: deadNodes, because: justification }),
    },
    // A machine that is off may still have the data.
    ...(newestSnapshot === undefined && deadNodes.length === 0 ? withoutSnapshotAdvice(cluster) : []),
  ];
}
