/** Chooses a snapshot among the files of a folder or store, or inside an archive. */
import { tmpdir } from 'node:os';
import { Failure, isOneOf, advise, refusalFailure } from '../../../core/failure.ts';
import { getFreeDiskSpace } from '../../../core/files/room.ts';
import { openFile } from '../../../core/files/source.ts';
import { openUnlinkedFile } from '../../../core/files/unlinked-file.ts';
import type { SurveyedBackup } from '../../../core/protocol/found-backups.ts';
import { readManifest } from '../../../core/snapshot/manifest.ts';
import {
  anyCluster,
  chooseBackup,
  choosePerCluster,
  likelyTimeMs,
  type WantedCluster,
  type BackupChoice,
} from '../../../core/survey/choose.ts';
import { backupName, describeBackup, describeSkipped } from '../../../core/survey/describe.ts';
import type { BackupFile } from '../../../core/survey/examine-file.ts';
import { BackupSurvey } from '../../../core/survey/survey.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-marks.ts';
import { formatCount } from '../../report/counted.ts';
import { tryGetClusterIdentity } from '../../stores/catalog/stored-snapshot.ts';
import type { LocalSnapshot, Opening } from '../opening.ts';

interface Collection<File> {
  readonly title: string;
  /** Provides a file, or one database in it, as a plain snapshot. */
  readonly open: (file: File, entry: string | undefined) => Promise<LocalSnapshot>;
  /** Ignore backups taken after this time. */
  readonly beforeMs?: number | undefined;
}

export async function surveyFiles<File extends BackupFile>(
  files: readonly File[],
  { identities, progress, signal }: Pick<Opening, 'identities' | 'progress' | 'signal'>,
): Promise<BackupSurvey<File>> {
  progress.wait(`examining ${formatCount(files.length, 'file')}`);
  const totalBytes = files.reduce((sum, { listed }) => sum + listed.sizeBytes, 0);
  const survey = await BackupSurvey.of(files, {
    identities,
    signal,
    openScratch: async () => ({
      // This may be etcd's own disk, so leave half of the space.
      mostBytes: (await getFreeDiskSpace(tmpdir())).freeBytes / 2,
      handle: await openUnlinkedFile('backup'),
    }),
    onProgress: (doneBytes) => progress.bytes(doneBytes, totalBytes),
  });
  signal.throwIfAborted();
  return survey;
}

/** Opens the newest backup that passes verification. @throws {Failure} as `acceptChoice`; the errors of opening. */
export async function chooseSnapshot<File extends BackupFile>(
  survey: BackupSurvey<File>,
  { title, open, beforeMs = Infinity }: Collection<File>,
  opening: Opening,
): Promise<LocalSnapshot> {
  const { progress, signal } = opening;
  const inTime = (backups: readonly SurveyedBackup[]) => backups.filter((each) => likelyTimeMs(each) <= beforeMs);
  // Keeps the best backup open, so that it isn't fetched and unpacked again.
  const opened = new Map<string, LocalSnapshot>();
  const closeAllBut = async (kept?: SurveyedBackup) => {
    for (const [name, local] of opened)
      if (name !== (kept && backupName(kept)) && opened.delete(name)) await local[Symbol.asyncDispose]();
  };
  let wanted: WantedCluster | undefined;
  try {
    await survey.settle({
      choose: async (backups, isPartial) => {
        // Connecting can be slow in an outage, so do it only if it matters.
        if (isPartial || choosePerCluster(backups).length > 1) wanted ??= await findWantedCluster(opening);
        const choice = chooseBackup(inTime(backups), wanted ?? anyCluster);
        await closeAllBut(choice?.best);
        return choice === undefined ? [] : [choice];
      },
      wantedUids: () => wanted?.uids ?? [],
      open: async (backup, file) => {
        const local = await open(file, backup.entry);
        opened.set(backupName(backup), local);
        progress.wait(`verifying ${backupName(backup)}`);
        return {
          hashes: local.hashes,
          manifest: await readManifest(local.file),
          source: await openFile(local.file),
          onProgress: (done, total) => progress.bytes(done, total),
          onVerified: (verification) => opened.set(backupName(backup), { ...local, verification }),
        };
      },
    });
    signal.throwIfAborted();
    const backups = inTime(survey.backups);
    const choice = chooseBackup(backups, wanted ?? anyCluster);
    const until = beforeMs === Infinity ? '' : ` up to ${new Date(beforeMs).toISOString()}`;
    const best = acceptChoice(choice, { title: title + until, backups: choice ? backups : survey.backups }, opening);
    const local = opened.get(backupName(best)) ?? (await open(survey.fileOf(best), best.entry));
    opened.delete(backupName(best));
    return local;
  } finally {
    await closeAllBut();
  }
}

/** Opens a file in one pass. Only if that shows it to be an archive of several databases is it surveyed. */
export async function openOrChooseInArchive(
  file: BackupFile,
  { entry, open }: { readonly entry: string | undefined; readonly open: (entry?: string) => Promise<LocalSnapshot> },
  opening: Opening,
): Promise<LocalSnapshot> {
  try {
    return await open(entry);
  } catch (thrown) {
    const reason = thrown instanceof Failure && entry === undefined ? thrown.reason : undefined;
    if (!isOneOf(reason, 'import-ambiguous', 'seal-damaged', 'archive-damaged')) throw thrown;
    const survey = await surveyFiles([file], opening);
    if (reason !== 'import-ambiguous' && survey.backups.every(({ identity }) => identity === undefined)) throw thrown;
    return await chooseSnapshot(survey, { title: file.listed.path, open: (_, chosen) => open(chosen) }, opening);
  }
}

/** A file that can only be read from start to end. */
export function streamedFile(path: string, modifiedAt: string | undefined, read: BackupFile['read']): BackupFile {
  const listed = { path, sizeBytes: 0, modifiedAt: modifiedAt ?? new Date(0).toISOString(), isOpenToOthers: false };
  return { listed: { kind: 'file', ...listed }, read };
}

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
