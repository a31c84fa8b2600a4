/** Which moments the backups can restore, and at which revision a chain must be cut for one of them. Pure. */
import type { NamedBackup, SnapshotManifest } from '../manifest.ts';
import { BackupChains, type Cut } from './chain.ts';
import { markIntervalMs, marksOf } from './marks.ts';

/** A state that is at most this much older than a moment counts as the state at that moment. */
export const momentPrecisionMs = 1_000;

type Moment = { readonly timeMs: number } | { readonly revision: number };

/** Finds a moment within an increment. Undefined if the backup is no increment, or doesn't hold that moment. */
export function cutAt(manifest: SnapshotManifest, moment: Moment): Cut | undefined {
  const { increment } = manifest;
  if (increment?.after === undefined) return undefined;
  const { from, after, marks: period } = increment;
  const timeOf = (mark: { readonly timeMs: number } | undefined) =>
    mark === undefined ? after.time : new Date(mark.timeMs).toISOString();
  if ('revision' in moment) {
    const revision = storedRevision(moment.revision);
    if (revision < from || revision > manifest.revision) return undefined;
    return {
      revision,
      time: timeOf(marksOf(manifest).findLast((mark) => mark.isConfirmed && mark.revision <= revision)),
    };
  }
  if (period === undefined || moment.timeMs < Date.parse(period.from) || moment.timeMs >= Date.parse(period.to)) {
    return undefined;
  }
  const earlierMarks = marksOf(manifest).filter(({ timeMs }) => timeMs <= moment.timeMs);
  return {
    revision: storedRevision(earlierMarks.at(-1)?.revision ?? from),
    time: timeOf(earlierMarks.findLast(({ isConfirmed }) => isConfirmed)),
  };
}

/** Describes the state at a cut, under the name that always gives that state. */
export function namedAtCut<Entry extends NamedBackup>(backup: Entry, cut: Cut | undefined): Entry {
  return cut === undefined
    ? backup
    : { ...backup, name: `${backup.name}@r${cut.revision}`, manifest: { ...backup.manifest, ...cut } };
}

/** An etcd without any write reports revision 1, but its database has revision 0. */
function storedRevision(revision: number): number {
  return revision === 1 ? 0 : revision;
}

/** Every second in the range can be restored, except in gaps up to `maxUnconfirmedMs`. If both times are equal, the range is a single state. */
export interface RestorableRange {
  readonly fromMs: number;
  readonly toMs: number;
}

/** A shorter stretch without confirmed marks, such as an election, doesn't split a range. */
const maxUnconfirmedMs = 10_000;

/**
 * The ranges of time that the backups can restore, oldest first.
 * @param backups the usable backups of one store.
 */
export function restorableRanges(
  backups: readonly NamedBackup[],
  unusableFiles: readonly { readonly name: string; readonly why: string }[] = [],
): RestorableRange[] {
  const chains = new BackupChains(backups, unusableFiles);
  const pieces = backups.flatMap((backup): RestorableRange[] => {
    const { manifest } = backup;
    const links = chains.follow(backup);
    if ('why' in links) return [];
    // If the earlier part of the chain is gone, the marks from before the full snapshot are of no use.
    const hasEarlierBase = !('why' in chains.follow(backup, manifest.increment?.from));
    const firstRevision = hasEarlierBase ? 0 : (links[0]?.manifest.revision ?? 0);
    const firstMs = hasEarlierBase ? 0 : Date.parse(links[0]?.manifest.time ?? '');
    const markTimes = marksOf(manifest)
      .filter(({ isConfirmed, revision, timeMs }) => isConfirmed && revision >= firstRevision && timeMs >= firstMs)
      .map(({ timeMs }) => ({ fromMs: timeMs, toMs: timeMs + markIntervalMs }));
    const timeMs = Date.parse(manifest.time);
    return [...joinRanges(markTimes), { fromMs: timeMs, toMs: timeMs }];
  });
  return joinRanges(pieces);
}

/** Sorts ranges, oldest first, and joins those that touch. */
export function joinRanges(ranges: readonly RestorableRange[]): RestorableRange[] {
  const isPeriod = ({ fromMs, toMs }: RestorableRange) => toMs > fromMs;
  const joined: RestorableRange[] = [];
  for (const range of ranges.toSorted((a, b) => a.fromMs - b.fromMs)) {
    const last = joined.at(-1);
    // Backups without marks stay single states, however close together they are.
    const maxGapMs = last !== undefined && isPeriod(last) && isPeriod(range) ? maxUnconfirmedMs : momentPrecisionMs;
    if (last === undefined || range.fromMs - last.toMs > maxGapMs) joined.push(range);
    else joined[joined.length - 1] = { fromMs: last.fromMs, toMs: Math.max(last.toMs, range.toMs) };
  }
  return joined;
}
