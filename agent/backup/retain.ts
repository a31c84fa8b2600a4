import { judgeSnapshots } from '../../core/backup/retention/judge.ts';
import type { JudgedCandidate, Judging } from '../../core/backup/retention/judge.ts';
import type { Decided, Retention } from '../../core/backup/retention/keep.ts';
import { whyNotOwn } from '../../core/backup/retention/own.ts';
import type { Own } from '../../core/backup/retention/own.ts';
import { Failure } from '../../core/failure.ts';
import { entryOf, listSnapshots } from '../../core/snapshot/catalog.ts';
import type { CatalogEntry } from '../../core/snapshot/catalog.ts';
import { isConfirmed } from '../../core/snapshot/confirmed.ts';
import { manifestPath } from '../../core/snapshot/manifest.ts';
import { bundleSuffix, clusterInName, filesOf, parseStoredName, prefixOf } from '../../core/snapshot/store-names.ts';
import type { Store, StoredFile } from '../../core/store/store.ts';
import type { Remembered } from '../host/fs/remembered.ts';
import { heldKey } from './node-stores.ts';

/** Younger leavings stay, also where a backup may take less: what others write may be under way under the same names, and S3 counts from an upload's beginning. */
const leftForMs = 24 * 3_600_000;

export interface RetainOptions extends Omit<Judging, 'inUse' | 'nowMs'> {
  readonly store: Store;
  /** As `URL NAME`: what is being read, here or elsewhere. */
  readonly held: ReadonlySet<string>;
  readonly dryRun: boolean;
}

export type StoredSnapshot = Extract<CatalogEntry, { kind: 'snapshot' }>;

type InStore = JudgedCandidate<StoredSnapshot>;

export interface Retained extends Retention<InStore> {
  /** Why some of those that stay do, though no rule wants them; one for all, however many they are. */
  readonly refused: Failure | undefined;
}

/** What a store says of one file alone, of one that a lock of the bucket's still holds for example; the next may go all the same. */
const refusals: ReadonlySet<string> = new Set(['store-forbidden', 'store-failed']);

/**
 * Deletes what core/backup/retention says may go. The manifest goes first: what is cut off in the middle leaves no snapshot that lacks its file. What the store does not let go of
 * stays, and the others go.
 */
export async function retain({ store, held, dryRun, signal, ...judging }: RetainOptions): Promise<Retained> {
  const entries = (await listSnapshots(store, { signal })).filter((entry) => entry.kind === 'snapshot');
  const inUse = (name: string) => held.has(heldKey(store.url, name));
  const { keep, remove } = await judgeSnapshots(entries, { ...judging, inUse, nowMs: Date.now(), signal });
  const refused = dryRun ? new Map<string, Failure>() : await deleteEach(store, remove, signal);
  const stay = remove.flatMap(({ snapshot, because }): Decided<InStore>[] => {
    const why = refused.get(snapshot.name);
    return why === undefined ? [] : [{ snapshot, because: [...because, `but the store keeps it: ${why.message}`] }];
  });
  return {
    keep: [...keep, ...stay].sort((one, other) => other.snapshot.timeMs - one.snapshot.timeMs),
    remove: remove.filter(({ snapshot }) => !refused.has(snapshot.name)),
    refused: notDeleted(store.url, refused),
  };
}

/** The oldest first, whose locks end first. @returns what the store refuses, by name. @throws {Failure} what concerns the store as a whole. */
async function deleteEach(
  store: Store,
  doomed: readonly Decided<InStore>[],
  signal: AbortSignal,
): Promise<ReadonlyMap<string, Failure>> {
  const refused = new Map<string, Failure>();
  for (const { snapshot } of doomed.toSorted((one, other) => one.snapshot.timeMs - other.snapshot.timeMs)) {
    try {
      await deleteSnapshot(store, snapshot.name, signal);
    } catch (thrown) {
      if (!(thrown instanceof Failure) || !refusals.has(thrown.reason)) throw thrown;
      refused.set(snapshot.name, thrown);
    }
  }
  return refused;
}

function notDeleted(url: string, refused: ReadonlyMap<string, Failure>): Failure | undefined {
  const [first] = refused.values();
  if (first === undefined) return undefined;
  return new Failure({
    reason: 'snapshots-not-deleted',
    what: `${refused.size} ${refused.size === 1 ? 'snapshot stays' : 'snapshots stay'} in ${url} that no rule keeps`,
    why: first.message,
    next: 'a bucket lock expires by itself, and the next backup then deletes them; otherwise the credentials lack permission to delete',
    cause: first,
  });
}

export async function deleteSnapshot(store: Store, name: string, signal: AbortSignal): Promise<void> {
  for (const file of filesOf(name)) await store.delete(file, signal);
}

/**
 * Takes away what backups of this cluster that were killed have left in the store: parts, and files that this agent has named for a schedule and that never got a manifest.
 * Of others it is not known: a snapshot that somebody has copied there without its manifest looks the same, and may be the only one he has. None that may still be written: what
 * is younger than a backup may take stays.
 * @param options.unfinished what this agent has named, by `heldKey`; undefined: parts alone.
 * @returns how many things are gone.
 */
export async function sweepLeavings(options: {
  readonly store: Store;
  readonly clusterName: string;
  readonly schedule: string | undefined;
  readonly unfinished: Pick<Remembered, 'get' | 'forget'> | undefined;
  readonly limitMs: number;
  readonly signal: AbortSignal;
}): Promise<number> {
  const { store, clusterName, schedule, unfinished, limitMs, signal } = options;
  const olderThanMs = Math.max(2 * limitMs + 600_000, leftForMs);
  const prefix = clusterInName(prefixOf(clusterName, schedule));
  let gone = await store.sweep(olderThanMs, signal, (name) => prefixInName(name) === prefix);
  if (unfinished === undefined) return gone;
  const files = new Map<string, Date>();
  for await (const { name, modifiedAt } of store.list(signal)) files.set(name, modifiedAt);
  for (const [name, modifiedAt] of files) {
    if (parseStoredName(name)?.cluster !== prefix) continue;
    // Where there is a manifest, be it one that cannot be read here, the file may be whole: of a newer version, or damaged beside it.
    if (files.has(manifestPath(name)) || Date.now() - modifiedAt.getTime() < olderThanMs) continue;
    const key = heldKey(store.url, name);
    if ((await unfinished.get(key)) === undefined) continue;
    await deleteSnapshot(store, name, signal);
    await unfinished.forget(key);
    gone += 1;
  }
  return gone;
}

/** Of a snapshot, its manifest or its bundle; undefined: none of ours. */
function prefixInName(name: string): string | undefined {
  const of = snapshotOf(name);
  return parseStoredName(of.endsWith(bundleSuffix) ? `${of.slice(0, -bundleSuffix.length)}.db` : of)?.cluster;
}

/**
 * The complete snapshot of this tick that the store has; a confirmed one where there is one. Names are for finding it alone: anybody may have written one, and the schedule
 * `eu-daily` of `prod` has the same as `daily` of `prod-eu`. What counts is the manifest, and that its file is there.
 */
export async function findTick(options: {
  readonly store: Store;
  readonly own: Own;
  readonly schedule: string;
  /** Absent: a full one. */
  readonly isIncrement?: boolean;
  readonly tickMs: number;
  readonly signal: AbortSignal;
}): Promise<StoredSnapshot | undefined> {
  const { store, own, schedule, isIncrement = false, tickMs, signal } = options;
  const prefix = clusterInName(prefixOf(own.cluster.name, schedule));
  const files = new Map<string, StoredFile>();
  for await (const file of store.list(signal)) {
    const named = parseStoredName(snapshotOf(file.name));
    // The seconds behind the tick are the names that come when the first is taken.
    const afterMs = (named?.time.getTime() ?? -Infinity) - tickMs;
    if (named?.kind === (isIncrement ? 'inc' : 'db') && named.cluster === prefix && afterMs >= 0 && afterMs < 60_000)
      files.set(file.name, file);
  }
  let unconfirmed: StoredSnapshot | undefined;
  for (const name of files.keys()) {
    if (!files.has(manifestPath(name))) continue;
    const entry = await entryOf({ store, name, files, signal });
    if (entry?.kind !== 'snapshot' || whyNotOwn(entry, own) !== undefined) continue;
    const { schedule: of, increment } = entry.manifest;
    if ((increment !== undefined) !== isIncrement || of?.name !== schedule || Date.parse(of.tick) !== tickMs) continue;
    if (isConfirmed(entry.manifest)) return entry;
    unconfirmed ??= entry;
  }
  return unconfirmed;
}

/** The snapshot whose manifest that is; any other name as it is. */
export function snapshotOf(name: string): string {
  const manifestEnd = manifestPath('');
  return name.endsWith(manifestEnd) ? name.slice(0, -manifestEnd.length) : name;
}
