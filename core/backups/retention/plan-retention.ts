/**
 * The only code that decides which snapshots a store keeps. Used by the agents after each backup, and by `snapshot
 * prune`.
 */
import { setImmediate } from 'node:timers/promises';
import { answeredBackups } from '../../data/snapshot/answers.ts';
import { isQuorumConfirmed } from '../../data/snapshot/confirmed.ts';
import { BackupChains } from '../../data/snapshot/increment/chain.ts';
import {
  isInHistory,
  sortByHistory,
  withAncestorsOf,
  type DatedBackup,
  type ListedBackup,
} from '../../data/snapshot/lineage.ts';
import { endedBeforeRebuild, findHeads, isAncestor, withoutSetAside } from '../../data/snapshot/stored-histories.ts';
import type { NamedBackup } from '../../data/snapshot/manifest.ts';
import { isInFuture } from '../../data/snapshot/taken-at.ts';
import type { RetentionCandidate } from './candidate.ts';
import { findBackupsInGrace, findBackupsOfReplacedKeys } from './grace.ts';
import {
  selectRetained,
  findDuplicateScheduledBackups,
  newerFirst as byHistory,
  type RetentionDecision,
  type RetentionResult,
  type RetentionContext,
} from './keep.ts';
import { whyForeignSnapshot, type Exclusion, type SnapshotOwner } from './ownership.ts';
import { describeSizeExcess, hasRules, type RetentionRules } from './rules.ts';

/** A complete snapshot, as a catalog lists it. */
export interface CatalogSnapshot extends ListedBackup {
  /** The size in the store. */
  readonly sizeBytes: number;
}

export interface CatalogCandidate<Entry extends CatalogSnapshot> extends RetentionCandidate {
  readonly entry: Entry;
}

export interface RetentionPlan<Entry extends CatalogSnapshot> extends RetentionResult<CatalogCandidate<Entry>> {
  /** Set if the snapshots that stay take more than the rules' size limit. */
  readonly warning: string | undefined;
  /** The last backup of each unexplained copy of this installation. Nothing is removed while there is one. */
  readonly unexplained: readonly Entry[];
  /** The last backups that a rebuild has left behind, if they keep backups from before the rebuild. */
  readonly leftBehind: readonly Entry[];
}

export interface RetentionOptions {
  readonly rules: RetentionRules;
  readonly owner: SnapshotOwner;
  /**
   * If set, considers only this schedule's snapshots, and keeps at most one per scheduled time. Otherwise considers all
   * of the cluster's snapshots.
   */
  readonly schedule?: string | undefined;
  /** Whether a snapshot is being read. */
  readonly inUse: (name: string) => boolean;
  readonly nowMs: number;
  readonly signal: AbortSignal;
}

/**
 * Decides what to keep and remove, newest first. Snapshots from other installations and other histories are never
 * counted or deleted, whatever their manifests claim, unless the owner has adopted them.
 */
export async function planRetention<Entry extends CatalogSnapshot>(
  entries: readonly Entry[],
  options: RetentionOptions,
): Promise<RetentionPlan<Entry>> {
  const { owner, schedule, signal } = options;
  const scheduleEntries = entries.filter(
    ({ manifest }) => schedule === undefined || manifest.schedule?.name === schedule,
  );
  const foreignReasons = await findForeignBackups(scheduleEntries, owner, signal);
  const ownBackups = sortByHistory(scheduleEntries.filter((entry) => !foreignReasons.has(entry)));
  const whyInGrace = findBackupsInGrace(ownBackups, owner.history);
  const isAdopted = answeredBackups(owner.history, 'adopted');
  const copies = [...foreignReasons].flatMap(([entry, { kind }]) =>
    kind === 'clone' && !isAdopted(entry) ? entry : [],
  );
  const { whyNeeded, ...claims } = findClaimsOfCopies(copies, ownBackups, owner);
  const whyStays = (backup: Entry) => whyNeeded(backup) ?? whyInGrace(backup);
  const plan = { ...planExcludingForeign(foreignReasons, scheduleEntries, whyStays, options), ...claims };
  const adoptedEntries = new Set([...foreignReasons.keys()].filter(isAdopted));
  if (adoptedEntries.size === 0) return plan;
  // Decide on adopted backups in a second pass. Their signatures haven't been checked, so they must not cause any other
  // backup to be deleted.
  const unadoptedReasons = new Map([...foreignReasons].filter(([entry]) => !adoptedEntries.has(entry)));
  // If their history has gone on since the adoption, it belonged to a running cluster, whoever signs it.
  const otherHeads = findHeads(
    [...unadoptedReasons].flatMap(([entry, { kind }]) => (kind === 'untrusted' ? entry : [])),
  );
  const whyAdoptedStays = (backup: Entry) => {
    const later = otherHeads.find((head) => isAncestor(backup, head));
    return whyStays(backup) ?? (later && `its cluster has gone on, and wrote ${later.name}`);
  };
  const planWithAdopted = planExcludingForeign(unadoptedReasons, scheduleEntries, whyAdoptedStays, options);
  const mergeDecisions = (list: 'keep' | 'remove') =>
    [
      ...plan[list].filter(({ snapshot }) => !adoptedEntries.has(snapshot.entry)),
      ...planWithAdopted[list].filter(({ snapshot }) => adoptedEntries.has(snapshot.entry)),
    ].sort(newerFirst);
  return { ...plan, warning: planWithAdopted.warning, keep: mergeDecisions('keep'), remove: mergeDecisions('remove') };
}

/**
 * What must stay for the sake of the backups that have our signature, although we didn't write them.
 * - An unexplained one stops all deletions.
 * - Those that a rebuild has left behind may be from a cluster that is still running, if the rebuild was a rehearsal. So
 * everything from before the rebuild stays until the owner has answered.
 * - An increment that the owner keeps would be useless without the backups that it builds on.
 */
function findClaimsOfCopies<Entry extends CatalogSnapshot>(
  copies: readonly Entry[],
  ownBackups: readonly DatedBackup<Entry>[],
  { cluster, history }: SnapshotOwner,
): Pick<RetentionPlan<Entry>, 'unexplained' | 'leftBehind'> & {
  readonly whyNeeded: (backup: Entry) => string | undefined;
} {
  const rebuiltAt = history.rebuilt?.at;
  const verifiedCopies = copies.filter(({ manifest }) => manifest.verified !== undefined);
  const { unexplained = [], leftBehind = [] } = Object.groupBy(
    findHeads(withoutSetAside(verifiedCopies, history)),
    (head) => (endedBeforeRebuild(head, cluster, rebuiltAt) ? 'leftBehind' : 'unexplained'),
  );
  const chains = new BackupChains([...ownBackups.map(({ entry }) => entry), ...copies]);
  const dependents = new Map<Entry, Entry>();
  for (const copy of copies) {
    const links = chains.chainOf(copy);
    if (typeof links !== 'string') for (const link of links) dependents.set(link, copy);
  }
  const isFromBefore = ({ manifest: { lineage, time } }: Entry) =>
    lineage === undefined ? Date.parse(time) < Date.parse(rebuiltAt ?? '') : lineage.rebuiltAt !== rebuiltAt;
  const whyNeeded = (backup: Entry) => {
    if (unexplained[0] !== undefined) return `nothing is deleted while ${unexplained[0].name} is unexplained`;
    if (leftBehind[0] !== undefined && isFromBefore(backup)) {
      return `it is from before a rebuild, and nobody has said what becomes of ${leftBehind[0].name}`;
    }
    const dependent = dependents.get(backup);
    return dependent && `${dependent.name} needs it`;
  };
  return { unexplained, leftBehind: ownBackups.some(({ entry }) => isFromBefore(entry)) ? leftBehind : [], whyNeeded };
}

/**
 * Like `planRetention`, but first checks the snapshots that the deletions rely on. A damaged one is left out of the
 * plan, so that an older one takes its place.
 */
export async function planCheckedRetention<Entry extends CatalogSnapshot>(
  entries: readonly Entry[],
  options: RetentionOptions,
  isDamaged: (entry: Entry) => Promise<boolean>,
): Promise<RetentionPlan<Entry> & { readonly damaged: readonly Entry[] }> {
  const checked = new Set<Entry>();
  const damaged: Entry[] = [];
  let plan = await planRetention(entries, options);
  while (plan.remove.length > 0) {
    const entry = plan.keep.find((kept) => kept.isSafeguard && !checked.has(kept.snapshot.entry))?.snapshot.entry;
    if (entry === undefined) break;
    checked.add(entry);
    if (!(await isDamaged(entry))) continue;
    damaged.push(entry);
    plan = await planRetention(
      entries.filter((other) => !damaged.includes(other)),
      options,
    );
  }
  return { ...plan, damaged };
}

/** @param whyProtected says why a backup stays although no rule keeps it. */
function planExcludingForeign<Entry extends CatalogSnapshot>(
  foreignReasons: ReadonlyMap<Entry, Exclusion>,
  entries: readonly Entry[],
  whyProtected: (backup: Entry) => string | undefined,
  { rules, owner, schedule, inUse: isInUse, nowMs }: RetentionOptions,
): Omit<RetentionPlan<Entry>, 'unexplained' | 'leftBehind'> {
  const { cluster } = owner;
  const datedBackups = sortByHistory(entries.filter((entry) => !foreignReasons.has(entry)));
  const isReleased = answeredBackups(owner.history, 'released');
  const candidates: CatalogCandidate<Entry>[] = datedBackups.map((backup) => ({
    ...toCandidate(backup),
    isReleased: isReleased(backup.entry),
  }));
  const foreignDecisions = [...foreignReasons].flatMap(([entry, { why }]) =>
    sortByHistory([entry]).map((backup) => ({
      snapshot: toCandidate(backup),
      because: [`${why}: neither counted nor deleted`],
      isForeign: true as const,
    })),
  );
  const namesInUse = new Set(candidates.map(({ name }) => name).filter(isInUse));
  const [increments, fullSnapshots] = [true, false].map((isIncrement) =>
    candidates.filter(({ entry }) => (entry.manifest.increment !== undefined) === isIncrement),
  ) as [CatalogCandidate<Entry>[], CatalogCandidate<Entry>[]];
  const duplicates = new Set(
    schedule === undefined ? [] : findDuplicateScheduledBackups(fullSnapshots, { cluster, inUse: namesInUse }),
  );
  const distinctSnapshots = fullSnapshots.filter((snapshot) => !duplicates.has(snapshot));
  const chains = groupIncrementsByBase(distinctSnapshots, increments, nowMs);
  // Reading an increment also requires its full snapshot.
  for (const [base, chain] of chains) if (chain.some(({ name }) => namesInUse.has(name))) namesInUse.add(base);
  const sizedSnapshots = distinctSnapshots.map((snapshot) => withIncrements(snapshot, chains.get(snapshot.name) ?? []));
  const decisions = decideFullSnapshots(sizedSnapshots, rules, { nowMs, cluster, inUse: namesInUse });
  // No increment depends on an extra backup (see `isExtra`), so deleting such a backup removes nothing else.
  const orphanedIncrements = new Set(
    decisions.remove.flatMap(({ snapshot }) => (isExtra(snapshot) ? [] : (chains.get(snapshot.name) ?? []))),
  );
  const incrementDecisions = decideIncrements(increments, decisions.keep, {
    rules,
    inUse: namesInUse,
    nowMs,
    orphans: orphanedIncrements,
  });
  const duplicateDecisions = [...duplicates].map((snapshot) => ({
    snapshot,
    because: ['another backup has the same scheduled time'],
  }));
  const removals = [...decisions.remove, ...incrementDecisions.remove, ...duplicateDecisions];
  const expiredEntries = new Set<ListedBackup>(removals.map(({ snapshot }) => snapshot.entry));
  const replacedKeyReasons = findBackupsOfReplacedKeys(datedBackups, owner.history, (backup) =>
    expiredEntries.has(backup),
  );
  const whyStays = (backup: Entry) => whyProtected(backup) ?? replacedKeyReasons.get(backup);
  const protectedDecisions = removals.flatMap(({ snapshot }) => {
    const why = whyStays(snapshot.entry);
    return why === undefined ? [] : [{ snapshot, because: [why] }];
  });
  const keepDecisions = [...decisions.keep, ...incrementDecisions.keep, ...protectedDecisions];
  const keptBytes = keepDecisions.reduce((sum, { snapshot }) => sum + snapshot.storedBytes, 0);
  return {
    warning: describeSizeExcess(keptBytes, rules),
    keep: [...keepDecisions, ...foreignDecisions].sort(newerFirst),
    remove: removals.filter(({ snapshot }) => whyStays(snapshot.entry) === undefined).sort(newerFirst),
  };
}

/** The backups that aren't this cluster's own, each with the reason. */
async function findForeignBackups<Entry extends CatalogSnapshot>(
  entries: readonly Entry[],
  owner: SnapshotOwner,
  signal: AbortSignal,
): Promise<ReadonlyMap<Entry, Exclusion>> {
  const foreignReasons = new Map<Entry, Exclusion>();
  for (const entry of entries) {
    const why = whyForeignSnapshot(entry, owner);
    if (why !== undefined) foreignReasons.set(entry, why);
    // Checking thousands of signatures takes seconds, so yield: the agent serves etcd streams on the same thread.
    await setImmediate(undefined, { signal });
  }
  const trustedEntries = entries.filter((entry) => [undefined, 'clone'].includes(foreignReasons.get(entry)?.kind));
  const history = withAncestorsOf(trustedEntries, owner.history);
  for (const entry of trustedEntries) if (isInHistory(entry.manifest, history)) foreignReasons.delete(entry);
  return foreignReasons;
}

/** Groups the increments that are recent enough to keep by the name of the full snapshot that they build on. */
function groupIncrementsByBase<Entry extends CatalogSnapshot>(
  fullSnapshots: readonly CatalogCandidate<Entry>[],
  increments: readonly CatalogCandidate<Entry>[],
  nowMs: number,
): ReadonlyMap<string, readonly CatalogCandidate<Entry>[]> {
  const keepReasons = selectIncrementalsToKeep(increments.map(toChainLink), fullSnapshots.map(toChainLink), nowMs);
  const chains = new BackupChains([...fullSnapshots, ...increments].map(toChainLink));
  const incrementsByBase = Map.groupBy(
    increments.filter(({ name }) => keepReasons.has(name)),
    (increment) => {
      const links = chains.chainOf(toChainLink(increment));
      return typeof links === 'string' ? '' : (links[0]?.name ?? '');
    },
  );
  incrementsByBase.delete('');
  return incrementsByBase;
}

function withIncrements<Candidate extends RetentionCandidate>(
  fullSnapshot: Candidate,
  increments: readonly RetentionCandidate[],
): Candidate {
  const storedBytes = increments.reduce((sum, candidate) => sum + candidate.storedBytes, 0);
  const endMs = Math.max(fullSnapshot.timeMs, ...increments.map(({ timeMs }) => timeMs));
  return { ...fullSnapshot, increments: { storedBytes, endMs } };
}

/**
 * Applies the rules to full snapshots. The `backup` role can take any number of backups, but must not cause others to
 * be deleted. So its "extra" backups don't count towards the rules, and each is judged as if it were the only extra
 * one.
 */
function decideFullSnapshots<Entry extends CatalogSnapshot>(
  fullSnapshots: readonly CatalogCandidate<Entry>[],
  rules: RetentionRules,
  context: RetentionContext,
): RetentionResult<CatalogCandidate<Entry>> {
  const regularSnapshots = fullSnapshots.filter((snapshot) => !isExtra(snapshot));
  const decisions = selectRetained(regularSnapshots, rules, context);
  const [keepDecisions, removeDecisions] = [[...decisions.keep], [...decisions.remove]];
  for (const extraSnapshot of fullSnapshots.filter(isExtra)) {
    const extraResult = selectRetained([...regularSnapshots, extraSnapshot], rules, context);
    keepDecisions.push(...extraResult.keep.filter(({ snapshot }) => snapshot === extraSnapshot));
    removeDecisions.push(...extraResult.remove.filter(({ snapshot }) => snapshot === extraSnapshot));
  }
  return { keep: keepDecisions.sort(newerFirst), remove: removeDecisions };
}

function decideIncrements<Entry extends CatalogSnapshot>(
  increments: readonly CatalogCandidate<Entry>[],
  keptFullSnapshots: readonly RetentionDecision<CatalogCandidate<Entry>>[],
  context: Pick<RetentionOptions, 'rules' | 'nowMs'> & {
    readonly inUse: ReadonlySet<string>;
    /** The increments whose full snapshot is being deleted. */
    readonly orphans: ReadonlySet<CatalogCandidate<Entry>>;
  },
): RetentionResult<CatalogCandidate<Entry>> {
  const { rules, nowMs, inUse, orphans } = context;
  const keepReasons = selectIncrementalsToKeep(
    increments.filter((increment) => !orphans.has(increment)).map(toChainLink),
    keptFullSnapshots.map(({ snapshot }) => toChainLink(snapshot)),
    nowMs,
  );
  const decisions = increments.map((snapshot) => {
    const { name } = snapshot;
    const why = hasRules(rules) ? keepReasons.get(name) : 'no rules are set';
    return { snapshot, why: inUse.has(name) ? 'it is being read' : why };
  });
  const removalReason = (snapshot: CatalogCandidate<Entry>) =>
    orphans.has(snapshot) ? 'no rule keeps its full snapshot' : 'it is more than two days old, or cannot be restored';
  return {
    keep: decisions.flatMap(({ snapshot, why }) => (why === undefined ? [] : [{ snapshot, because: [why] }])),
    remove: decisions.flatMap(({ snapshot, why }) =>
      why === undefined ? [{ snapshot, because: [removalReason(snapshot)] }] : [],
    ),
  };
}

function isExtra({ entry }: CatalogCandidate<CatalogSnapshot>): boolean {
  return entry.manifest.schedule?.extra === true;
}

/**
 * Converts a candidate to a chain link. An increment's two-day retention starts at its own time or at the store's time,
 * whichever is later.
 */
function toChainLink({ name, timeMs, storeTimeMs = timeMs, entry: { manifest } }: CatalogCandidate<CatalogSnapshot>) {
  return { name, timeMs: manifest.increment === undefined ? timeMs : storeTimeMs, manifest };
}

function toCandidate<Entry extends CatalogSnapshot>({
  entry,
  timeMs,
  orderMs,
}: DatedBackup<Entry>): CatalogCandidate<Entry> {
  const { name, sizeBytes, manifest } = entry;
  const { bundle } = manifest;
  const storedMs = new Date(entry.modifiedAt).getTime();
  const isStoredLater = isInFuture(storedMs, Date.parse(manifest.verified?.at ?? manifest.time));
  return {
    name,
    entry,
    timeMs,
    orderMs: manifest.lineage && orderMs,
    storeTimeMs: manifest.lineage && isStoredLater ? storedMs : undefined,
    storedBytes: sizeBytes,
    cluster: manifest.cluster,
    verified: manifest.verified !== undefined,
    confirmed: isQuorumConfirmed(manifest),
    isAgreed: manifest.compared?.result === 'agrees',
    isDisputed: manifest.compared?.result === 'disputed',
    contentStats: manifest,
    isBundleComplete:
      bundle && (bundle.whyNoKeys ?? bundle.whyIncomplete ?? bundle.scope?.missingEtcdMachines) === undefined,
    caKeys: bundle?.caKeys,
    timeline: manifest.lineage?.timeline,
    schedule: manifest.schedule,
  };
}

function newerFirst(a: RetentionDecision<RetentionCandidate>, b: RetentionDecision<RetentionCandidate>): number {
  return byHistory(a.snapshot, b.snapshot);
}

const incrementRetentionMs = 2 * 24 * 3_600_000;

interface ChainLink extends NamedBackup {
  readonly timeMs: number;
}

/**
 * Selects the increments to keep, and returns the reason for each by name. Keeps the last two days of increments whose
 * full snapshot is kept, plus the earlier increments that they depend on. Increments therefore never pin a full
 * snapshot that the rules would delete, and no chain loses its start.
 * @param fullSnapshots the full snapshots that are kept, newest first.
 */
export function selectIncrementalsToKeep(
  increments: readonly ChainLink[],
  fullSnapshots: readonly ChainLink[],
  nowMs: number,
): ReadonlyMap<string, string> {
  const reasons = new Map<string, string>();
  const chains = new BackupChains([...fullSnapshots, ...increments]);
  const newestMs = Math.min(
    nowMs,
    [...fullSnapshots, ...increments].reduce((latestMs, { timeMs }) => Math.max(latestMs, timeMs), -Infinity),
  );
  for (const increment of increments) {
    if (newestMs - increment.timeMs > incrementRetentionMs) continue;
    const links = chains.chainOf(increment);
    // The chain is incomplete. Keep the increment if it is newer than every full snapshot, because the snapshot that
    // completes its chain may still be in progress.
    if (typeof links === 'string') {
      if (increment.timeMs > (fullSnapshots[0]?.timeMs ?? 0)) {
        reasons.set(increment.name, 'it is waiting for a full snapshot');
      }
      continue;
    }
    for (const { name } of links) if (!reasons.has(name)) reasons.set(name, `${increment.name} needs it`);
    reasons.set(increment.name, 'less than two days old');
  }
  return reasons;
}
