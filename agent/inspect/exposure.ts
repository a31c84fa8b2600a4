import { posix } from 'node:path';
import type { NodeDetails } from '../../core/base/protocol/inspection.ts';
import { isLoopback } from '../../core/base/network/url.ts';
import { parseBooleanFlag } from '../config-files/options.ts';
import { readAccounts, type HostUsersAndGroups } from '../host/accounts.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';

type Exposure = NonNullable<NodeDetails['exposure']>;

/** Finds ways to access etcd's data without credentials. @param keyFiles host paths of private keys. */
export async function findSecurityExposure(
  { etcd: { dataDir, walDir }, activeOptions = new Map() }: DetectedEtcdConfig,
  keyFiles: readonly string[],
  root: HostFilesystem,
): Promise<Exposure> {
  const walFolder = walDir ?? posix.join(dataDir, 'member/wal');
  const [accounts, logFiles, dataDirStats] = await Promise.all([
    readAccounts(root),
    root.namesIn(walFolder).catch(() => undefined),
    root.stat(dataDir).catch(() => undefined),
  ]);
  const fileTarget = (path: string, contents: 'key' | 'data') => ({ path, holds: contents, files: [path] });
  const targets = [
    ...[...new Set(keyFiles)].map((path) => fileTarget(path, 'key')),
    fileTarget(posix.join(dataDir, 'member/snap/db'), 'data'),
    // Report the write-ahead log by its folder, because etcd keeps creating and deleting the files in it.
    { ...fileTarget(walFolder, 'data'), files: (logFiles ?? []).map((name) => posix.join(walFolder, name)) },
  ];
  const accessChecks = targets.map(async ({ files, ...target }) => {
    const readersByFile = await Promise.all(
      files.map((file) => findOtherUsersWithReadAccess(file, { root, accounts, etcdUid: dataDirStats?.uid })),
    );
    const readers = readersByFile.find((candidate) => candidate !== undefined);
    return readers === undefined ? [] : [{ ...target, ...readers }];
  });
  return { listeners: unauthenticatedListeners(activeOptions), readable: (await Promise.all(accessChecks)).flat() };
}

export function unauthenticatedListeners(options: ReadonlyMap<string, string>): Exposure['listeners'] {
  const listenerKinds = [
    { serves: 'clients', prefix: '', flags: ['listen-client-urls', 'listen-client-http-urls'] },
    { serves: 'peers', prefix: 'peer-', flags: ['listen-peer-urls'] },
  ] as const;
  return listenerKinds.flatMap(({ serves: audience, prefix, flags }) => {
    // Setting a trusted CA is enough to make etcd require client certificates.
    const requiresCertificate =
      parseBooleanFlag(options.get(`${prefix}client-cert-auth`)) ||
      (options.get(`${prefix}trusted-ca-file`) ?? '') !== '';
    return flags
      .flatMap((flag) => (options.get(flag) ?? '').split(',').map((url) => url.trim()))
      .filter((url) => /^https?:/.test(url) && URL.canParse(url) && !isLoopback(url))
      .filter((url) => url.startsWith('http:') || !requiresCertificate)
      .map((url) => ({
        url,
        serves: audience,
        lacks: url.startsWith('http:') ? ('tls' as const) : ('certificate' as const),
      }));
  });
}

/** The groups that packages and kubespray create for etcd and the API server. */
const serviceGroups = ['etcd', 'kube', 'kube-cert', 'kube-apiserver'];

interface ReadAccessOptions {
  readonly root: HostFilesystem;
  readonly accounts: HostUsersAndGroups;
  /** The user that etcd runs as, if known. */
  readonly etcdUid: number | undefined;
}

/**
 * Checks who else can read a file, taking the permissions of its parent directories into account.
 * @returns `{}` if every user can read the file, `{ group }` if an unrelated group can, and undefined if neither can or
 * the answer is unknown.
 */
async function findOtherUsersWithReadAccess(
  file: string,
  { root, accounts: { users, groups }, etcdUid }: ReadAccessOptions,
): Promise<{ readonly group?: string } | undefined> {
  const fileAndParentStats = await statUpwards(file, root).catch(() => []);
  const [fileStats] = fileAndParentStats;
  if (fileStats === undefined) return undefined;
  const canRead = (gid?: number) =>
    fileAndParentStats.every(
      (stats) => ((stats.gid === gid ? stats.mode >> 3 : stats.mode) & (stats === fileStats ? 0o4 : 0o1)) !== 0,
    );
  if (canRead()) return {};
  const primaryGroupOf = (uid: number | undefined) => users.find((user) => user.uid === uid)?.gid;
  const ownerGid = fileStats.uid === 0 ? 0 : primaryGroupOf(fileStats.uid);
  // The owner isn't a local user, and may exist only in a container or in LDAP. Without knowing the owner's group, we
  // can't tell which groups are unrelated.
  if (ownerGid === undefined) return undefined;
  const groupNameOf = (gid: number) => groups.find((group) => group.gid === gid)?.name ?? String(gid);
  const relatedGids = [0, ownerGid, primaryGroupOf(etcdUid)];
  const exposingEntry = fileAndParentStats.find(
    ({ gid }) => !relatedGids.includes(gid) && !serviceGroups.includes(groupNameOf(gid)) && canRead(gid),
  );
  return exposingEntry && { group: groupNameOf(exposingEntry.gid) };
}

/** Stats the file, and then each directory above it except `/`. */
async function statUpwards(file: string, root: HostFilesystem) {
  const paths = [];
  for (let path = await root.canonical(file); path !== '/'; path = posix.dirname(path)) paths.push(path);
  return await Promise.all(paths.map((path) => root.once(() => root.stat(path), `stat ${path}`)));
}
