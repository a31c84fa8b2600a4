/** Reports the data on this node's disk, and tries the members' peer URLs. */
import { stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { logStartsFromEmptyCluster } from '../../core/cluster/view/compare-data.ts';
import { openDatabase } from '../../core/data/database/open-database.ts';
import { type SnapshotSummary, readFileSummary } from '../../core/data/database/summary.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { findUnmountedFstabEntry, memoryMountOf } from '../../core/base/files/mount-table.ts';
import { openFile, type RandomAccessSource } from '../../core/base/files/source.ts';
import { findClusterOrigin, kubeSystemKey } from '../../core/data/keyspace/cluster-uid.ts';
import type { NodeState } from '../../core/cluster/operation/messages.ts';
import { findRecoverySource } from '../../core/cluster/operation/plan.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';
import { type MemberDataCopy, type NodeData, defaultDataDir } from '../../core/base/protocol/node-data.ts';
import { findAlteredValues } from '../../core/data/salvage/altered-values.ts';
import { summarizeWal } from '../../core/data/wal/outline.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import { readMemberWalFolder, type MemberDataPaths } from '../data-dir/member-files.ts';
import { readIfUnchanged } from '../data-dir/read-unchanged.ts';
import { readMembersFromDisk, membersFromSummary } from '../data-dir/stored-members.ts';
import { peerCredentials, probePeer } from '../etcd/ask-peer.ts';
import { askMember } from '../../core/cluster/etcd/inspect-member.ts';
import { openLiveDatabase } from '../../core/cluster/etcd/live-database.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { isAuthError } from '../../core/cluster/etcd/silent-member.ts';
import { GrpcError } from '../../core/cluster/grpc/session.ts';
import { hasMemberFolder } from '../host/fs/paths.ts';
import { findLockHolderPid } from '../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readProcessStartTime } from '../host/proc.ts';
import type { StaticPodManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { readClusterOrigin } from './cluster-identifiers.ts';
import { findDetachedData, type OpenData } from './detached-data.ts';
import { backupLocations, type SearchLocation } from './found-backups/locations.ts';
import { searchLocationsForBackups } from './found-backups/search.ts';
import { findEtcdIncludingStopped } from './inspect-for-operation.ts';
import type { InspectionDependencies } from './inspect-node.ts';
import { findMassDeletion } from './mass-deletion.ts';
import { mountPoints } from './mounts.ts';
import { isLeftInPlace, otherDataDirLocations, readCreationTime } from './other-data-dirs.ts';

const requestTimeoutMs = 1_500;
/** Must match the timeout in `inspectNodeState`, because both share one cached member list reply. */
const listTimeoutMs = 2_000;
const writeTimeoutMs = 3_000;
/**
 * The timeout for finding copies of the data. The search takes milliseconds, but the agent may be busy with other
 * checks.
 */
const searchTimeoutMs = 5_000;
const maxSetAsideCopies = 3;

/**
 * Inspects the member's data on this node, without changing it.
 * @throws {Failure} if the node has no etcd.
 */
export async function inspectMemberData(
  dependencies: InspectionDependencies,
  shouldTestWrite: boolean,
): Promise<NodeData> {
  const { store } = dependencies.operations;
  const root = dependencies.operations.root.cached();
  const { etcd, tls, activeOptions } = await dependencies.etcd.find();
  // Without a quorum, this read lasts until its timeout, so the peers are probed meanwhile.
  // Cannot reject unobserved: this promise never rejects.
  const pendingRead = confirmsRead(dependencies.etcd);
  const [liveState, lastDataReplacement, openData] = await Promise.all([
    fetchLiveState(dependencies.etcd),
    store.lastDataReplacement(),
    findDetachedData(dependencies.etcd, root),
  ]);
  const folder = posix.join(etcd.dataDir, 'member');
  const hasData = await hasMemberFolder(await root.localPath(etcd.dataDir));
  const members = liveState?.members ?? (hasData ? await readMembersFromDisk(etcd, dependencies.operations) : []);
  const peerUrlsToProbe = new Set([
    ...members.flatMap(({ peerUrls }) => peerUrls),
    ...(activeOptions?.has('initial-advertise-peer-urls') === true ? etcd.peerUrls : []),
  ]);
  const credentials = await peerCredentials(tls, root).catch(() => ({}));
  const files = await resolveMemberPaths(etcd, root);
  const memberDirCreatedAt = await readCreationTime(files.member);
  const search = { etcd, root, since: lastDataReplacement?.journal.at(-1)?.at };
  const searchForCopies = (locations: readonly SearchLocation[]): Promise<MemberDataCopy[]> =>
    findUnusedCopies(locations, search).catch(() => []);
  const inspectOwnFiles = async () => {
    // Read the files after etcd's answer, so that they have every write that the answer confirms.
    const hasQuorum = liveState && (await pendingRead);
    const [configuredCopy, offlineAlteredCount] = await Promise.all([
      hasData ? inspectDataCopy(folder, files, liveState !== undefined && openData === undefined) : undefined,
      hasData && hasQuorum !== true ? countAlteredValues(files) : undefined,
    ]);
    return { hasQuorum, configuredCopy, offlineAlteredCount };
  };
  const [ownFiles, setUpAt, setAsideCopies, missingMount, peerProbes, laterFolders, deletion] = await Promise.all([
    inspectOwnFiles(),
    readSetupTime(etcd, tls?.certFile, root),
    searchForCopies(backupLocations(etcd, 'set-aside')),
    findMissingMount(etcd, dependencies),
    Promise.all([...peerUrlsToProbe].filter((url) => /^https?:/.test(url)).map((url) => probePeer(url, credentials))),
    shouldTestWrite ? findLaterFolders(memberDirCreatedAt, search).catch(() => []) : [],
    shouldTestWrite && liveState ? searchHistory(dependencies.etcd).catch(() => undefined) : undefined,
  ]);
  const { hasQuorum, configuredCopy, offlineAlteredCount } = ownFiles;
  const activeCopy = openData === undefined ? configuredCopy : await inspectOpenData(openData, etcd, root);
  const detached = openData && { ...openData.detached, ...omitUndefined({ next: configuredCopy }) };
  // If etcd's data is missing or new, also search the default data directory. A mistake in the manifest may have
  // pointed etcd at an empty folder elsewhere.
  const mayUseWrongFolder =
    etcd.host === 'static-pod' &&
    etcd.dataDir !== defaultDataDir &&
    (activeCopy === undefined || logStartsFromEmptyCluster(activeCopy));
  if (mayUseWrongFolder && setAsideCopies.length === 0) {
    const defaultDirCopies = await searchForCopies([{ folder: defaultDataDir, depth: 1 }]);
    // Ignore data that was written before this node was set up, since it belongs to an earlier cluster.
    setAsideCopies.push(...defaultDirCopies.filter(({ writtenAt = '' }) => writtenAt > (setUpAt ?? '')));
  }
  // Scan the running member for corrupt values, because comparing hashes misses a corrupt value that etcd has copied to
  // the other members. The scan is expensive, so skip it if the cluster looks healthy.
  const isSuspect = peerProbes.some(({ result }) => result !== 'answers') || hasFoundAlteredValues;
  const liveAlteredCount =
    shouldTestWrite && hasQuorum === true && isSuspect ? await countAlteredValues(files, dependencies.etcd) : undefined;
  const alteredCount = openData === undefined ? (offlineAlteredCount ?? liveAlteredCount) : undefined;
  const ownCopy = activeCopy && {
    ...activeCopy,
    members,
    ...liveState?.origin,
    ...omitUndefined({ alteredCount }),
    ...(liveAlteredCount !== undefined && { servesAlteredValues: true }),
    ...omitUndefined({
      recoveredFrom: lastDataReplacement && findRecoverySource(lastDataReplacement.plan, activeCopy),
    }),
  };
  const writeStatus = hasQuorum === true ? await checkWrites(dependencies.etcd, ownCopy, shouldTestWrite) : undefined;
  const listenPeerUrls = activeOptions?.get('listen-peer-urls')?.split(',') ?? [];
  const folderChangedAt = await readWriteTime(etcd.dataDir, root);
  return {
    dataDir: etcd.dataDir,
    setAside: setAsideCopies.filter((otherCopy) => otherCopy.folder !== activeCopy?.folder),
    ...(laterFolders.length > 0 && { laterFolders }),
    listenPeerUrls,
    peers: peerProbes,
    ...omitUndefined({
      own: ownCopy,
      ownSince: memberDirCreatedAt,
      folderChangedAt,
      detached,
      deletion,
      setUpAt,
      joinedAt: await readJoinTime(etcd, root),
      volatile: await findVolatileFolder(etcd, root),
      missingMount,
      writes: writeStatus,
      isServing: hasQuorum,
    }),
  };
}

/**
 * Inspects data that was moved or deleted while etcd had it open. If the folder was deleted, only the database is still
 * readable.
 */
async function inspectOpenData(
  { detached: { folder }, database }: OpenData,
  { dataDir }: EtcdSetup,
  root: HostFilesystem,
): Promise<MemberDataCopy> {
  const memberDir = folder === undefined ? database : await root.localPath(folder);
  const files = { member: memberDir, wal: join(memberDir, 'wal'), database };
  return await inspectDataCopy(folder ?? posix.join(dataDir, 'member'), files, true);
}

/** Like `inspectMemberData`, but falls back to this manifest if the node has none for etcd. */
export function inspectDataWithManifest(
  dependencies: InspectionDependencies,
  manifest: StaticPodManifests['pods'][number] | undefined,
): Promise<NodeData> {
  const {
    etcd,
    operations: { root, node },
  } = dependencies;
  const manifests = manifest && { folder: posix.dirname(manifest.file), pods: [manifest], unreadable: [] };
  const find = () => findEtcdIncludingStopped(manifests, { find: () => etcd.find(), root, node });
  return inspectMemberData({ ...dependencies, etcd: { ...etcd, find } }, false);
}

/** Whether a quorum confirms a read. Undefined if the member can't be asked. Never rejects. */
async function confirmsRead(etcd: LocalEtcdAccessor): Promise<boolean | undefined> {
  try {
    return 'revision' in (await askMember(await etcd.endpoint(), 'confirmRead'));
  } catch {
    return undefined;
  }
}

async function searchHistory(etcd: LocalEtcdAccessor): Promise<NodeData['deletion']> {
  using client = new MemberClient(await etcd.endpoint());
  return await findMassDeletion(client);
}

async function fetchLiveState(etcd: LocalEtcdAccessor) {
  try {
    const endpoint = await etcd.endpoint();
    using client = new MemberClient(endpoint);
    const [{ members }, namespace] = await Promise.all([
      askMember(endpoint, 'members', listTimeoutMs),
      client.keyValue(Buffer.from(kubeSystemKey), requestTimeoutMs).catch(() => undefined),
    ]);
    return { members, origin: namespace && findClusterOrigin(namespace) };
  } catch {
    return undefined;
  }
}

/**
 * Whether the member silently drops writes because its database is ahead of its raft log. Doesn't read the log files,
 * so it is cheap enough for `status`.
 * @throws if etcd doesn't answer, or its database can't be read.
 */
export async function dropsWrites({ etcd, operations: { root } }: InspectionDependencies): Promise<boolean> {
  const { member: memberDir } = await resolveMemberPaths((await etcd.find()).etcd, root);
  const { consistentIndex } = await readFileSummary(join(memberDir, 'snap/db'));
  using client = new MemberClient(await etcd.endpoint());
  return (await isLogBehind(client, consistentIndex)) && 'revision' in (await client.confirmRead(requestTimeoutMs));
}

/**
 * Whether the raft log ends before the last entry that the database has applied.
 * @param appliedIndex must be read before this call, or an intact database could appear to be ahead of the log.
 */
async function isLogBehind(client: MemberClient, appliedIndex = 0): Promise<boolean> {
  return (await client.status(requestTimeoutMs)).raftIndex < appliedIndex;
}

async function checkWrites(
  etcd: LocalEtcdAccessor,
  ownCopy: MemberDataCopy | undefined,
  shouldTestWrite: boolean,
): Promise<NodeData['writes']> {
  try {
    using client = new MemberClient(await etcd.endpoint());
    if (await isLogBehind(client, ownCopy?.appliedIndex)) return 'dropped';
    if (!shouldTestWrite) return undefined;
    // Test writes by listing alarms, which goes through the raft log like a write but changes nothing.
    await client.alarms(writeTimeoutMs);
    return 'applied';
  } catch (error) {
    return error instanceof GrpcError && isAuthError(error) ? undefined : 'unconfirmed';
  }
}

interface CopySearch {
  readonly etcd: EtcdSetup;
  readonly root: HostFilesystem;
  /** Folders that haven't been written since this time are skipped. */
  readonly since: string | undefined;
  /** Selects `member` folders by their local path, before their data is read. */
  readonly isWanted?: (memberDir: string) => Promise<boolean>;
}

async function findLaterFolders(ownSince: string | undefined, search: CopySearch): Promise<MemberDataCopy[]> {
  if (ownSince === undefined) return [];
  const isWanted = async (memberDir: string) =>
    ((await readCreationTime(memberDir)) ?? '') > ownSince && (await isLeftInPlace(memberDir));
  return await findUnusedCopies(await otherDataDirLocations(search.etcd, search.root), { ...search, isWanted });
}

async function findUnusedCopies(
  locations: readonly SearchLocation[],
  { etcd, root, since, isWanted }: CopySearch,
): Promise<MemberDataCopy[]> {
  const ownMemberDir = await root.canonical(posix.join(etcd.dataDir, 'member'));
  const { candidates } = await searchLocationsForBackups(locations, {
    root,
    ownMember: ownMemberDir,
    timeoutMs: searchTimeoutMs,
    isCandidate: () => false,
  });
  const folders = candidates.filter(({ kind, modifiedAt }) => kind === 'data-directory' && modifiedAt > (since ?? ''));
  const copies: MemberDataCopy[] = [];
  for (const { path } of folders) {
    if (copies.length === maxSetAsideCopies) break;
    const memberDir = await root.localPath(path);
    if ((await isWanted?.(memberDir)) === false) continue;
    // A locked database belongs to another etcd on this node.
    if ((await findLockHolderPid(join(memberDir, 'snap/db'), root)) === undefined) {
      const copy = await inspectDataCopy(path, { member: memberDir, wal: join(memberDir, 'wal') }, false);
      copies.push({ ...copy, ...((await isLeftInPlace(memberDir)) && { isLeftInPlace: true }) });
    }
  }
  return copies;
}

/**
 * Estimates when the node was set up, from the modification times of etcd's certificate and configuration. Ignores
 * systemd units, whose time may come from their package.
 */
async function readSetupTime(
  { host, source }: EtcdSetup,
  certFile: string | undefined,
  root: HostFilesystem,
): Promise<string | undefined> {
  const files = [certFile ?? [], host === 'static-pod' || host === 'process' ? source : []].flat();
  const times = await Promise.all(files.map((file) => readWriteTime(file, root)));
  return times.filter((time) => time !== undefined).sort()[0];
}

/**
 * kubeadm points kubelet.conf at the kubelet's rotating certificate only once the cluster has issued one. Before that,
 * the file has an embedded certificate, and is older than the cluster.
 */
async function readJoinTime({ host }: EtcdSetup, root: HostFilesystem): Promise<string | undefined> {
  const file = '/etc/kubernetes/kubelet.conf';
  const text = host === 'static-pod' ? await root.readTextIfExists(file).catch(() => undefined) : undefined;
  return text?.includes('kubelet-client-current.pem') === true ? await readWriteTime(file, root) : undefined;
}

async function findVolatileFolder(
  { host, dataDir, source, configFile = source }: EtcdSetup,
  root: HostFilesystem,
): Promise<NodeData['volatile']> {
  // A cluster in local mode is meant to be temporary.
  if (host === 'process') return undefined;
  const path = await root.canonical(dataDir);
  const memoryMount = memoryMountOf(path, (await root.readTextIfExists('/proc/1/mountinfo')) ?? '');
  if (memoryMount === undefined && !path.startsWith('/tmp/')) return undefined;
  const [boot, editedAt] = await Promise.all([readProcessStartTime(root, 1), readWriteTime(configFile, root)]);
  const wasInUse = boot !== undefined && editedAt !== undefined && editedAt < boot.startedAt;
  return {
    folder: memoryMount ?? '/tmp',
    isInMemory: memoryMount !== undefined,
    ...(wasInUse && { emptiedAt: boot.startedAt }),
  };
}

function readWriteTime(path: string, root: HostFilesystem): Promise<string | undefined> {
  return root
    .localPath(path)
    .then(stat)
    .then(
      ({ mtime }) => mtime.toISOString(),
      () => undefined,
    );
}

async function findMissingMount(
  { dataDir, host }: EtcdSetup,
  { logTracker, operations: { root } }: InspectionDependencies,
): Promise<string | undefined> {
  // Ignore /etc/fstab in local mode, where it describes the shared machine rather than this node.
  const fstab = host === 'process' ? undefined : await root.readTextIfExists('/etc/fstab');
  return (
    (await logTracker.lostMount()) ??
    findUnmountedFstabEntry(await root.canonical(dataDir), fstab ?? '', await mountPoints(root))
  );
}

const checkTimeoutMs = 8_000;
/**
 * How long to cache a scan's result, since a repair inspects each node several times in a row. The result must expire,
 * because a failing disk can corrupt a file without changing its ctime.
 */
const scanCacheMs = 120_000;

let cachedScan:
  | { readonly key: string; readonly untilMs: number; readonly count: Promise<number | undefined> }
  | undefined;
/**
 * Prevents overlapping scans. While the database is being written, its cache key keeps changing, so every request would
 * otherwise start a scan.
 */
let isScanning = false;
/** Whether the last scan found altered values. If so, we keep scanning even after all members are reachable again. */
let hasFoundAlteredValues = false;

/**
 * Counts the values in the database that differ from those in the write-ahead log.
 * @returns undefined if there are none, or if the check was not possible.
 */
async function countAlteredValues(
  files: MemberDataPaths,
  runningEtcd?: InspectionDependencies['etcd'],
): Promise<number | undefined> {
  const stats = await stat(join(files.member, 'snap/db'), { bigint: true }).catch(() => undefined);
  if (stats === undefined) return undefined;
  const key = `${files.member} ${stats.ino} ${runningEtcd === undefined ? stats.ctimeNs : `serving ${stats.birthtimeNs}`}`;
  if (cachedScan?.key !== key || performance.now() > cachedScan.untilMs) {
    if (isScanning) return undefined;
    isScanning = true;
    const count = (
      runningEtcd === undefined ? compareIdleDatabaseWithLog(files) : compareLiveDatabaseWithLog(files, runningEtcd)
    )
      .catch(() => undefined)
      .finally(() => (isScanning = false));
    cachedScan = { key, untilMs: performance.now() + scanCacheMs, count };
  }
  const count = await cachedScan.count;
  hasFoundAlteredValues = count !== undefined;
  return count;
}

function compareIdleDatabaseWithLog(files: MemberDataPaths): Promise<number | undefined> {
  return readIfUnchanged(join(files.member, 'snap'), { isOpen: false }, async () => {
    await using source = await openFile(join(files.member, 'snap/db'));
    return await compareWithLog(source, files, AbortSignal.timeout(checkTimeoutMs));
  });
}

async function compareLiveDatabaseWithLog(
  files: MemberDataPaths,
  etcd: InspectionDependencies['etcd'],
): Promise<number | undefined> {
  const [endpoint, signal] = [await etcd.endpoint(), AbortSignal.timeout(checkTimeoutMs)];
  using client = new MemberClient(endpoint);
  await using database = await openLiveDatabase(endpoint, (await client.status(requestTimeoutMs)).dbSize, signal);
  if (database === undefined) return undefined;
  const source = database.source();
  const count = await compareWithLog(source, files, signal);
  await source.assertUnchanged();
  return count;
}

async function compareWithLog(
  source: RandomAccessSource,
  files: MemberDataPaths,
  signal: AbortSignal,
): Promise<number | undefined> {
  const { length } = await findAlteredValues(await openDatabase(source), await readMemberWalFolder(files), signal);
  return length === 0 ? undefined : length;
}

/** Describes the data of a member that a fence keeps stopped. `inspectMemberData` finds no etcd on such a node. */
export async function inspectFencedCopy(
  { etcd, raft }: NodeState,
  root: HostFilesystem,
): Promise<MemberDataCopy | undefined> {
  if (etcd === undefined || raft === undefined) return undefined;
  return await inspectDataCopy(posix.join(etcd.dataDir, 'member'), await resolveMemberPaths(etcd, root), false);
}

const uidTimeoutMs = 2_000;

/**
 * Describes the data in a `member` folder, however damaged it is.
 * @param folder the path of `files.member` on the host.
 * @param isLive whether etcd responds. If so, the cluster's UID is omitted, because asking etcd for it is faster than
 * searching the files.
 */
export async function inspectDataCopy(
  folder: string,
  files: MemberDataPaths & { readonly database?: string },
  isLive: boolean,
): Promise<MemberDataCopy> {
  const { database = join(files.member, 'snap/db') } = files;
  const summary = await readFileSummary(database).catch(() => undefined);
  const revision = summary && Math.max(1, summary.revision, summary.compactedRevision ?? 0);
  const appliedIndex = summary?.consistentIndex;
  const [walSummary, origin, databaseStats] = await Promise.all([
    readMemberWalFolder(files)
      .then((wal) => summarizeWal(wal, { appliedIndex: appliedIndex ?? 0, isLive }))
      .catch(() => undefined),
    isLive ? undefined : readClusterOrigin(files, uidTimeoutMs),
    stat(database).catch(() => undefined),
  ]);
  // Count the entries that are neither applied to the database nor in the part of the log that we read. Nearly every
  // entry is a write, so each counts as one revision in `newestRevision`.
  const unreadCount = Math.max(0, (walSummary?.outline.from ?? 0) - 1 - (appliedIndex ?? 0));
  return {
    folder,
    ...walSummary?.ids,
    ...origin,
    removed: [...new Set([...(summary?.removedMembers ?? []), ...(walSummary?.forcedOut ?? [])])],
    ...(summary !== undefined && hasGhostMembers(summary, walSummary?.forcedOut ?? [])
      ? { hasGhostMembers: true }
      : {}),
    newestRevision: (revision ?? 1) + unreadCount + (walSummary?.unappliedCount ?? 0),
    ...omitUndefined({
      members: membersFromSummary(summary),
      revision,
      appliedIndex,
      appliedTerm: summary?.term,
      lastEntry: walSummary?.lastEntry,
      log: walSummary?.outline,
      firstRanAt: walSummary?.firstRanAt,
    }),
    ...omitUndefined({ writtenAt: databaseStats?.mtime.toISOString() }),
  };
}

function hasGhostMembers({ members, confState }: SnapshotSummary, forciblyRemovedIds: readonly string[]): boolean {
  // After a restore, the database still lists the old cluster's voters until the next membership change. Running a
  // single member with --force-new-cluster isn't such a change.
  const hasOldVoters = members.length === 1 && confState?.voters.some((id) => id !== members[0]?.id) === true;
  return hasOldVoters || members.some(({ id }) => forciblyRemovedIds.includes(id));
}
