/** Finds out whether users other than root and the control plane's own can read a file. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import type { HostUsersAndGroups } from '../host/accounts.ts';
import type { HostFilesystem } from '../host/fs/root.ts';

/** The groups that packages and kubespray create for etcd and the API server. */
const serviceGroups = ['etcd', 'kube', 'kube-cert', 'kube-apiserver'];

export interface ReadAccessOptions {
  readonly root: HostFilesystem;
  readonly accounts: HostUsersAndGroups;
  /** The user that etcd runs as, if known. */
  readonly etcdUid: number | undefined;
}

/**
 * Reading a file also requires access to each directory above it.
 * @returns `{}` if every user can read the file, `{ group }` if an unrelated group can, and undefined if neither can or
 * the answer is unknown.
 */
export async function findOtherUsersWithReadAccess(
  file: string,
  { root, accounts: { users, groups }, etcdUid }: ReadAccessOptions,
): Promise<{ readonly group?: string } | undefined> {
  const chain = await statUpwards(file, root).catch(() => []);
  const [own] = chain;
  if (own === undefined) return undefined;
  const canRead = (gid?: number) =>
    chain.every((each) => ((each.gid === gid ? each.mode >> 3 : each.mode) & (each === own ? 0o4 : 0o1)) !== 0);
  if (canRead()) return {};
  const primaryGroupOf = (uid: number | undefined) => users.find((user) => user.uid === uid)?.gid;
  const ofOwner = own.uid === 0 ? 0 : primaryGroupOf(own.uid);
  // The owner may exist only in a container or in LDAP, and then any group could be the owner's.
  if (ofOwner === undefined) return undefined;
  const nameOf = (gid: number) => groups.find((group) => group.gid === gid)?.name ?? String(gid);
  const related = [0, ofOwner, primaryGroupOf(etcdUid)];
  const other = chain.find(({ gid }) => !related.includes(gid) && !serviceGroups.includes(nameOf(gid)) && canRead(gid));
  return other && { group: nameOf(other.gid) };
}

/** Stats the file, and then each directory above it except `/`. */
async function statUpwards(file: string, root: HostFilesystem) {
  const paths = [];
  for (let path = await root.canonical(file); path !== '/'; path = posix.dirname(path)) paths.push(path);
  return await Promise.all(paths.map((path) => root.once(async () => stat(await root.here(path)), `stat ${path}`)));
}
