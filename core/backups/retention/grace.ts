/**
 * The week of grace. A restore, a rebuild and an adoption are decisions that the owner may regret, so retention leaves
 * the backups from before the last one alone for a week. Pure.
 */
import { answeredBackups, isAdoptionId } from '../../data/snapshot/answers.ts';
import {
  isOfEarlierTimeline,
  lastDecisionMs,
  type BackupHistory,
  type DatedBackup,
  type ListedBackup,
} from '../../data/snapshot/lineage.ts';
import { takenMs, writtenMs } from '../../data/snapshot/stored-histories.ts';
import type { BackupLineage } from '../../data/snapshot/manifest.ts';
import { isInFuture } from '../../data/snapshot/taken-at.ts';
import { hashOfRecipients } from '../key-use.ts';

export const graceMs = 7 * 86_400_000;
/** After this many weeks in a row with a restore, restores count as routine. */
const routineWeeks = 4;

/**
 * @param ownBackups the backups that the cluster wrote or inherited, newest first.
 * @returns a function that says why a backup must stay, whatever the rules are.
 */
export function findBackupsInGrace(
  ownBackups: readonly DatedBackup<ListedBackup>[],
  history: BackupHistory,
): (backup: ListedBackup) => string | undefined {
  const decidedMs = lastDecisionMs(history);
  if (decidedMs === undefined) return () => undefined;
  const lastNumber = Math.max(history.decided?.number ?? 0, history.rebuilt?.number ?? 0);
  const isAdopted = answeredBackups(history, 'adopted');
  const isKnownEarlier = (backup: ListedBackup) =>
    isAdopted(backup) ||
    isOfEarlierTimeline(backup.manifest, history) ||
    (backup.manifest.lineage?.number ?? Infinity) <= lastNumber;
  // A clock that was behind must not shorten the week: the decision came after the last backup from before it.
  const lastEarlierMs = ownBackups.find(({ entry }) => isKnownEarlier(entry))?.timeMs ?? 0;
  const endMs = Math.max(decidedMs, lastEarlierMs) + graceMs;
  // Only the time can place a backup that has no number.
  const isFromBefore = (backup: ListedBackup) =>
    isKnownEarlier(backup) || (backup.manifest.lineage === undefined && takenMs(backup) <= lastEarlierMs);
  // Count up to the newest backup, whose time the store has confirmed, because this machine's clock may be ahead.
  if ((ownBackups[0]?.timeMs ?? 0) >= endMs) return () => undefined;
  const why = `it is from before a restore, rebuild or adoption, so it stays until ${new Date(endMs).toISOString().slice(0, 10)}`;
  const tooOld = findBackupsTooOldForGrace(ownBackups, history);
  return (backup) => (isFromBefore(backup) && !tooOld.has(backup) ? why : undefined);
}

/**
 * On a cluster that is restored every week, such as a staging copy, each week of grace begins before the last one has
 * ended, and nothing would ever expire. There, the grace covers only the last few weeks.
 */
function findBackupsTooOldForGrace(
  ownBackups: readonly DatedBackup<ListedBackup>[],
  { answers = [] }: BackupHistory,
): ReadonlySet<ListedBackup> {
  const ageInWeeks = ({ timeMs }: DatedBackup<ListedBackup>) =>
    Math.floor(((ownBackups[0]?.timeMs ?? 0) - timeMs) / graceMs);
  const numbered = ownBackups.filter(({ entry }) => entry.manifest.lineage !== undefined);
  // Adopted backups get their week, however old they are.
  const weekOldNumber = numbered.find((backup) => ageInWeeks(backup) >= 1)?.entry.manifest.lineage?.number ?? 0;
  if (answers.some(({ id, number }) => isAdoptionId(id) && number > weekOldNumber)) return new Set();
  const lineages = numbered.map(({ entry }) => entry.manifest.lineage);
  const restoreAges = numbered
    .filter((_, index) => followsDecision(lineages[index], lineages[index + 1]))
    .map(ageInWeeks);
  const isRoutine = Array.from({ length: routineWeeks }).every((_, week) => restoreAges.includes(week));
  return new Set(ownBackups.flatMap((backup) => (isRoutine && ageInWeeks(backup) >= routineWeeks ? backup.entry : [])));
}

/**
 * Whether a week of grace began between two backups. A restore with another tool starts no timeline, and earlier releases
 * record only the timeline.
 */
function followsDecision(backup: BackupLineage | undefined, previous: BackupLineage | undefined): boolean {
  if (backup === undefined || previous === undefined) return false;
  return backup.timeline > previous.timeline || (backup.decidedAfter ?? 0) >= previous.number;
}

/**
 * After a change of key, nobody may be able to open the new backups: only the owner can tell whether the recipient is
 * right. So the last full backup of the earlier key stays for a week, counted from the next full backup. Unless the
 * history has that backup's time, it stays too, or the week would begin again with each backup that replaces it.
 * @param ownBackups newest first.
 * @param isExpired whether the rules would delete a backup.
 * @returns why each of those backups stays.
 */
export function findBackupsOfReplacedKeys(
  ownBackups: readonly DatedBackup<ListedBackup>[],
  { keys = [] }: BackupHistory,
  isExpired: (backup: ListedBackup) => boolean,
): ReadonlyMap<ListedBackup, string> {
  const reasons = new Map<ListedBackup, string>();
  const newerRecipients = new Set<string>();
  const fullBackups = ownBackups.filter(
    ({ entry: { manifest } }) => manifest.verified !== undefined && manifest.increment === undefined,
  );
  for (const [index, { entry, timeMs }] of fullBackups.entries()) {
    const recipients = entry.manifest.stored?.encryptTo ?? [];
    // An unencrypted backup needs no key, and must not outlast the rules.
    if (recipients.length === 0) break;
    const next = fullBackups[index - 1];
    if (next !== undefined && isExpired(entry) && !recipients.some((recipient) => newerRecipients.has(recipient))) {
      const newKey = hashOfRecipients(next.entry.manifest.stored?.encryptTo ?? []);
      const sinceMs = Date.parse(keys.find((key) => key.recipients === newKey)?.since ?? '');
      // The record may be of an earlier use of that key, or from a wrong clock, which must not shorten the week.
      const isNextFirst = (next.entry.manifest.lineage?.after ?? entry.name) === entry.name;
      const isOnRecord = sinceMs >= (isNextFirst ? next.timeMs : timeMs) && !isInFuture(sinceMs, writtenMs(next.entry));
      const endMs = Math.max(timeMs, isOnRecord ? sinceMs : next.timeMs) + graceMs;
      if (endMs <= (ownBackups[0]?.timeMs ?? 0)) break;
      const until = `so it stays until ${new Date(endMs).toISOString().slice(0, 10)}`;
      reasons.set(entry, `it is the last one with an earlier key, ${until}`);
      if (!isOnRecord && !reasons.has(next.entry)) reasons.set(next.entry, `it dates a change of key, ${until}`);
    }
    for (const recipient of recipients) newerRecipients.add(recipient);
  }
  return reasons;
}
