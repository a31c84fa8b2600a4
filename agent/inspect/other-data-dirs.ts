/** Where etcd may have kept its data before its configuration was changed. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { findMountOf, parseMounts } from '../../core/base/files/mount-table.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { SearchLocation } from './found-backups/locations.ts';

const usualParents = ['/var/lib', '/var', '/data', '/srv', '/opt', '/mnt', '/'];
const maxManifests = 20;

/**
 * The folders that earlier manifests name, and those with "etcd" in their name in the usual places and on other disks.
 * Every inspection searches these, so they exclude network file systems, which can hang.
 */
export async function otherDataDirLocations(
  etcd: Pick<EtcdSetup, 'host' | 'source' | 'dataDir'>,
  root: HostFilesystem,
): Promise<SearchLocation[]> {
  // In local mode, treat the member's folder as the node's root directory.
  const rootFolder = etcd.host === 'process' ? posix.dirname(etcd.source) : '/';
  const mounts = parseMounts((await root.readTextIfExists('/proc/1/mountinfo')) ?? '');
  // File systems without a block device have the major number 0. That includes local ones such as ZFS and overlays.
  const disks = mounts.filter(({ device }) => !device.startsWith('0:'));
  const localDevices = [...disks, findMountOf('/', mounts), findMountOf(etcd.dataDir, mounts)].map(
    (mount) => mount?.device,
  );
  const isLocal = (folder: string) => localDevices.includes(findMountOf(folder, mounts)?.device);
  const diskFolders = disks
    .map(({ point }) => point)
    .filter((point) => rootFolder === '/' && !/^\/(?:run|snap|boot)\b|\/(?:kubelet|containerd|docker)\b/.test(point));
  const parents = new Set([...usualParents.map((folder) => posix.join(rootFolder, folder)), ...diskFolders]);
  const namedFolders = etcd.host === 'static-pod' ? await pathsInEarlierManifests(etcd.source, root) : [];
  return [
    ...namedFolders.map((folder) => ({ folder, depth: 1, folderFilter: (name: string) => name === 'member' })),
    ...[...parents].map((folder) => ({
      folder,
      depth: 3,
      folderFilter: (name: string) => /etcd|^member$/i.test(name) && isLocal(posix.join(folder, name)),
    })),
  ].filter(({ folder }) => isLocal(folder));
}

/** The host paths in the copies of etcd's manifest that `kubeadm upgrade` and administrators leave behind. */
async function pathsInEarlierManifests(manifest: string, root: HostFilesystem): Promise<string[]> {
  const pathsIn = async (folder: string, pattern: RegExp) =>
    ((await root.namesIn(folder).catch(() => undefined)) ?? [])
      .filter((name) => pattern.test(name))
      .map((name) => posix.join(folder, name));
  const parent = posix.dirname(posix.dirname(manifest));
  const kubeadmBackups = await pathsIn(posix.join(parent, 'tmp'), /^kubeadm-backup-manifests/);
  const folders = [parent, '/root', ...kubeadmBackups.sort().reverse()].slice(0, maxManifests);
  const files = (await Promise.all(folders.map((folder) => pathsIn(folder, /^etcd.*\.ya?ml/)))).flat();
  const texts = await Promise.all(
    files.slice(0, maxManifests).map((file) => root.readTextIfExists(file).catch(() => undefined)),
  );
  const paths = texts.flatMap((text = '') => [...text.matchAll(/\bpath: *["']?(\/[^\s"',}]+)/g)]);
  return [...new Set(paths.flatMap(([, path]) => path ?? []))];
}

/** When a folder was created. Undefined if the folder is missing, or its file system doesn't record that. */
export async function readCreationTime(localPath: string): Promise<string | undefined> {
  const { birthtimeMs = 0 } = (await stat(localPath).catch(() => undefined)) ?? {};
  return birthtimeMs > 0 ? new Date(birthtimeMs).toISOString() : undefined;
}

/**
 * Whether a `member` folder is still where etcd last wrote to it. Renaming or copying the folder, or the data directory
 * around it, sets a ctime that is later than the database's last write.
 */
export async function isLeftInPlace(localPath: string): Promise<boolean> {
  const [database, ...folders] = await Promise.all(
    [`${localPath}/snap/db`, localPath, posix.dirname(localPath)].map((path) => stat(path).catch(() => undefined)),
  );
  return (
    posix.basename(localPath) === 'member' &&
    folders.every((folder) => (folder?.ctimeMs ?? Infinity) < (database?.mtimeMs ?? 0))
  );
}
