import { describeSizeDrop } from '../../data/snapshot/size-drop.ts';
import { isSameCluster } from '../../data/snapshot/manifest.ts';
import type { RetentionCandidate, RetentionRule, RetainedSnapshot } from './candidate.ts';
import type { RetentionRules } from './rules.ts';

export interface RetentionContext {
  readonly nowMs: number;
  /** Only this cluster's snapshots may be deleted. */
  readonly cluster: RetentionCandidate['cluster'];
  /** The snapshots that a restore, drill or copy is reading right now. */
  readonly inUse: ReadonlySet<string>;
}

export interface RetentionDecision<Snapshot extends RetentionCandidate> {
  readonly snapshot: Snapshot;
  /** Why the snapshot is kept or removed. */
  readonly because: readonly string[];
  /** Set if the snapshot is kept only because it isn't ours, so that no rule was applied to it. */
  readonly isForeign?: true;
  /** Whether the snapshot is one of those whose existence makes it safe to delete others. */
  readonly isSafeguard?: boolean;
}

export interface RetentionResult<Snapshot extends RetentionCandidate> {
  readonly keep: readonly RetentionDecision<Snapshot>[];
  readonly remove: readonly RetentionDecision<Snapshot>[];
}

/** Two backups for one scheduled time are duplicates only if they are at most this far apart. */
const duplicateWindowMs = 3_600_000;

/**
 * Decides which complete snapshots to keep, newest first. A snapshot is kept if any rule wants it; the newest verified
 * one is always kept.
 */
export function selectRetained<Snapshot extends RetentionCandidate>(
  snapshots: readonly Snapshot[],
  rules: RetentionRules,
  context: RetentionContext,
): RetentionResult<Snapshot> {
  const newestFirst = snapshots.toSorted(newerFirst);
  const ownSnapshots = newestFirst.filter(({ cluster }) => isSameCluster(cluster, context.cluster));
  const reasons = new Map<string, string[]>();
  const addReason = (name: string, reason: string) => reasons.set(name, [...(reasons.get(name) ?? []), reason]);

  const activeRules = configuredRules(rules);
  const applyRules = (candidates: readonly RetentionCandidate[]) => {
    // Cap "now" at the time of the newest backup. Otherwise a clock that runs ahead would expire everything at once.
    // The cap also protects the last backups if backups have stopped.
    const nowMs = Math.min(context.nowMs, candidates[0]?.increments?.endMs ?? candidates[0]?.timeMs ?? Infinity);
    return activeRules.flatMap((rule) => rule(candidates, nowMs));
  };
  for (const { name, because } of applyRules(ownSnapshots)) addReason(name, because);
  // If the store's time is later than a snapshot's own time, either the node's clock was behind or the file was copied.
  // To cover both cases, apply the rules again with the store's times.
  for (const { name, because } of applyRules(ownSnapshots.map(withStoreTime))) {
    if (!reasons.has(name)) addReason(name, `${because}, by the store's clock`);
  }
  for (const { name, cluster } of newestFirst) {
    if (!isSameCluster(cluster, context.cluster)) addReason(name, `from another cluster, ${cluster.name}`);
    else if (activeRules.length === 0) addReason(name, 'no rules are set');
    if (context.inUse.has(name)) addReason(name, 'it is being read');
  }
  const safeguards = findSafeguards(ownSnapshots);
  for (const [{ name }, reason] of safeguards) addReason(name, reason);
  for (const [name, reason] of findLastBeforeSizeDrop(ownSnapshots)) addReason(name, reason);

  const decisions = newestFirst.map((snapshot) => ({ snapshot, because: reasons.get(snapshot.name) }));
  return {
    keep: decisions.flatMap(({ snapshot, because }) =>
      because === undefined ? [] : [{ snapshot, because, isSafeguard: safeguards.has(snapshot) }],
    ),
    remove: decisions.flatMap(({ snapshot, because }) =>
      because === undefined ? [{ snapshot, because: ['no rule keeps it'] }] : [],
    ),
  };
}

/** The snapshots that stay whatever the rules are, each with the reason. */
function findSafeguards(newestFirst: readonly RetentionCandidate[]): ReadonlyMap<RetentionCandidate, string> {
  const verifiedSnapshots = newestFirst.filter(({ verified }) => verified);
  // If no snapshot is verified, keep the newest as the best guess.
  const [bestSnapshots, newestReason] =
    verifiedSnapshots.length > 0 ? [verifiedSnapshots, 'the newest verified one'] : [newestFirst, 'the newest one'];
  // Also keep the newest confirmed snapshot, because a partitioned member's snapshot may have a later timestamp but
  // older data.
  const [newest, newestConfirmed] = [bestSnapshots[0], bestSnapshots.find(({ confirmed }) => confirmed)];
  const safeguards = new Map<RetentionCandidate, string>();
  // Only the CAs that are still in use count, so that the key of a replaced CA expires with its backups.
  for (const identity of Object.keys(bestSnapshots.find(({ caKeys }) => caKeys !== undefined)?.caKeys ?? {})) {
    const newestWithKey = bestSnapshots.find(({ caKeys }) => caKeys?.[identity] === true);
    if (newestWithKey !== undefined) safeguards.set(newestWithKey, "the newest whose recovery bundle has a CA's key");
  }
  const newestComplete =
    newest?.isBundleComplete === false ? bestSnapshots.find(({ isBundleComplete }) => isBundleComplete) : undefined;
  if (newestComplete !== undefined) safeguards.set(newestComplete, 'the newest with a complete recovery bundle');
  // Without any agreed snapshot, as after an upgrade, the last one from before a dispute is the best there is.
  const newestAgreed =
    bestSnapshots.find(({ isAgreed }) => isAgreed) ?? bestSnapshots.find(({ isDisputed }) => isDisputed !== true);
  if (newestAgreed !== undefined) safeguards.set(newestAgreed, 'the least likely to have corrupt values');
  if (newestConfirmed !== undefined) safeguards.set(newestConfirmed, 'the newest known to have every write');
  if (newest !== undefined) safeguards.set(newest, newestReason);
  return safeguards;
}

function withStoreTime(snapshot: RetentionCandidate): RetentionCandidate {
  const { timeMs, storeTimeMs = timeMs, increments } = snapshot;
  const shiftedIncrements = increments && { ...increments, endMs: increments.endMs + storeTimeMs - timeMs };
  return { ...snapshot, timeMs: storeTimeMs, increments: shiftedIncrements };
}

/**
 * Finds snapshots that are followed only by much smaller ones, and so may be the only copy of the missing data. They
 * are kept until a newer snapshot is as large, or the owner accepts the loss.
 */
function findLastBeforeSizeDrop(
  newestFirst: readonly RetentionCandidate[],
): readonly (readonly [name: string, because: string])[] {
  return newestFirst.flatMap(({ name, contentStats, verified, isReleased, timeline = Infinity }, index) => {
    const nextSnapshot = newestFirst[index - 1];
    // Ignore revisions when comparing across a restore, because they then don't show whether data was lost.
    const describeDropTo = (newer: RetentionCandidate) =>
      describeSizeDrop(
        newer.contentStats,
        (newer.timeline ?? 0) > timeline ? { ...contentStats, revision: 0 } : contentStats,
      );
    const dropDescription = nextSnapshot && describeDropTo(nextSnapshot);
    if (dropDescription === undefined || isReleased === true) return [];
    const hasComparableSuccessor = newestFirst
      .slice(0, index)
      .some((newer) => (newer.verified || !verified) && describeDropTo(newer) === undefined);
    return hasComparableSuccessor ? [] : [[name, `the next one holds far less: ${dropDescription}`]];
  });
}

export function newerFirst(a: RetentionCandidate, b: RetentionCandidate): number {
  return (b.orderMs ?? b.timeMs) - (a.orderMs ?? a.timeMs) || (a.name < b.name ? -1 : 1);
}

/**
 * Finds redundant snapshots for the same scheduled time, taken by agents that couldn't see each other. One snapshot per
 * time is kept. We prefer verified, confirmed and complete snapshots, then the latest in the history, then the first by
 * name. Snapshots that are being read are never returned.
 */
export function findDuplicateScheduledBackups<Snapshot extends RetentionCandidate>(
  snapshots: readonly Snapshot[],
  context: Pick<RetentionContext, 'cluster' | 'inUse'>,
): readonly Snapshot[] {
  const snapshotsByTick = Map.groupBy(
    snapshots.filter(({ schedule, cluster }) => schedule !== undefined && isSameCluster(cluster, context.cluster)),
    ({ schedule }) => `${schedule?.name} ${schedule?.tick}`,
  );
  return [...snapshotsByTick.values()].flatMap((tickSnapshots) => {
    const [keptSnapshot, ...duplicates] = tickSnapshots.toSorted(
      (a, b) =>
        Number(b.verified) - Number(a.verified) ||
        Number(b.confirmed) - Number(a.confirmed) ||
        Number(isFarSmaller(a, b)) - Number(isFarSmaller(b, a)) ||
        countCaKeys(b) - countCaKeys(a) ||
        Number(b.isAgreed === true) - Number(a.isAgreed === true) ||
        (b.orderMs ?? 0) - (a.orderMs ?? 0) ||
        (a.name < b.name ? -1 : 1),
    );
    const otherTicks = () => snapshots.filter((snapshot) => !tickSnapshots.includes(snapshot));
    return duplicates.filter(
      (duplicate) =>
        !context.inUse.has(duplicate.name) && !isFromOtherTime(duplicate, keptSnapshot ?? duplicate, otherTicks()),
    );
  });
}

function countCaKeys({ caKeys = {} }: RetentionCandidate): number {
  return Object.values(caKeys).filter(Boolean).length;
}

/**
 * After a clock jump, the same scheduled time can occur twice. The two backups then hold different data, so they aren't
 * duplicates.
 */
function isFromOtherTime(
  duplicate: RetentionCandidate,
  kept: RetentionCandidate,
  otherTicks: readonly RetentionCandidate[],
): boolean {
  if (duplicate.orderMs === undefined) return false;
  const storedMs = ({ timeMs, storeTimeMs = timeMs }: RetentionCandidate) => storeTimeMs;
  const ordersMs = [duplicate.orderMs, kept.orderMs ?? duplicate.orderMs];
  const [fromMs, toMs] = [Math.min(...ordersMs), Math.max(...ordersMs)];
  return (
    Math.abs(storedMs(duplicate) - storedMs(kept)) > duplicateWindowMs ||
    toMs - fromMs > duplicateWindowMs ||
    otherTicks.some(({ orderMs = 0 }) => orderMs > fromMs && orderMs < toMs)
  );
}

function isFarSmaller(a: RetentionCandidate, b: RetentionCandidate): boolean {
  return describeSizeDrop(a.contentStats, b.contentStats) !== undefined;
}

const dayMs = 86_400_000;

/**
 * What each rule keeps. A full snapshot and its increments count as one unit for number, size and age. Periods are in
 * UTC.
 */
const ruleFactories: { readonly [Name in keyof RetentionRules]-?: (limit: number) => RetentionRule } = {
  last: (count) => (newestFirst) =>
    newestFirst.slice(0, count).map(({ name }, index) => ({ name, because: `last ${index + 1} of ${count}` })),
  hourly: (count) => createPeriodRule('hourly', count, (timeMs) => new Date(timeMs).toISOString().slice(0, 13)),
  daily: (count) => createPeriodRule('daily', count, (timeMs) => new Date(timeMs).toISOString().slice(0, 10)),
  weekly: (count) =>
    createPeriodRule('weekly', count, (timeMs) => {
      const daysSinceMonday = (new Date(timeMs).getUTCDay() + 6) % 7;
      return `week of ${new Date(timeMs - daysSinceMonday * dayMs).toISOString().slice(0, 10)}`;
    }),
  monthly: (count) => createPeriodRule('monthly', count, (timeMs) => new Date(timeMs).toISOString().slice(0, 7)),
  // A snapshot dated in the future counts as recent: a wrong clock is no reason to delete it.
  withinSeconds: (seconds) => (newestFirst, nowMs) =>
    newestFirst
      .filter(({ timeMs, increments }) => nowMs - (increments?.endMs ?? timeMs) <= seconds * 1000)
      .map(({ name }) => ({ name, because: `not older than ${durationText(seconds)}` })),
  // Stop at the first snapshot that doesn't fit, even if an older one would.
  totalBytes: (totalBytes) => (newestFirst) => {
    let sumBytes = 0;
    const runningTotals = newestFirst.map(({ name, storedBytes, increments }) => ({
      name,
      sumBytes: (sumBytes += storedBytes + (increments?.storedBytes ?? 0)),
    }));
    return runningTotals
      .filter((sum) => sum.sumBytes <= totalBytes)
      .map((sum) => ({ name: sum.name, because: `within ${totalBytes} bytes (${sum.sumBytes})` }));
  },
};

function configuredRules(rules: RetentionRules): readonly RetentionRule[] {
  return Object.entries(ruleFactories).flatMap(([name, ruleFor]) => {
    const limit = rules[name as keyof RetentionRules];
    return limit === undefined ? [] : [ruleFor(limit)];
  });
}

/**
 * Keeps the newest snapshot in each of the last `count` periods that have one, so a period without backups doesn't use
 * up a slot.
 */
function createPeriodRule(label: string, count: number, periodOf: (timeMs: number) => string): RetentionRule {
  return (newestFirst) => {
    const retainedByPeriod = new Map<string, RetainedSnapshot>();
    for (const { name, timeMs } of newestFirst) {
      const period = periodOf(timeMs);
      if (retainedByPeriod.has(period)) continue;
      if (retainedByPeriod.size === count) break;
      retainedByPeriod.set(period, { name, because: `${label} ${retainedByPeriod.size + 1} of ${count} (${period})` });
    }
    return [...retainedByPeriod.values()];
  };
}

function durationText(seconds: number): string {
  const hours = seconds / 3600;
  if (hours >= 48 && hours % 24 === 0) return `${hours / 24} days`;
  return Number.isInteger(hours) ? `${hours} h` : `${seconds} s`;
}
