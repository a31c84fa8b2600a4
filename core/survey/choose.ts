/** Chooses the backup to restore, and says what speaks against the choice. Pure. */
import { databaseContents, type SurveyedBackup } from '../protocol/found-backups.ts';
import { byRevision, findParallelHistory, takenMs, verifiedFacts, whichIsLater, type Identified } from './history.ts';
import { isNamedLikeSnapshot } from './names.ts';
import { clockToleranceMs } from './taken-time.ts';

/** What is known about the cluster whose backup is wanted. Both lists may be empty. */
export interface WantedCluster {
  readonly uids: readonly string[];
  /** Its Kubernetes CAs, which decide if no UID matches. */
  readonly authorities: readonly string[];
}
export const anyCluster: WantedCluster = { uids: [], authorities: [] };

/** A backup that may be a better choice. Only a person can tell. */
export interface Rival<Backup> {
  readonly backup: Backup;
  /** Completes the sentence "it ...". */
  readonly why: string;
}

export interface BackupChoice<Backup = SurveyedBackup> {
  readonly best: Identified<Backup>;
  readonly rivals: readonly Rival<Backup>[];
  /** Backups with a higher revision, from a history that a restore has replaced. */
  readonly abandoned: readonly Backup[];
  /** The choice may change when these are verified. Usually that is only `best`. */
  readonly dependsOn: readonly Identified<Backup>[];
}

const mostClusters = 4;
const mostFullerChecked = 3;
const copiedWithinMs = 30 * 60_000;
/** A cluster that has stayed small for this long was shrunk on purpose, and a history that has stopped for this long is over. */
const settledAfterMs = 10 * 24 * 3_600_000;

/** @returns undefined if none of the backups is usable. */
export function chooseBackup<Backup extends SurveyedBackup>(
  backups: readonly Backup[],
  wanted: WantedCluster,
): BackupChoice<Backup> | undefined {
  const clusters = choosePerCluster(backups);
  const byUid = clusters.filter(({ best }) => wanted.uids.includes(best.identity.clusterUid ?? ''));
  const byCa = clusters.filter(({ best }) => hasAuthority(best, wanted.authorities));
  const [choice, ...equals] = [byUid, byCa].find(({ length }) => length > 0) ?? clusters;
  if (choice === undefined) return undefined;
  const { best } = choice;
  const others = clusters.filter((each) => each !== choice).map((each) => each.best);
  const earlier = others.filter((other) => equals.length === 0 && mayBePredecessor(other, best));
  const unknown = backups.find((each) => mayBeBetter(each, best));
  const needsCas = byUid.length === 0 && wanted.authorities.length > 0;
  return {
    ...choice,
    dependsOn: [...choice.dependsOn, ...(needsCas ? others : earlier).slice(0, mostClusters)],
    rivals: [
      ...choice.rivals,
      ...equals
        .slice(0, mostClusters)
        .map((each) => ({
          backup: each.best,
          why: 'is from a different cluster, and nothing shows which cluster you mean',
        })),
      ...earlier
        .filter((other) => isPredecessor(other, best))
        .map((backup) => ({ backup, why: `${moreObjects(backup, best)}, and may be from before etcd was wiped` })),
      ...(unknown === undefined ? [] : [{ backup: unknown, why: 'may be newer' }]),
    ],
  };
}

/** One choice for each cluster, newest first. Data that isn't a cluster counts only if there is nothing else. */
export function choosePerCluster<Backup extends SurveyedBackup>(backups: readonly Backup[]): BackupChoice<Backup>[] {
  const usable = backups.filter(
    (each): each is Identified<Backup> =>
      each.identity !== undefined && each.identity.contents !== 'nothing' && each.verdict.state !== 'damaged',
  );
  const contents = databaseContents.find((kind) => usable.some(({ identity }) => identity.contents === kind));
  const sorted = usable.filter(({ identity }) => identity.contents === contents).sort(byRevision);
  return [...Map.groupBy(sorted, ({ identity }) => identity.clusterUid).values()]
    .flatMap((own) => withParallelHistory<Backup>(chooseInCluster<Backup>(own), own) ?? [])
    .sort((one, other) => likelyTimeMs(other.best) - likelyTimeMs(one.best));
}

/** A clone shares the cluster's UID, so its backups may be the newest without being the right ones. */
function withParallelHistory<Backup extends SurveyedBackup>(
  choice: BackupChoice<Backup> | undefined,
  own: readonly Identified<Backup>[],
): BackupChoice<Backup> | undefined {
  if (choice === undefined) return undefined;
  const { best, rivals, abandoned } = choice;
  const backup = findParallelHistory(
    best,
    own.filter((each) => each !== best),
    settledAfterMs,
  );
  if (backup === undefined || rivals.some((rival) => rival.backup === backup)) return choice;
  return {
    best,
    abandoned: abandoned.filter((each) => each !== backup),
    dependsOn: [...choice.dependsOn, backup],
    rivals: [
      ...rivals,
      { backup, why: 'seems to be from a second history that went on at the same time, as on a clone' },
    ],
  };
}

/** @param own sorted by revision. */
function chooseInCluster<Backup extends SurveyedBackup>(
  own: readonly Identified<Backup>[],
): BackupChoice<Backup> | undefined {
  const [best, ...lower] = own;
  if (best === undefined) return undefined;
  const restored = lower.find((each) => whichIsLater(best, each) === 'lower');
  if (restored !== undefined) {
    // The new history may have grown since, up to the revisions of the old one.
    const replaced = own
      .slice(0, own.indexOf(restored))
      .filter((each) => each === best || !(takenMs(each) > takenMs(restored)));
    const later = chooseInCluster<Backup>(own.filter((each) => !replaced.includes(each)));
    return later && { ...later, abandoned: [...replaced, ...later.abandoned] };
  }
  const unclear = lower.filter((each) => whichIsLater(best, each) === 'unclear').slice(0, 1);
  const larger = mayHoldMore<Backup>(best, lower);
  return {
    best,
    abandoned: [],
    dependsOn: [best, ...unclear, ...larger],
    rivals: [
      ...unclear.map((backup) => ({ backup, why: 'may have been taken later, after a restore set the revision back' })),
      ...larger
        .filter((each) => holdsFarMore(each, best) && !unclear.includes(each))
        .map((backup) => ({ backup, why: `is older, but ${moreObjects(backup, best)}` })),
    ],
  };
}

/** The backups from before a possible mass deletion. It shows as deletions until compaction, and as a smaller tree after. */
function mayHoldMore<Backup extends SurveyedBackup>(
  best: Identified,
  lower: readonly Identified<Backup>[],
): Identified<Backup>[] {
  const found: Identified<Backup>[] = [];
  for (const [at, each] of lower.entries()) {
    const last = found.at(-1) ?? best;
    if (found.length === mostFullerChecked || holdsFarMore(last, best)) break;
    // Only an old backup that is small too shows that the cluster has stayed small. A gap or a wrong clock doesn't.
    const nextMs = takenMs(lower[at - 1] ?? best);
    if (takenMs(best) - nextMs > settledAfterMs && takenMs(each) <= nextMs) break;
    const isBeforeDeletions = each.identity.revision < (verifiedFacts(last).emptiedAtRevision ?? 0);
    const isLarger = (each.identity.leaves ?? 0) >= 1.7 * (last.identity.leaves ?? Infinity);
    if (isBeforeDeletions || isLarger || holdsFarMore(each, best)) found.push(each);
  }
  return found;
}

function holdsFarMore(one: SurveyedBackup, other: SurveyedBackup): boolean {
  return (verifiedFacts(one).objects ?? 0) > 2 * (verifiedFacts(other).objects ?? Infinity);
}

function moreObjects(one: SurveyedBackup, other: SurveyedBackup): string {
  return `has ${verifiedFacts(one).objects} objects instead of ${verifiedFacts(other).objects}`;
}

/** An API server on a wiped etcd creates a new kube-system, and the cron job goes on to back up that empty cluster. */
function mayBePredecessor(other: Identified, best: Identified): boolean {
  const gapMs = createdMs(best) - takenMs(other);
  // Leases alone carry an empty cluster past the revision of a young predecessor.
  if (gapMs >= 0 && takenMs(best) - createdMs(best) <= settledAfterMs) return true;
  return other.identity.revision > best.identity.revision && !(takenMs(other) > createdMs(best));
}

function isPredecessor(other: Identified, best: Identified): boolean {
  const isRelated = takenMs(other) <= createdMs(best) || hasAuthority(other, verifiedFacts(best).authorities ?? []);
  return isRelated && holdsFarMore(other, best);
}

function createdMs({ identity }: Identified): number {
  return Date.parse(identity.clusterCreatedAt ?? '');
}

export function hasAuthority(backup: SurveyedBackup, authorities: readonly string[]): boolean {
  return verifiedFacts(backup).authorities?.some((each) => authorities.includes(each)) === true;
}

/** Whether a file that couldn't be examined may be a later backup. An encrypted copy of `best` is not. */
function mayBeBetter(backup: SurveyedBackup, best: Identified): boolean {
  const { identity, verdict, path, entry = path } = backup;
  const isCopy =
    path.startsWith(`${best.path}.`) && Date.parse(backup.modifiedAt) - Date.parse(best.modifiedAt) < copiedWithinMs;
  if (identity !== undefined || verdict.state !== 'unverified' || isCopy) return false;
  const pattern = (name: string) => name.replaceAll(/\d+/g, '0');
  return (isNamedLikeSnapshot(entry) || pattern(path) === pattern(best.path)) && mayBeNewer(backup, best);
}

/** A copy gets a later date, but no file is written before its contents. */
export function mayBeNewer({ modifiedAt }: Pick<SurveyedBackup, 'modifiedAt'>, best: SurveyedBackup): boolean {
  return Date.parse(modifiedAt) > Math.min(likelyTimeMs(best), Date.parse(best.modifiedAt)) - clockToleranceMs;
}

/** When the backup was taken, or else its file's date. */
export function likelyTimeMs(backup: SurveyedBackup): number {
  return takenMs(backup) || Date.parse(backup.modifiedAt);
}
