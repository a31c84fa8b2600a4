/** Finds every etcd data folder on this node. etcd's manifest may be missing, or may name the wrong one. */
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { readTakenTime } from '../../core/backups/survey/taken-time.ts';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { openFile } from '../../core/base/files/source.ts';
import type { DataFolder, DataFoldersReply } from '../../core/base/protocol/in-place.ts';
import { defaultDataDir } from '../../core/base/protocol/node-data.ts';
import { Database } from '../../core/data/bbolt/database.ts';
import { findLockHolderPid } from '../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { backupLocations } from '../inspect/found-backups/locations.ts';
import { createWritableCheck } from '../inspect/found-backups/node-files.ts';
import { searchLocationsForBackups } from '../inspect/found-backups/search.ts';
import { inspectDataCopy } from '../inspect/inspect-data.ts';
import { otherDataDirLocations } from '../inspect/other-data-dirs.ts';
import { defaultManifestFolder } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';

/** Describing a folder reads up to 200 MB of its log, so only the most recently written folders are described. */
const maxFolders = 10;
/** Longer than for a diagnosis, because a search that is cut short keeps an unattended rebuild from running. */
const searchTimeoutMs = 20_000;
/** The time that copying a running etcd's folder may take before it reaches the database. */
const copyDelayMs = 15_000;

export async function findDataFolders(
  etcd: Pick<LocalEtcdAccessor, 'find'>,
  root: HostFilesystem,
): Promise<DataFoldersReply> {
  const found = await catchFailure(etcd.find());
  const usual = { host: 'static-pod', source: `${defaultManifestFolder}/etcd.yaml`, dataDir: defaultDataDir } as const;
  const setup = found instanceof Failure ? usual : found.etcd;
  const locations = [
    ...backupLocations(setup, 'set-aside'),
    ...(await otherDataDirLocations(setup, root)),
    ...backupLocations(undefined, 'everywhere'),
  ];
  const search = { root: root.cached(), ownMember: undefined, isCandidate: () => false, timeoutMs: searchTimeoutMs };
  const { candidates, stoppedAt } = await searchLocationsForBackups(locations, search);
  const etcdUser = (await root.stat(setup.dataDir).catch(() => undefined))?.uid ?? 0;
  const isWritableByOthers = createWritableCheck(new Set([0, process.getuid?.() ?? 0, etcdUser]), root);
  const folders: DataFolder[] = [];
  const isOpen = await Promise.all(candidates.map(({ path }) => isWritableByOthers(`${path}/snap/db`)));
  // Limit each kind by itself, so that nobody can hide the real folder behind newer ones.
  const groups = Map.groupBy(candidates, ({ path }, index) =>
    path.startsWith(`${setup.dataDir}/`) ? 'own' : isOpen[index],
  );
  for (const { path } of [...groups.values()].flatMap((group) => group.slice(0, maxFolders))) {
    const member = await root.localPath(path);
    folders.push({
      ...(await inspectDataCopy(path, { member, wal: join(member, 'wal') }, false)),
      isInUse: (await findLockHolderPid(join(member, 'snap/db'), root)) !== undefined,
      isOriginal: await isOriginal(join(member, 'snap/db')).catch(() => false),
      isOpenToOthers: await isWritableByOthers(`${path}/snap/db`),
    });
  }
  return { folders, stoppedAt };
}

/** A copy is created after the last write in it. The file that etcd itself wrote to is older than that write. */
async function isOriginal(file: string): Promise<boolean> {
  const { birthtimeMs } = await stat(file);
  await using source = await openFile(file);
  const lastWriteMs = Date.parse((await readTakenTime(await Database.open(source))) ?? '');
  return birthtimeMs > 0 && birthtimeMs + copyDelayMs < lastWriteMs;
}
