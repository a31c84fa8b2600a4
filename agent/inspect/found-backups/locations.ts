/** Where people keep backups of etcd, and what they call them. Pure. */
import { posix } from 'node:path';
import type { SearchScope } from '../../../core/base/protocol/found-backups.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { isCompanionFile } from '../../../core/backups/survey/names.ts';

export interface SearchLocation {
  /** A host path. */
  readonly folder: string;
  /** How many levels of subfolders to search. */
  readonly depth: number;
  /**
   * Selects which direct subfolders to search. Deeper folders aren't filtered. By default, all subfolders are searched.
   */
  readonly folderFilter?: (name: string) => boolean;
  /** Set if `folderFilter` applies one level further down, as in /home. */
  readonly hasUserFolders?: boolean;
}

/** Folders that hold nothing but backups. */
const backupFolders = [
  // kubeadm copies the data directory here before each upgrade.
  '/etc/kubernetes/tmp',
  '/var/lib/rancher/k3s/server/db',
  '/var/lib/rancher/rke2/server/db',
  '/opt/rke/etcd-snapshots',
  // OpenShift's cluster-backup.sh.
  '/home/core/assets',
  '/var/backups',
];

/** General-purpose folders. They are searched before `sharedFolders`, which are often network mounts and can hang. */
const generalFolders = ['/root', '/var/lib', '/var', '/opt', '/etc/kubernetes', '/etc/etcd', '/tmp', '/var/tmp', '/'];
const sharedFolders = ['/srv', '/data', '/home', '/mnt'];
/** An administrator's likely working directories during a repair. */
const workingFolders = ['/root', '/opt', '/etc/kubernetes', '/etc/kubernetes/manifests'];

/** Where the plugin keeps safety snapshots, in the home of whoever ran it on this node. */
export function keptSnapshotsIn(home: string): SearchLocation {
  return { folder: posix.join(home, '.kube/kubectl-etcd/kept'), depth: 1 };
}

const looksLikeBackupFolder = (name: string) => /etcd|back-?up|snapshots?(?!ter)/i.test(name);

export function backupLocations(
  etcd: Pick<EtcdSetup, 'host' | 'source' | 'dataDir'> | undefined,
  scope: SearchScope,
): SearchLocation[] {
  const nearbyLocations = etcd === undefined ? [] : locationsNearDataDir(etcd.dataDir);
  // In local mode, treat the member's folder as the node's root directory.
  const rootFolder = etcd?.host === 'process' ? posix.dirname(etcd.source) : '/';
  if (scope === 'set-aside') {
    // Without --data-dir, a restore creates NAME.etcd in the current directory.
    const folderFilter = (name: string) => name.endsWith('.etcd');
    return [
      ...nearbyLocations,
      ...workingFolders.map((folder) => ({ folder: posix.join(rootFolder, folder), depth: 2, folderFilter })),
    ];
  }
  const commonLocations: SearchLocation[] = [
    ...backupFolders.map((folder) => ({ folder, depth: 6 })),
    keptSnapshotsIn('/root'),
    ...generalFolders.map((folder) => ({ folder, depth: 6, folderFilter: looksLikeBackupFolder })),
    ...sharedFolders.map((folder) => ({ folder, depth: 7, folderFilter: looksLikeBackupFolder, hasUserFolders: true })),
  ];
  return [
    ...nearbyLocations,
    ...commonLocations.map((location) => ({ ...location, folder: posix.join(rootFolder, location.folder) })),
  ];
}

/**
 * Locations in and next to the data directory. They cover copies such as /var/lib/etcd/member.bak and
 * /var/lib/etcd-old, and the snapshots of k3s and RKE2 with any `data-dir`.
 */
export function locationsNearDataDir(dataDir: string): SearchLocation[] {
  const dataDirName = posix.basename(dataDir);
  const folderFilter = (name: string) =>
    name.includes(dataDirName) || name.startsWith('member') || looksLikeBackupFolder(name);
  return [
    { folder: dataDir, depth: 2 },
    { folder: posix.dirname(dataDir), depth: 3, folderFilter },
  ];
}

/**
 * Whether a folder belongs to kubectl-etcd. Such folders hold temporary data, half-built data, and the old data that
 * `kept list` shows.
 */
export function isAgentOwnedFolder(name: string): boolean {
  return name.includes('kubectl-etcd') && !/backup/i.test(name);
}

/**
 * Whether the path looks like a snapshot. Excludes manifests, recovery bundles, old values, and Debian's own files
 * in /var/backups.
 */
export function mayBeSnapshot(path: string): boolean {
  if (isCompanionFile(path) || path.includes('/snapd/') || /\.value(\.age)?$/.test(path)) return false;
  return /etcd|snapshot/i.test(path) || /back-?up|snap|\.db\b|^db\b|^(Full|Incr)-\d/i.test(posix.basename(path));
}
