/** Chooses a snapshot among the files of a folder or store, or inside an archive. */
import { tmpdir } from 'node:os';
import { Failure, isOneOf, advise, refusalFailure } from '../../../core/base/errors/failure.ts';
import { getFreeDiskSpace } from '../../../core/base/files/free-space.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { openUnlinkedFile } from '../../../core/base/files/unlinked-file.ts';
import type { SurveyedBackup } from '../../../core/base/protocol/found-backups.ts';
import {
  anyCluster,
  chooseBackup,
  choosePerCluster,
  likelyTimeMs,
  type WantedCluster,
  type BackupChoice,
} from '../../../core/backups/survey/choose.ts';
import { backupName, describeBackup, describeSkipped } from '../../../core/backups/survey/describe.ts';
import type { BackupFile } from '../../../core/backups/survey/examine-file.ts';
import { BackupSurvey } from '../../../core/backups/survey/survey.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-identifiers.ts';
import { formatCount } from '../../report/format-count.ts';
import { readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import { tryGetClusterIdentity } from '../../stores/catalog/stored-snapshot.ts';
import { describeMoment, resolveMoment } from '../../stores/catalog/moment.ts';
import { formatMoment, type RequestedMoment } from '../../stores/parse-moment.ts';
import type { LocalSnapshot, SnapshotOpenOptions } from '../open-options.ts';

interface Collection<File> {
  readonly title: string;
  /** Provides a file, or one database in it, as a plain snapshot. */
  readonly open: (file: File, entry: string | undefined) => Promise<LocalSnapshot>;
  /** Ignore backups from after this moment. */
  readonly moment?: RequestedMoment | undefined;
}

export async function surveyFiles<File extends BackupFile>(
  files: readonly File[],
  { identities, progress, signal }: Pick<SnapshotOpenOptions, 'identities' | 'progress' | 'signal'>,
): Promise<BackupSurvey<File>> {
  progress.wait(`examining ${formatCount(files.length, 'file')}`);
  const totalBytes = files.reduce((sum, { metadata }) => sum + metadata.sizeBytes, 0);
  const survey = await BackupSurvey.create(files, {
    identities,
    signal,
    openScratch: async () => ({
      // Use at most half of the free space, because the temporary folder may be on etcd's disk.
      maxBytes: (await getFreeDiskSpace(tmpdir())).freeBytes / 2,
      handle: await openUnlinkedFile('backup'),
    }),
    onProgress: (doneBytes) => progress.bytes(doneBytes, totalBytes),
  });
  signal.throwIfAborted();
  return survey;
}

/**
 * Opens the newest backup that passes verification.
 * @throws {Failure} any error from `acceptChoice`, or from opening the backup.
 */
export async function chooseSnapshot<File extends BackupFile>(
  survey: BackupSurvey<File>,
  { title, open, moment }: Collection<File>,
  openOptions: SnapshotOpenOptions,
): Promise<LocalSnapshot> {
  const { progress, signal } = openOptions;
  const filterByCutoff = (backups: readonly SurveyedBackup[]) =>
    backups.filter((backup) => moment === undefined || isAtOrBefore(backup, moment));
  // Keeps the best backup open, so that it isn't fetched and unpacked again.
  const openSnapshots = new Map<string, LocalSnapshot>();
  const closeAllBut = async (backupToKeep?: SurveyedBackup) => {
    for (const [name, localSnapshot] of openSnapshots) {
      if (name !== (backupToKeep && backupName(backupToKeep)) && openSnapshots.delete(name)) {
        await localSnapshot[Symbol.asyncDispose]();
      }
    }
  };
  let wantedCluster: WantedCluster | undefined;
  try {
    await survey.settle({
      choose: async (backups, isPartial) => {
        // Connecting to the cluster can be slow in an outage, so connect only if the choice depends on which cluster is
        // wanted.
        if (isPartial || choosePerCluster(backups).length > 1) wantedCluster ??= await findWantedCluster(openOptions);
        const choice = chooseBackup(filterByCutoff(backups), wantedCluster ?? anyCluster);
        await closeAllBut(choice?.best);
        return choice === undefined ? [] : [choice];
      },
      wantedUids: () => wantedCluster?.uids ?? [],
      open: async (backup, file) => {
        const localSnapshot = await open(file, backup.entry);
        openSnapshots.set(backupName(backup), localSnapshot);
        progress.wait(`verifying ${backupName(backup)}`);
        return {
          hashes: localSnapshot.hashes,
          manifest: await readOwnManifest(localSnapshot),
          source: await openFile(localSnapshot.file),
          onProgress: (done, total) => progress.bytes(done, total),
          onVerified: (verification) => openSnapshots.set(backupName(backup), { ...localSnapshot, verification }),
        };
      },
    });
    signal.throwIfAborted();
    const backups = filterByCutoff(survey.backups);
    const choice = chooseBackup(backups, wantedCluster ?? anyCluster);
    const untilText = moment === undefined ? '' : ` up to ${formatMoment(moment)}`;
    const chosenBackup = acceptChoice(
      choice,
      { title: title + untilText, backups: choice ? backups : survey.backups },
      openOptions,
    );
    const localSnapshot =
      openSnapshots.get(backupName(chosenBackup)) ?? (await open(survey.fileOf(chosenBackup), chosenBackup.entry));
    openSnapshots.delete(backupName(chosenBackup));
    if (moment === undefined) return localSnapshot;
    const state = { snapshot: localSnapshot.title, revision: revisionOf(chosenBackup) ?? 0, clockOf: null };
    const resolvedMoment = resolveMoment(moment, { ...state, timeMs: likelyTimeMs(chosenBackup) });
    openOptions.terminal.note(describeMoment(resolvedMoment));
    return { ...localSnapshot, moment: resolvedMoment };
  } finally {
    await closeAllBut();
  }
}

/** A backup whose revision is still unknown counts, so that it gets examined. */
function isAtOrBefore(backup: SurveyedBackup, moment: RequestedMoment): boolean {
  return 'timeMs' in moment ? likelyTimeMs(backup) <= moment.timeMs : (revisionOf(backup) ?? 0) <= moment.revision;
}

function revisionOf({ identity, verdict }: SurveyedBackup): number | undefined {
  return verdict.state === 'intact' ? verdict.revision : identity?.revision;
}

/** Opens a file in one pass. Surveys the file only if it turns out to be an archive of several databases. */
export async function openOrChooseInArchive(
  file: BackupFile,
  { entry, open }: { readonly entry: string | undefined; readonly open: (entry?: string) => Promise<LocalSnapshot> },
  openOptions: SnapshotOpenOptions,
): Promise<LocalSnapshot> {
  try {
    return await open(entry);
  } catch (error) {
    const reason = error instanceof Failure && entry === undefined ? error.reason : undefined;
    if (!isOneOf(reason, 'import-ambiguous', 'seal-damaged', 'archive-damaged')) throw error;
    const survey = await surveyFiles([file], openOptions);
    if (reason !== 'import-ambiguous' && survey.backups.every(({ identity }) => identity === undefined)) throw error;
    return await chooseSnapshot(
      survey,
      { title: file.metadata.path, open: (_, chosenEntry) => open(chosenEntry) },
      openOptions,
    );
  }
}

/** A file that can only be read from start to end. */
export function streamedFile(path: string, modifiedAt: string | undefined, read: BackupFile['read']): BackupFile {
  const fileInfo = { path, sizeBytes: 0, modifiedAt: modifiedAt ?? new Date(0).toISOString(), isOpenToOthers: false };
  return { metadata: { kind: 'file', ...fileInfo }, read };
}

const maxListedBackups = 10;

/** @throws {Failure} `import-nothing-found`; `import-ambiguous` if only a person can choose. Both have exit code 5. */
export function acceptChoice(
  choice: BackupChoice | undefined,
  { title, backups }: { readonly title: string; readonly backups: readonly SurveyedBackup[] },
  { terminal, remark, doubtChoice }: Pick<SnapshotOpenOptions, 'terminal' | 'remark' | 'doubtChoice'>,
): SurveyedBackup {
  const formatBackup = (backup: SurveyedBackup) => `${backupName(backup)} (${describeBackup(backup)})`;
  if (choice === undefined) {
    const overflowLine = backups.length > maxListedBackups ? [`and ${backups.length - maxListedBackups} more`] : [];
    throw refusalFailure({
      reason: 'import-nothing-found',
      what: `there is no usable snapshot in ${title}`,
      why:
        [...backups.slice(0, maxListedBackups).map(formatBackup), ...overflowLine].join('\n') ||
        'none of its files is a full etcd database',
      next: backups.some(({ verdict }) => verdict.state === 'damaged')
        ? advise`to see what a damaged file still holds: $ kubectl etcd salvage FILE --dry-run`
        : undefined,
    });
  }
  const { best: bestBackup, rivals: competingBackups } = choice;
  if (competingBackups.length > 0) {
    throw refusalFailure({
      reason: 'import-ambiguous',
      what: `it is unclear which snapshot in ${title} to use`,
      why: [
        `${formatBackup(bestBackup)} looks newest`,
        ...competingBackups.map(({ backup, why }) => `${formatBackup(backup)} ${why}`),
      ].join('\n'),
      next: advise`give the name of the one that you mean; to see what it holds: $ kubectl etcd snapshot objects SNAPSHOT`,
    });
  }
  terminal.note(`Using ${formatBackup(bestBackup)}, the newest usable snapshot in ${title}`);
  for (const { text, isPossiblyNewer } of describeSkipped(backups, choice)) {
    (isPossiblyNewer ? doubtChoice : remark)(text);
  }
  if (bestBackup.notApplied !== undefined) doubtChoice(`${backupName(bestBackup)}: ${bestBackup.notApplied}`);
  return bestBackup;
}

/**
 * The cluster whose backups we want: the one in --different-cluster, or else the connected cluster. If there is
 * neither, any cluster matches, because reading backups must work without a cluster.
 */
export async function findWantedCluster({ storeContext, flags, signal }: SnapshotOpenOptions): Promise<WantedCluster> {
  if (flags.differentCluster !== undefined) return { uids: [flags.differentCluster], authorities: [] };
  const cluster = storeContext && (await tryGetClusterIdentity(storeContext));
  if (storeContext === undefined || cluster === undefined) return anyCluster;
  const connection = await storeContext.open();
  const identifiers = await fetchClusterIdentifiers(
    connection,
    connection.nodes.map(({ name }) => name),
    signal,
  );
  return {
    uids: cluster.uid === undefined ? identifiers.flatMap(({ uid }) => uid ?? []) : [cluster.uid],
    authorities: identifiers.flatMap(({ authorities }) => authorities),
  };
}
