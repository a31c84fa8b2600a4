/** Describes surveyed backups for the user. Pure. */
import type { SurveyedBackup } from '../../base/protocol/found-backups.ts';
import { entrySeparator } from '../unpack/entry-name.ts';
import { likelyTimeMs, mayBeNewer, type BackupChoice } from './choose.ts';
import { contentsText } from './contents.ts';

const maxListedBackups = 3;
const possiblyNewerText = 'unusable, and possibly newer';

/** The backup's name, in the form that a SNAPSHOT argument accepts. */
export function backupName({ path, entry }: Pick<SurveyedBackup, 'path' | 'entry'>): string {
  return entry === undefined ? path : `${path}${entrySeparator}${entry}`;
}

/** What the backup holds, or why that is unknown. */
export function describeBackup({ identity, verdict }: SurveyedBackup): string {
  if (verdict.state === 'damaged') return `damaged: ${verdict.why}`;
  if (identity === undefined) return verdict.state === 'intact' ? 'intact' : `not examined: ${verdict.why}`;
  const { contents, clusterUid, revision, takenAt } = identity;
  if (contents === 'nothing') return `holds ${contentsText.nothing}`;
  return [
    clusterUid === undefined ? `holds ${contentsText[contents]}` : `kube-system ${clusterUid.slice(0, 8)}`,
    `revision ${revision}`,
    takenAt === undefined ? 'no date in its contents' : `taken ${takenAt.slice(0, 19)}Z`,
  ].join(', ');
}

/** Names every backup that was skipped, except the chosen cluster's older backups. */
export function describeSkipped(
  backups: readonly SurveyedBackup[],
  { best: bestBackup, abandoned: abandonedBackups }: BackupChoice,
): { readonly text: string; readonly isPossiblyNewer: boolean }[] {
  const skipReasonOf = (backup: SurveyedBackup) => {
    const { identity, verdict } = backup;
    if (abandonedBackups.includes(backup)) return 'from a history that a restore has replaced';
    if (verdict.state === 'damaged') {
      return mayBeNewer(backup, bestBackup) ? possiblyNewerText : 'unusable';
    }
    if (identity === undefined) return 'of unknown content';
    if (identity.contents !== bestBackup.identity.contents) return 'not a Kubernetes cluster';
    return identity.clusterUid === bestBackup.identity.clusterUid ? undefined : 'from another cluster';
  };
  const newestFirst = backups.toSorted((a, b) => likelyTimeMs(b) - likelyTimeMs(a));
  return [...Map.groupBy(newestFirst, skipReasonOf)].flatMap(([reason, group]) => {
    if (reason === undefined) return [];
    const lines = group
      .slice(0, maxListedBackups)
      .map((backup) => `skipping ${backupName(backup)}, which is ${reason} (${describeBackup(backup)})`);
    if (group.length > maxListedBackups) lines.push(`skipping ${group.length - maxListedBackups} more, also ${reason}`);
    return lines.map((text) => ({ text, isPossiblyNewer: reason === possiblyNewerText }));
  });
}
