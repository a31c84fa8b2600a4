/** Reports the data on this node's disk, and tries the members' peer URLs. */
import { stat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { omitUndefined } from '../../core/defined.ts';
import { findUnmountedFstabEntry } from '../../core/files/mount-table.ts';
import { clusterCreationTime, findClusterUidInChunk, kubeSystemKey } from '../../core/keyspace/cluster-uid.ts';
import { findRecoverySource } from '../../core/operation/plan.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import type { MemberDataCopy, NodeData } from '../../core/protocol/node-data.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import { readMembersFromDisk } from '../data-dir/stored-members.ts';
import { peerCredentials, probePeer } from '../etcd/ask-peer.ts';
import { askMember } from '../etcd/inspect-member.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { isAuthError } from '../etcd/silent-member.ts';
import { GrpcError } from '../grpc/session.ts';
import { hasMemberFolder } from '../host/fs/durable.ts';
import { findLockHolderPid } from '../host/fs/lock-holder.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { StaticPodManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { countAlteredValues } from './altered-values.ts';
import { backupLocations } from './found-backups/places.ts';
import { searchLocationsForBackups } from './found-backups/search.ts';
import { findEtcdIncludingStopped } from './inspect-for-operation.ts';
import type { InspectionDependencies } from './inspect-node.ts';
import { mountPoints } from './mounts.ts';
import { inspectDataCopy, readDatabaseSummary } from './read-copy.ts';

const answerWithinMs = 1_500;
/** As long as for the node's state, which shares the answer. */
const listWithinMs = 2_000;
const writeWithinMs = 3_000;
const searchWithinMs = 1_000;
const mostSetAside = 3;

/** Changes no data. @throws {Failure} if the node has no etcd. */
export async function inspectMemberData(parts: InspectionDependencies, triesWrite: boolean): Promise<NodeData> {
  const { store } = parts.operations;
  const root = parts.operations.root.cached();
  const { etcd, tls, inEffect } = await parts.etcd.find();
  const [live, replacement] = await Promise.all([liveIdentity(parts.etcd), store.lastDataReplacement()]);
  const folder = posix.join(etcd.dataDir, 'member');
  const hasData = await hasMemberFolder(await root.here(etcd.dataDir));
  const members = live?.members ?? (hasData ? await readMembersFromDisk(etcd, parts.operations) : []);
  const urls = new Set([
    ...members.flatMap(({ peerUrls }) => peerUrls),
    ...(inEffect?.has('initial-advertise-peer-urls') === true ? etcd.peerUrls : []),
  ]);
  const credentials = await peerCredentials(tls, root).catch(() => ({}));
  const files = await resolveMemberPaths(etcd, root);
  const [copy, alteredCount, setUpAt, setAside, missingMount, peers] = await Promise.all([
    hasData ? inspectDataCopy(folder, files, live !== undefined) : undefined,
    hasData && live?.hasQuorum !== true ? countAlteredValues(files) : undefined,
    readSetupTime(etcd, tls?.certFile, root),
    copiesSetAside(etcd, replacement?.journal.at(-1)?.at, root).catch(() => []),
    findMissingMount(etcd, parts),
    Promise.all([...urls].filter((url) => /^https?:/.test(url)).map((url) => probePeer(url, credentials))),
  ]);
  const own = copy && {
    ...copy,
    members,
    ...omitUndefined({ uid: live?.uid, createdAt: live?.createdAt, alteredCount }),
    ...omitUndefined({ recoveredFrom: replacement && findRecoverySource(replacement.plan, copy) }),
  };
  const writes = live?.hasQuorum === true ? await checkWrites(parts.etcd, own, triesWrite) : undefined;
  const listenPeerUrls = inEffect?.get('listen-peer-urls')?.split(',') ?? [];
  return {
    setAside,
    listenPeerUrls,
    peers,
    ...omitUndefined({ own, setUpAt, missingMount, writes, isServing: live?.hasQuorum }),
  };
}

/** Like `inspectMemberData`, but falls back to this manifest if the node has none for etcd. */
export function inspectDataWithManifest(
  parts: InspectionDependencies,
  manifest: StaticPodManifests['pods'][number] | undefined,
): Promise<NodeData> {
  const {
    etcd,
    operations: { root, node },
  } = parts;
  const manifests = manifest && { folder: posix.dirname(manifest.file), pods: [manifest], unreadable: [] };
  const find = () => findEtcdIncludingStopped(manifests, { find: () => etcd.find(), root, node });
  return inspectMemberData({ ...parts, etcd: { ...etcd, find } }, false);
}

async function liveIdentity(etcd: LocalEtcdAccessor) {
  try {
    const own = await etcd.endpoint();
    using client = new MemberClient(own);
    const [{ members }, read, namespace] = await Promise.all([
      askMember(own, 'members', listWithinMs),
      askMember(own, 'confirmRead'),
      client.keyValue(Buffer.from(kubeSystemKey), answerWithinMs).catch(() => undefined),
    ]);
    return {
      members,
      hasQuorum: 'revision' in read,
      uid: namespace && findClusterUidInChunk(namespace),
      createdAt: namespace && clusterCreationTime(namespace),
    };
  } catch {
    return undefined;
  }
}

/** A cheap check for `status`, which reads no log. @throws if etcd doesn't answer, or its database can't be read. */
export async function dropsWrites({ etcd, operations: { root } }: InspectionDependencies): Promise<boolean> {
  const { member } = await resolveMemberPaths((await etcd.find()).etcd, root);
  const { consistentIndex } = await readDatabaseSummary(join(member, 'snap/db'));
  using client = new MemberClient(await etcd.endpoint());
  return (await isLogBehind(client, consistentIndex)) && 'revision' in (await client.confirmRead(answerWithinMs));
}

/** @param appliedIndex must have been read before this call, so that a sound database can't be ahead. */
async function isLogBehind(client: MemberClient, appliedIndex = 0): Promise<boolean> {
  return (await client.status(answerWithinMs)).raftIndex < appliedIndex;
}

async function checkWrites(
  etcd: LocalEtcdAccessor,
  own: MemberDataCopy | undefined,
  triesWrite: boolean,
): Promise<NodeData['writes']> {
  try {
    using client = new MemberClient(await etcd.endpoint());
    if (await isLogBehind(client, own?.appliedIndex)) return 'dropped';
    if (!triesWrite) return undefined;
    // This request is logged and applied like a write.
    await client.alarms(writeWithinMs);
    return 'applied';
  } catch (thrown) {
    return thrown instanceof GrpcError && isAuthError(thrown) ? undefined : 'unconfirmed';
  }
}

async function copiesSetAside(
  etcd: EtcdSetup,
  since: string | undefined,
  root: HostFilesystem,
): Promise<MemberDataCopy[]> {
  const ownMember = await root.canonical(posix.join(etcd.dataDir, 'member'));
  const { candidates } = await searchLocationsForBackups(backupLocations(etcd, 'set-aside'), {
    root,
    ownMember,
    withinMs: searchWithinMs,
  });
  const folders = candidates.filter(({ kind, modifiedAt }) => kind === 'data-directory' && modifiedAt > (since ?? ''));
  const copies: MemberDataCopy[] = [];
  for (const { path } of folders.slice(0, mostSetAside)) {
    const member = await root.here(path);
    // A locked database belongs to another etcd on this node.
    if ((await findLockHolderPid(join(member, 'snap/db'), root)) === undefined)
      copies.push(await inspectDataCopy(path, { member, wal: join(member, 'wal') }, false));
  }
  return copies;
}

/** Ignores a systemd unit, which may have the date of its package. */
async function readSetupTime(
  { host, source }: EtcdSetup,
  certificate: string | undefined,
  root: HostFilesystem,
): Promise<string | undefined> {
  const files = [certificate ?? [], host === 'static-pod' || host === 'process' ? source : []].flat();
  const timeOf = async (file: string) => (await stat(await root.here(file))).mtime.toISOString();
  const times = await Promise.all(files.map((file) => timeOf(file).catch(() => [])));
  return times.flat().sort()[0];
}

async function findMissingMount(
  { dataDir, host }: EtcdSetup,
  { memory, operations: { root } }: InspectionDependencies,
): Promise<string | undefined> {
  // In local mode, the machine's fstab isn't the node's.
  const fstab = host === 'process' ? undefined : await root.readTextIfThere('/etc/fstab');
  return (
    (await memory.lostMount()) ??
    findUnmountedFstabEntry(await root.canonical(dataDir), fstab ?? '', await mountPoints(root))
  );
}
