/** Turns a choice into what the user is told: a refusal, or the backup and what was passed over. */
import { advise, refusalFailure } from '../../../core/failure.ts';
import type { SurveyedBackup } from '../../../core/protocol/found-backups.ts';
import { anyCluster, type BackupChoice, type WantedCluster } from '../../../core/survey/choose.ts';
import { backupName, describeBackup, describeSkipped } from '../../../core/survey/describe.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-marks.ts';
import { tryGetClusterIdentity } from '../../stores/catalog/stored-snapshot.ts';
import type { Opening } from '../opening.ts';

const mostNamed = 10;

/** @throws {Failure} `import-nothing-found`; `import-ambiguous` if only a person can choose. Both have exit code 5. */
export function acceptChoice(
  choice: BackupChoice | undefined,
  { title, backups }: { readonly title: string; readonly backups: readonly SurveyedBackup[] },
  { terminal, warn }: Pick<Opening, 'terminal' | 'warn'>,
): SurveyedBackup {
  const line = (backup: SurveyedBackup) => `${backupName(backup)} (${describeBackup(backup)})`;
  if (choice === undefined) {
    const more = backups.length > mostNamed ? [`and ${backups.length - mostNamed} more`] : [];
    throw refusalFailure({
      reason: 'import-nothing-found',
      what: `there is no usable snapshot in ${title}`,
      why:
        [...backups.slice(0, mostNamed).map(line), ...more].join('\n') || 'none of its files is a full etcd database',
      next: backups.some(({ verdict }) => verdict.state === 'damaged')
        ? advise`to see what a damaged file still holds: $ kubectl etcd salvage FILE --dry-run`
        : undefined,
    });
  }
  const { best, rivals } = choice;
  if (rivals.length > 0)
    throw refusalFailure({
      reason: 'import-ambiguous',
      what: `it is unclear which snapshot in ${title} to use`,
      why: [`${line(best)} looks newest`, ...rivals.map(({ backup, why }) => `${line(backup)} ${why}`)].join('\n'),
      next: advise`give the name of the one that you mean; to see what it holds: $ kubectl etcd snapshot objects SNAPSHOT`,
    });
  terminal.note(`Using ${line(best)}, the newest usable snapshot in ${title}`);
  describeSkipped(backups, choice).forEach(warn);
  if (best.notApplied !== undefined) warn(`${backupName(best)}: ${best.notApplied}`);
  return best;
}

/** The cluster that the command is connected to, unless the user names another. Reading backups must work without one. */
export async function findWantedCluster({ parts, flags, signal }: Opening): Promise<WantedCluster> {
  if (flags.differentCluster !== undefined) return { uids: [flags.differentCluster], authorities: [] };
  const cluster = parts && (await tryGetClusterIdentity(parts));
  if (parts === undefined || cluster === undefined) return anyCluster;
  const connection = await parts.open();
  const marks = await fetchClusterIdentifiers(
    connection,
    connection.nodes.map(({ name }) => name),
    signal,
  );
  return {
    uids: cluster.uid === undefined ? marks.flatMap(({ uid }) => uid ?? []) : [cluster.uid],
    authorities: marks.flatMap(({ authorities }) => authorities),
  };
}
