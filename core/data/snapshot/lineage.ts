/**
 * Determines which backups belong to one cluster's history, and in what order. Pure. We can't rely on keys, names or
 * IDs, which a clone shares with its original, or on clocks, which can be wrong. DESIGN.md explains the scheme.
 */
import * as v from 'valibot';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { isoTimeString, nonNegativeInt } from '../../base/protocol/values.ts';
import { answer, answerId, mergeAnswers } from './answers.ts';
import { lastNumbers, type BackupLineage, type SnapshotManifest, type NamedBackup } from './manifest.ts';
import { clockSkewToleranceMs, maxSnapshotTimestampMs, nameTimeMarginMs, snapshotTimestampMs } from './taken-at.ts';

type LastNumbers = BackupLineage['ancestors'];

const maxWritersInManifest = 32;
const maxWriters = 1_000;
const maxHeads = 200;
const maxKeys = 200;

/** The latest full backup, or the latest increment, that a schedule has written to a store. */
const backupHeadSchema = v.object({
  /** The store's URL. */
  store: v.string(),
  /** If the store is a directory on a node, the name of that node. */
  node: v.optional(v.string()),
  schedule: v.optional(v.string()),
  isIncrement: v.boolean(),
  name: v.string(),
  number: nonNegativeInt,
  tick: v.optional(isoTimeString),
});
export type BackupHead = v.InferOutput<typeof backupHeadSchema>;
export type BackupSeries = Pick<BackupHead, 'store' | 'node' | 'schedule' | 'isIncrement'>;

/** When the first backup was encrypted to a set of recipients, given by its hash, and when a key last opened one. */
const keyRecord = v.object({ recipients: v.string(), since: isoTimeString, openedAt: v.optional(isoTimeString) });
type KeyRecord = v.InferOutput<typeof keyRecord>;

/** What a cluster's agents know about the backups that the cluster wrote or inherited. */
export const backupHistory = v.object({
  timeline: v.object({
    number: nonNegativeInt,
    /** The operation that started the timeline. */
    operation: v.optional(v.string()),
    /** When the operation was planned. */
    at: v.optional(v.string()),
    /** The revision of the snapshot that the operation restored. */
    revision: v.optional(nonNegativeInt),
  }),
  writers: lastNumbers,
  heads: v.array(backupHeadSchema),
  /**
   * For each node, when its agent began to number backups. The node's unnumbered backups from before that time count as
   * part of the history.
   */
  adopted: v.record(v.string(), isoTimeString),
  /** Backups numbered below this value were taken before a node's clock was last set back. */
  setBackBefore: v.optional(nonNegativeInt),
  /** The last rebuild. The backups up to `number` were inherited from a cluster that may still be running. */
  rebuilt: v.optional(v.object({ at: isoTimeString, number: nonNegativeInt })),
  /**
   * When an agent last saw a restore, recovery, rebuild or adoption take effect, and the last backup number at that
   * time. Retention leaves the backups up to `number` alone for a week.
   */
  decided: v.optional(v.object({ at: isoTimeString, number: nonNegativeInt })),
  /**
   * When the history's first backup was taken. Every manifest repeats this time, because retention eventually deletes
   * that backup.
   */
  beganAt: v.optional(isoTimeString),
  /**
   * When an agent last found a backup with newer data than the cluster has. Resolving `latest` then reads the whole
   * store.
   */
  foundLaterAt: v.optional(isoTimeString),
  answers: v.optional(v.array(answer)),
  /**
   * The backups with our signature that the owner has set aside. An answer's ID names only the last of them, which may
   * belong to another schedule, or get deleted.
   */
  setAside: v.optional(lastNumbers),
  keys: v.optional(v.array(keyRecord)),
});
export type BackupHistory = v.InferOutput<typeof backupHistory>;

export const emptyHistory: BackupHistory = { timeline: { number: 1 }, writers: {}, heads: [], adopted: {} };

/** The file in which an agent keeps the history, relative to its state directory. */
export const historyFile = 'backup/history.json';

/** The union of two agents' knowledge. Commutative, associative and idempotent. */
export function mergeHistories(left: BackupHistory, right: BackupHistory): BackupHistory {
  const headGroups = Map.groupBy([...left.heads, ...right.heads], seriesKey).values();
  const latestRebuild = highestNumbered([left.rebuilt, right.rebuilt].filter((rebuild) => rebuild !== undefined));
  const setBackBefore = Math.max(left.setBackBefore ?? 0, right.setBackBefore ?? 0);
  const adoptionEntries = [...Object.entries(left.adopted), ...Object.entries(right.adopted)];
  const answers = mergeAnswers([...(left.answers ?? []), ...(right.answers ?? [])]);
  const setAside = latestWriters([left.setAside ?? {}, right.setAside ?? {}], maxWriters);
  const keys = mergeKeys([...(left.keys ?? []), ...(right.keys ?? [])]);
  const sortedTimes = (field: 'beganAt' | 'foundLaterAt') =>
    [left, right].flatMap((history) => history[field] ?? []).sort();
  return {
    timeline: highestNumbered([left.timeline, right.timeline]) ?? left.timeline,
    writers: latestWriters([left.writers, right.writers], maxWriters),
    heads: [...headGroups]
      .flatMap((seriesHeads) => highestNumbered(seriesHeads) ?? [])
      .sort(highestFirst)
      .slice(0, maxHeads),
    // Sort so that if a node appears twice, its later time comes last and wins.
    adopted: Object.fromEntries(adoptionEntries.sort((a, b) => (a.join(' ') < b.join(' ') ? -1 : 1))),
    ...(setBackBefore === 0 ? {} : { setBackBefore }),
    ...omitUndefined({
      rebuilt: latestRebuild,
      decided: mergeDecisions(left.decided, right.decided),
      beganAt: sortedTimes('beganAt')[0],
      foundLaterAt: sortedTimes('foundLaterAt').at(-1),
    }),
    ...(answers.length === 0 ? {} : { answers }),
    ...(Object.keys(setAside).length === 0 ? {} : { setAside }),
    ...(keys.length === 0 ? {} : { keys }),
  };
}

/** Keeps each key's earliest start and latest use. */
function mergeKeys(keys: readonly KeyRecord[]): KeyRecord[] {
  const sortKey = ({ recipients, since, openedAt = since }: KeyRecord) => `${openedAt} ${recipients}`;
  return [...Map.groupBy(keys, ({ recipients }) => recipients)]
    .map(([recipients, records]) => {
      const [since = ''] = records.map((record) => record.since).sort();
      const openedAt = records
        .flatMap((record) => record.openedAt ?? [])
        .sort()
        .at(-1);
      return { recipients, since, ...omitUndefined({ openedAt }) };
    })
    .sort((a, b) => (sortKey(a) < sortKey(b) ? 1 : -1))
    .slice(0, maxKeys);
}

function mergeDecisions(left: BackupHistory['decided'], right: BackupHistory['decided']): BackupHistory['decided'] {
  if (left === undefined || right === undefined) return left ?? right;
  return { at: left.at > right.at ? left.at : right.at, number: Math.max(left.number, right.number) };
}

/** The history entry for a restore, recovery, rebuild or adoption that takes effect now. */
export function decisionNow(history: Pick<BackupHistory, 'writers'>, nowMs: number): BackupHistory {
  return { ...emptyHistory, decided: { at: new Date(nowMs).toISOString(), number: nextBackupNumber(history) - 1 } };
}

/**
 * When the last restore, recovery, rebuild or adoption took effect. Earlier releases record only when an operation was
 * planned, which can be days before it is done.
 */
export function lastDecisionMs({ decided, timeline, rebuilt }: BackupHistory): number | undefined {
  const timesMs = [decided, timeline, rebuilt].map((record) => Date.parse(record?.at ?? '')).filter(Number.isFinite);
  return timesMs.length === 0 ? undefined : Math.max(...timesMs);
}

/** Whether a restore, recovery, rebuild or adoption has taken effect between a scheduled time and now. */
export function isBeforeDecision(tickMs: number, { decided, timeline }: BackupHistory, nowMs: number): boolean {
  // Test each time by itself, so that a node whose clock is ahead doesn't hide the operation's time.
  return [decided, timeline]
    .map((record) => Date.parse(record?.at ?? ''))
    .some((decidedMs) => tickMs < decidedMs && decidedMs <= nowMs);
}

/** Merges the histories in several agents' replies. Undefined if no reply has a history. */
export function historyOf(
  replies: readonly { readonly history?: BackupHistory | undefined }[],
): BackupHistory | undefined {
  const histories = replies.flatMap(({ history }) => history ?? []);
  return histories.length === 0 ? undefined : histories.reduce(mergeHistories);
}

/** The history that a cluster begins with if it is rebuilt from this backup. */
export function historyAfterRebuild(lineage: BackupLineage | undefined, rebuiltAt: Date): BackupHistory {
  const { timeline = 1, ancestors = {}, number = 0, beganAt, accepted } = lineage ?? {};
  const answers = accepted?.filter((id) => v.is(answerId, id)).map((id) => ({ id, number }));
  return {
    ...emptyHistory,
    timeline: { number: timeline },
    writers: ancestors,
    rebuilt: { at: rebuiltAt.toISOString(), number },
    ...omitUndefined({ beganAt, answers }),
  };
}

/**
 * Extends the history with the writers that its backups descend from. A rebuilt cluster knows only the recent writers,
 * so it relies on newer backups to vouch for older ones.
 * @param trustedBackups may include a clone's backups, which add nothing.
 */
export function withAncestorsOf(trustedBackups: readonly NamedBackup[], history: BackupHistory): BackupHistory {
  const writers = { ...history.writers };
  const lineages = trustedBackups.flatMap(({ manifest }) => manifest.lineage ?? []);
  for (const { writer, number, ancestors } of lineages.sort((a, b) => b.number - a.number)) {
    const isOurs = number <= (writers[writer] ?? 0);
    if (isOurs) for (const [ancestor, lastNumber] of Object.entries(ancestors)) writers[ancestor] ??= lastNumber;
  }
  return { ...history, writers };
}

export function nextBackupNumber({ writers }: Pick<BackupHistory, 'writers'>): number {
  return Math.max(0, ...Object.values(writers)) + 1;
}

/**
 * The fields of the history that are copied into each manifest, so that `latest` can be resolved from the store alone.
 */
export function recordedInManifest({
  rebuilt,
  decided,
  beganAt,
  answers,
}: BackupHistory): Pick<BackupLineage, 'rebuiltAt' | 'decidedAfter' | 'beganAt' | 'accepted'> {
  return omitUndefined({
    rebuiltAt: rebuilt?.at,
    decidedAfter: decided?.number,
    beganAt,
    accepted: answers?.map(({ id }) => id),
  });
}

/** The writers that go into a manifest. */
export function recentAncestors({ writers }: Pick<BackupHistory, 'writers'>): LastNumbers {
  return latestWriters([writers], maxWritersInManifest);
}

export function headOf({ heads }: BackupHistory, series: BackupSeries): BackupHead | undefined {
  return heads.find((head) => seriesKey(head) === seriesKey(series));
}

/**
 * Whether the cluster wrote or inherited the backup. The caller must separately check the backup's cluster identity and
 * signature.
 */
export function isInHistory({ lineage, schedule, node, time }: SnapshotManifest, history: BackupHistory): boolean {
  if (lineage !== undefined) return lineage.number <= (history.writers[lineage.writer] ?? 0);
  // Accept unnumbered backups, which come from earlier releases or from the plugin. The exception is a scheduled backup
  // dated after its node's agent began numbering: that must come from a clone of the node that still runs an older
  // agent.
  const adoptedAt = schedule === undefined ? undefined : history.adopted[node];
  return adoptedAt === undefined || Date.parse(time) <= Date.parse(adoptedAt) + clockSkewToleranceMs;
}

/** Whether the cluster has been restored, recovered or rebuilt since the backup. */
export function isOfEarlierTimeline({ lineage, time }: SnapshotManifest, { timeline }: BackupHistory): boolean {
  return lineage === undefined ? Date.parse(time) < Date.parse(timeline.at ?? '') : lineage.timeline < timeline.number;
}

/**
 * Whether a backup descends from `ancestor`, meaning that `ancestor` was in the cluster's history when that backup
 * completed.
 */
export function descendsFrom({ ancestors, beganAt }: BackupLineage, ancestor: BackupLineage): boolean {
  const lastNumber = ancestors[ancestor.writer];
  if (lastNumber !== undefined) return ancestor.number <= lastNumber;
  if (beganAt !== ancestor.beganAt) return false;
  const numbers = Object.values(ancestors);
  return numbers.length >= maxWritersInManifest && ancestor.number <= Math.min(...numbers);
}

/** False if two backups are known to be from histories that have diverged. */
export function areRelated({ lineage: a }: SnapshotManifest, { lineage: b }: SnapshotManifest): boolean {
  return a === undefined || b === undefined || descendsFrom(a, b) || descendsFrom(b, a);
}

export interface ListedBackup extends NamedBackup {
  readonly modifiedAt: Date | string;
}

export interface DatedBackup<Entry> {
  readonly entry: Entry;
  /** The best guess of when the backup was taken, in ms since 1970. */
  readonly timeMs: number;
  /**
   * A sort key that follows the order of the history, even if clocks were wrong. It equals `timeMs` if the clocks were
   * right.
   */
  readonly orderMs: number;
}

interface OrderedBackup {
  readonly lineage: BackupLineage;
  /** The latest time that this backup or one of its predecessors claims. */
  readonly latestMs: number;
  readonly orderMs: number;
}

/** For each writer, finds the last backup that is an ancestor of the backup with this `lineage`. */
function directAncestors(
  lineage: BackupLineage,
  backupsByWriter: ReadonlyMap<string, readonly OrderedBackup[]>,
): OrderedBackup[] {
  // If the list of ancestors has reached its size limit, it may omit earlier writers, so check all writers.
  const listedWriters = Object.keys(lineage.ancestors);
  return (listedWriters.length < maxWritersInManifest ? listedWriters : [...backupsByWriter.keys()]).flatMap(
    (writer) => backupsByWriter.get(writer)?.findLast((backup) => descendsFrom(lineage, backup.lineage)) ?? [],
  );
}

/**
 * Sorts the backups of one history, newest first. A backup always counts as newer than its ancestors. Other backups are
 * ordered by time, because agents that can't reach each other number their backups independently, and earlier releases
 * don't number them at all.
 */
export function sortByHistory<Entry extends ListedBackup>(entries: readonly Entry[]): DatedBackup<Entry>[] {
  const positionOf = ({ manifest }: Entry) => manifest.lineage?.position ?? 0;
  const orderedByWriter = new Map<string, OrderedBackup[]>();
  return entries
    .map((entry) => ({ entry, claimedMs: snapshotTimestampMs(entry.manifest, entry.modifiedAt) }))
    .sort((a, b) => positionOf(a.entry) - positionOf(b.entry) || a.claimedMs - b.claimedMs)
    .map(({ entry, claimedMs }) => {
      const { lineage } = entry.manifest;
      if (lineage === undefined) return { entry, timeMs: claimedMs, orderMs: claimedMs };
      const predecessors = directAncestors(lineage, orderedByWriter);
      const latestMs = Math.max(...predecessors.map((predecessor) => predecessor.latestMs));
      // A backup that seems older than its predecessors comes from a clock that is behind. Use the store's clock.
      const isClockBehind = claimedMs < latestMs - clockSkewToleranceMs;
      const timeMs = isClockBehind ? Math.max(claimedMs, new Date(entry.modifiedAt).getTime()) : claimedMs;
      const orderMs = Math.max(timeMs, ...predecessors.map((predecessor) => predecessor.orderMs + 1));
      const writerBackups = orderedByWriter.get(lineage.writer) ?? [];
      writerBackups.push({ lineage, latestMs: Math.max(latestMs, claimedMs), orderMs });
      orderedByWriter.set(lineage.writer, writerBackups);
      return { entry, timeMs, orderMs };
    })
    .sort(
      ({ orderMs: aMs, entry: a }, { orderMs: bMs, entry: b }) =>
        bMs - aMs || Date.parse(b.manifest.time) - Date.parse(a.manifest.time) || (a.name < b.name ? -1 : 1),
    );
}

/** How far a listing has got. It begins with the file that was stored last. */
export interface Listing extends Pick<BackupSeries, 'store' | 'node'> {
  /** When the last listed file was stored. */
  readonly listedUntil: Date | string;
  /** The latest time in the names of the remaining files. A name without a time counts with its file's date. */
  readonly restNamedUntil?: string | undefined;
}

/**
 * Whether a listing can stop, because no remaining backup can be newer than `newestBackup`. Usually the files' dates show
 * that. In a store that was copied, all dates are recent, and only the names can show it. Both may come from a wrong
 * clock, so the listing must also have reached the last backup that the agents wrote there.
 */
export function isNewestOfListing(
  { manifest, modifiedAt }: ListedBackup,
  { store, node, listedUntil, restNamedUntil }: Listing,
  history: BackupHistory,
): boolean {
  const takenMs = snapshotTimestampMs(manifest, modifiedAt);
  const lastHead = history.heads.find((head) => head.store === store && (head.node ?? node) === node);
  const { number } = manifest.lineage ?? {};
  if (takenMs > maxSnapshotTimestampMs(listedUntil)) return (number ?? Infinity) >= (lastHead?.number ?? 0);
  // Like the agents' check, read everything that was stored since, whatever its name says.
  if (restNamedUntil === undefined || new Date(listedUntil) >= new Date(modifiedAt)) return false;
  // If the agents never wrote to this store, any of their backups may have been copied to it.
  const lastNumber = lastHead?.number ?? nextBackupNumber(history) - 1;
  return (number ?? -1) >= lastNumber && takenMs > Date.parse(restNamedUntil) + nameTimeMarginMs;
}

function seriesKey({ store, node, schedule, isIncrement }: BackupSeries): string {
  return JSON.stringify([store, node, schedule, isIncrement]);
}

function latestWriters(writerLists: readonly LastNumbers[], limit: number): LastNumbers {
  const merged = new Map<string, number>();
  for (const [writer, number] of writerLists.flatMap((list) => Object.entries(list))) {
    merged.set(writer, Math.max(number, merged.get(writer) ?? 0));
  }
  return Object.fromEntries(
    [...merged].sort(([a, numberA], [b, numberB]) => numberB - numberA || (a < b ? -1 : 1)).slice(0, limit),
  );
}

function highestNumbered<Item extends { readonly number: number }>(items: readonly Item[]): Item | undefined {
  return items.toSorted(highestFirst)[0];
}

/** Orders by descending number. Ties are broken by content, so that all agents get the same order. */
function highestFirst<Item extends { readonly number: number }>(a: Item, b: Item): number {
  return b.number - a.number || (JSON.stringify(a) > JSON.stringify(b) ? -1 : 1);
}
