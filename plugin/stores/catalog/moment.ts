/** Resolves `latest@MOMENT` and `NAME@MOMENT` to a chain, and the revision at which to cut it. */
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import type { Cut } from '../../../core/data/snapshot/increment/chain.ts';
import { cutAt, momentPrecisionMs, namedAtCut } from '../../../core/data/snapshot/increment/moments.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { snapshotTimestampMs } from '../../../core/data/snapshot/taken-at.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatAge } from '../../report/units.ts';
import { formatMoment, formatMomentTime, type RequestedMoment } from '../parse-moment.ts';
import type { Catalog, ResolvedMoment, StoredBackupChainFile, StoredSnapshot } from './catalog.ts';
import { belongsToCluster, createLatestFoundPredicate, latestSnapshotOf, type LatestOptions } from './latest.ts';
import { createBackupChainLookup } from './links.ts';

type ChoiceOptions = Parameters<typeof latestSnapshotOf>[1];

/**
 * Picks the increment that holds the moment, or else the newest backup from before it. The choice follows the same
 * rules as `latest`.
 * @throws {Failure} the failures of `latestSnapshotOf`.
 */
export function snapshotAtMoment(catalog: Catalog, moment: RequestedMoment, options: ChoiceOptions): StoredSnapshot {
  const { cluster, differentCluster } = options;
  const backups = catalog.entries
    .flatMap(({ store, entry }) => (entry.kind === 'snapshot' ? { ...entry, store } : []))
    .filter(({ manifest }) => differentCluster !== undefined || !cluster || belongsToCluster(manifest, cluster));
  const timeMs = 'timeMs' in moment ? moment.timeMs : undefined;
  // A backup's own time, to the millisecond, stands for that backup.
  const namesBackup = backups.some(({ manifest }) => Date.parse(manifest.time) === timeMs);
  const lookUpChain = createBackupChainLookup(catalog.entries);
  const cuts = new Map<SnapshotManifest, Cut>();
  for (const backup of namesBackup ? [] : backups) {
    const cut = cutAt(backup.manifest, moment);
    if (cut !== undefined && !('why' in lookUpChain(backup, cut.revision))) cuts.set(backup.manifest, cut);
  }
  const candidates = backups.filter(
    ({ manifest, modifiedAt }) =>
      cuts.has(manifest) ||
      ('timeMs' in moment
        ? snapshotTimestampMs(manifest, modifiedAt) <= moment.timeMs
        : manifest.revision === moment.revision || (cuts.size === 0 && manifest.revision < moment.revision)),
  );
  if ('revision' in moment && candidates.length === 0 && backups.length > 0) {
    throw revisionTooOldFailure(moment.revision, backups);
  }
  const manifests = new Set(candidates.map(({ manifest }) => manifest));
  const chosen = latestSnapshotOf(
    catalog,
    timeMs !== undefined && cuts.size === 0
      ? { ...options, moment, beforeMs: timeMs }
      : {
          ...options,
          moment,
          cuts,
          beforeMs: candidates.reduce((ms, { manifest }) => Math.max(ms, Date.parse(manifest.time) + 1), timeMs ?? 0),
          filter: (manifest) => manifests.has(manifest),
        },
  );
  const { manifest } = chosen;
  return manifest === undefined ? chosen : withMoment({ ...chosen, manifest }, moment, cuts.get(manifest));
}

/** Like `createLatestFoundPredicate`, for `snapshotAtMoment`. */
export function createMomentFoundPredicate(
  moment: RequestedMoment,
  options: LatestOptions,
): (entries: Catalog['entries']) => boolean {
  // Revisions aren't in the order of the listing, because a restore by another tool may lower them.
  if ('revision' in moment) return () => false;
  // Look a little further back: a full backup that began just before the moment may hold writes from after it.
  const isFound = createLatestFoundPredicate({ ...options, beforeMs: moment.timeMs - 60_000 });
  // That backup may be a manual one, which says nothing about the chain that holds the moment.
  const hasItsChain = ({ store, entry }: Catalog['entries'][number], entries: Catalog['entries']) => {
    const cut = entry.kind === 'snapshot' ? cutAt(entry.manifest, moment) : undefined;
    if (entry.kind !== 'snapshot' || cut === undefined) return true;
    return !('why' in createBackupChainLookup(entries)({ ...entry, store }, cut.revision));
  };
  return (entries) => isFound(entries) && entries.every((entry) => hasItsChain(entry, entries));
}

/**
 * Cuts the chain of a backup that the user has named.
 * @throws {Failure} `snapshot-missing` if that backup doesn't hold the moment; `increment-incomplete`; exit code 5.
 */
export function cutNamedBackup(
  catalog: Catalog,
  backup: StoredBackupChainFile,
  moment: RequestedMoment,
): StoredSnapshot {
  const { name, manifest } = backup;
  const cut = cutAt(manifest, moment);
  const momentText = formatMoment(moment);
  const next = `to find the backup that has it, use ${userCommand`latest@${momentText}`}`;
  if (cut === undefined) {
    throw refusalFailure({
      reason: 'snapshot-missing',
      what: `${name} does not hold ${momentText}`,
      why: describeSpan(manifest),
      next,
    });
  }
  const links = createBackupChainLookup(catalog.entries)(backup, cut.revision);
  if (!('why' in links)) return withMoment({ ...backup, links }, moment, cut);
  throw refusalFailure({
    reason: 'increment-incomplete',
    what: `${name} cannot be restored to ${momentText}`,
    why: links.why,
    next,
  });
}

function describeSpan({ increment, revision, time }: SnapshotManifest): string {
  if (increment?.after === undefined) return `it has only the state of ${time}, revision ${revision}`;
  const { from, marks } = increment;
  return `it has revisions ${from} to ${revision}, ${marks === undefined ? 'without their times' : `from ${marks.from} to ${marks.to}`}`;
}

function withMoment(
  backup: StoredSnapshot & StoredBackupChainFile,
  moment: RequestedMoment,
  cut: Cut | undefined,
): StoredSnapshot {
  const { name, manifest } = namedAtCut(backup, cut);
  const state = {
    snapshot: name,
    revision: manifest.revision,
    timeMs: Date.parse(manifest.time),
    clockOf: manifest.node,
  };
  const resolved = resolveMoment(moment, state, { mayBeLater: cut !== undefined });
  const isUndated = cut !== undefined && manifest.increment?.marks === undefined;
  return { ...backup, cut, moment: isUndated ? { ...resolved, time: null } : resolved };
}

/**
 * Compares the state that was found with the moment that the user asked for.
 * @param options.mayBeLater set if the state's time is only the earliest that it can be.
 */
export function resolveMoment(
  moment: RequestedMoment,
  { timeMs, ...state }: Pick<ResolvedMoment, 'snapshot' | 'revision' | 'clockOf'> & { readonly timeMs: number },
  { mayBeLater = false } = {},
): ResolvedMoment {
  if ('revision' in moment) {
    const missingCount = moment.revision - state.revision;
    const olderBy = missingCount > 0 ? formatCount(missingCount, 'revision') : null;
    return { requested: `revision ${moment.revision}`, ...state, time: formatMomentTime(timeMs), olderBy };
  }
  const ageMs = moment.timeMs - timeMs;
  const requested = formatMomentTime(moment.timeMs, moment);
  if (ageMs <= momentPrecisionMs) return { requested, ...state, time: requested, olderBy: null };
  const olderBy = `${mayBeLater ? 'up to ' : ''}${formatAge(Math.round(ageMs / 1000) * 1000)}`;
  return { requested, ...state, time: formatMomentTime(timeMs, moment), olderBy };
}

/** Says which state a command uses for a moment. */
export function describeMoment({ requested, snapshot, revision, time, clockOf, olderBy }: ResolvedMoment): string {
  const timeText = `, as of ${time}${clockOf === null ? '' : ` by the clock of ${clockOf}`}`;
  const state = `revision ${revision}${time === null ? '' : timeText} (${snapshot})`;
  if (olderBy === null) return `Using ${state}`;
  // A time in the future usually means a wrong zone.
  const remark =
    !requested.startsWith('revision') && Date.parse(requested) > Date.now() ? ', which is in the future,' : '';
  return `The closest state to ${requested}${remark} is ${olderBy} older: ${state}`;
}

/** What a restore loses because only an older state exists, as a phrase that follows "Loses:". */
export function lossesOfMoment(moment: ResolvedMoment | undefined): string[] {
  if (moment === undefined || moment.olderBy === null) return [];
  return [`${moment.olderBy} before ${moment.requested}, because the closest state is from ${moment.time}`];
}

function revisionTooOldFailure(revision: number, backups: readonly StoredBackupChainFile[]): Failure {
  const fullRevisions = backups.flatMap(({ manifest }) => (manifest.increment === undefined ? manifest.revision : []));
  return refusalFailure({
    reason: 'no-verified-snapshot',
    what: `the store has no snapshot from revision ${revision} or earlier`,
    why:
      fullRevisions.length === 0
        ? undefined
        : `the oldest full backup has revision ${fullRevisions.reduce((a, b) => Math.min(a, b))}`,
    next: advise`see what can be restored: $ kubectl etcd snapshot list`,
  });
}
