import { posix } from 'node:path';
import { memberDamagedFailure } from '../../core/data/database/member-damaged.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { CommonQuery } from '../../core/api/routes/query.ts';
import { advise, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { once } from '../../core/base/async/once.ts';
import type { EtcdProcess, MembersReply } from '../../core/base/protocol/messages.ts';
import type { LogsQuery } from '../../core/base/protocol/paths.ts';
import { sortLoopbackLast, isLoopback } from '../../core/base/network/url.ts';
import { findApiServer } from '../api-server/api-server.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { MemberAdmission } from '../../core/cluster/etcd/admission.ts';
import { credentialsFor } from '../etcd/credentials.ts';
import { inspectMembers } from '../../core/cluster/etcd/inspect-member.ts';
import { openLiveKeyStream, type LiveKeyStream } from '../../core/cluster/etcd/live-keys.ts';
import { type MemberEndpoint, isReadConfirmedByQuorum, MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { DatabaseDamageMarker } from '../host/damage-mark.ts';
import { HostFilesystem, type HostNode } from '../host/fs/root.ts';
import { openScratchFile } from '../../core/base/files/unlinked-file.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { detectEtcd, listEtcdsAndInstallers, type NodeEtcdInventory } from './detect.ts';
import type { EtcdRuntimeDriver, DetectedEtcdConfig } from './driver.ts';
import { findUnlinkedDatabase } from './open-files.ts';
import { openEtcdInstanceCache } from './other-etcds.ts';
import { createMissingManifestDriver } from './static-pod.ts';
import type { ServedMember } from '../../core/api/member/served-member.ts';

type AccessorOptions = Pick<AgentConfiguration, 'node' | 'hostRoot' | 'processDirectory'> &
  Partial<Pick<AgentConfiguration, 'stateDirectory' | 'etcd'>>;

/** Creates the resources shared by all of this agent's etcd endpoints, whichever etcd they connect to. */
function createSharedResources({ stateDirectory }: AccessorOptions) {
  const openScratch = async (sizeBytes: number) =>
    stateDirectory === undefined ? undefined : await openScratchFile(stateDirectory, sizeBytes);
  return { admission: new MemberAdmission(), openScratch };
}

/** Gives the agent's routes access to this node's etcd. Detects how etcd is run, and picks the matching credentials. */
export function createLocalEtcdAccessor(
  options: AccessorOptions,
  isCached = false,
  sharedResources = createSharedResources(options),
): LocalEtcdAccessor {
  const { node, hostRoot, processDirectory, stateDirectory, etcd: selector } = options;
  const root = isCached ? new HostFilesystem(hostRoot).cached() : new HostFilesystem(hostRoot);
  const otherEtcds = stateDirectory === undefined ? undefined : openEtcdInstanceCache(stateDirectory);
  const maybeCache = <Value>(read: () => Promise<Value>) => (isCached ? once(read) : read);
  // One cached accessor per cached view of the file system, so that callers who share a view also share the detected
  // etcd.
  const cachedAccessors = new WeakMap<HostFilesystem, LocalEtcdAccessor>();
  const detectDriver = maybeCache(() => detectEtcd({ root, node, processDirectory, selector, otherEtcds }));
  const databasePathIn = (dataDir: string) => root.localPath(posix.join(dataDir, 'member/snap/db'));
  const findDatabase = async () => databasePathIn((await (await detectDriver()).find()).etcd.dataDir);
  const damageMarker =
    stateDirectory === undefined ? undefined : new DatabaseDamageMarker(stateDirectory, findDatabase);
  const baseAccessor = {
    find: async () => (await detectDriver()).find(),
    process: maybeCache(async () => (await detectDriver()).state()),
  };
  return {
    ...baseAccessor,
    damage: damageMarker,
    admission: sharedResources.admission,
    remote: async () => ({ ...(await findRemoteMemberEndpoint({ root, node })), ...sharedResources }),
    listInventory: maybeCache(() => listEtcdsAndInstallers({ root, node, processDirectory })),
    cached: () => {
      const cachedAccessor =
        cachedAccessors.get(root.cached()) ?? createLocalEtcdAccessor(options, true, sharedResources);
      cachedAccessors.set(root.cached(), cachedAccessor);
      return cachedAccessor;
    },
    endpoint: maybeCache(async () => {
      const { etcd, tls } = await (await detectDriver()).find();
      const url = etcd.clientUrl;
      return {
        url,
        isShared: isCached,
        credentials: await credentialsFor(url, tls, root),
        findDatabase: () => databasePathIn(etcd.dataDir),
        findUnlinked: async () => findUnlinkedDatabase(await databasePathIn(etcd.dataDir), baseAccessor, root),
        quotaBytes: etcd.quotaBytes,
        ...sharedResources,
        onChecked: async (why) => await damageMarker?.record(why),
        ...(etcd.others === undefined || selector !== undefined ? {} : { excludedEtcds: etcd.others.map(etcdFlagOf) }),
      };
    }),
    logs: async function* (query, signal) {
      const log = (await detectDriver().catch((error: unknown) => fallbackLogDriver(error, root, node))).logs({
        ...query,
        signal,
      });
      for await (const chunk of log as AsyncIterable<Buffer | string>) yield Buffer.from(chunk);
    },
    // Pass no state directory, so that a one-off request can't change the saved list of etcds that don't belong to the
    // cluster.
    select: (etcd) => createLocalEtcdAccessor({ node, hostRoot, processDirectory, etcd }, false, sharedResources),
  };
}

/** The value for `--etcd`: the file name of the unit or manifest. */
function etcdFlagOf({ source }: { readonly source: string }): string {
  return posix.basename(source);
}

/**
 * If etcd wasn't found, returns a driver that can still read its container logs. The logs remain after the manifest has
 * been moved away, which is when they are needed most.
 */
function fallbackLogDriver(error: unknown, root: HostFilesystem, node: string): EtcdRuntimeDriver {
  if (error instanceof Failure && error.reason === 'etcd-not-found') return createMissingManifestDriver({ root, node });
  throw error;
}

/**
 * etcd on this node, however it is run. Inspected again for every request, because manifests and certificates change
 * while the agent runs.
 */
export interface LocalEtcdAccessor {
  /** @throws {Failure} such as `etcd-not-found`, listing the places searched. */
  find(): Promise<DetectedEtcdConfig>;
  /** How to connect. @throws {Failure} naming the unusable certificate. */
  endpoint(): Promise<MemberEndpoint>;
  /** Finds a member of the external etcd that this node's API server uses. */
  readonly remote?: () => Promise<MemberEndpoint>;
  process(): Promise<EtcdProcess>;
  logs(query: LogsQuery, signal: AbortSignal): AsyncIterable<Buffer>;
  /** Records whether etcd's database has failed the page check. Only available for the cluster's own etcd. */
  readonly damage?: DatabaseDamageMarker | undefined;
  readonly admission?: MemberAdmission;
  /** Lists all etcds and installers on this node. */
  readonly listInventory?: () => Promise<NodeEtcdInventory>;
  /** The same etcd, with its configuration and its process read only once. */
  readonly cached?: () => LocalEtcdAccessor;
  /** Selects another etcd on this node by address, unit or manifest. Absent in local mode. */
  readonly select?: (selector: string) => LocalEtcdAccessor;
}

/** The etcd that a request refers to: the API server's, unless the query names another. */
export function selectEtcdFromQuery(etcd: LocalEtcdAccessor, { etcd: selector }: CommonQuery): LocalEtcdAccessor {
  return selector === undefined || etcd.select === undefined ? etcd : etcd.select(selector);
}

/** The member to read from: this node's own, or a member of the external etcd that its API server uses. */
export async function localOrRemoteMemberEndpoint(
  etcd: LocalEtcdAccessor,
): Promise<MemberEndpoint & { readonly isRemote?: true }> {
  try {
    return await etcd.endpoint();
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'etcd-external' || etcd.remote === undefined) throw error;
    return { ...(await etcd.remote()), isRemote: true };
  }
}

export function servedMemberOf(etcd: LocalEtcdAccessor, node: string): ServedMember {
  return {
    node,
    own: (query) => selectEtcdFromQuery(etcd, query).endpoint(),
    ownOrRemote: (query) => localOrRemoteMemberEndpoint(selectEtcdFromQuery(etcd, query)),
  };
}

/** The member list from `localOrRemoteMemberEndpoint`. */
export async function listMembersFromAnyEndpoint(etcd: LocalEtcdAccessor, node: string): Promise<MembersReply> {
  const member = await localOrRemoteMemberEndpoint(etcd);
  return { ...(await inspectMembers(member, node)), ...omitUndefined({ isRemote: member.isRemote }) };
}

export async function listAllKeys(etcd: LocalEtcdAccessor, node: string, signal: AbortSignal): Promise<LiveKeyStream> {
  // Check for known damage first: etcd reads every page to list all keys, and crashes on a bad one.
  const damage = await etcd.damage?.current();
  if (damage !== undefined) throw memberDamagedFailure(node, damage.why);
  return await openLiveKeyStream(await localOrRemoteMemberEndpoint(etcd), { node, signal });
}

/**
 * Returns the dependencies with an etcd accessor that reads etcd's configuration and process only once. Use only
 * for read-only requests.
 */
export function withCachedEtcd<Dependencies extends { readonly etcd: Pick<LocalEtcdAccessor, 'cached'> }>(
  dependencies: Dependencies,
): Dependencies {
  return { ...dependencies, etcd: dependencies.etcd.cached?.() ?? dependencies.etcd };
}

const requestTimeoutMs = 1_000;

/**
 * Gets the member list through any of the API server's --etcd-servers, with its client certificate, and returns the
 * endpoint of a member that confirms reads. Prefers the member's own address to a load balancer's, which may send
 * each connection to another member.
 * @throws {Failure} `etcd-silent`.
 */
async function findRemoteMemberEndpoint({ root, node }: HostNode): Promise<MemberEndpoint> {
  const { etcdServers = '', etcdTls } = (await findApiServer(await readManifests(root), { root, node })) ?? {};
  const servers = etcdServers.split(',').filter(Boolean);
  const [ca, certificate, key] = await Promise.all(
    [etcdTls?.caFile, etcdTls?.certFile, etcdTls?.keyFile].map(async (file) =>
      file === undefined ? undefined : await root.readFile(file),
    ),
  );
  const endpointAt = (url: string): MemberEndpoint => ({ url, credentials: omitUndefined({ ca, certificate, key }) });
  const listMembersAt = async (url: string) => {
    using client = new MemberClient(endpointAt(url));
    return { url, ...(await client.members(requestTimeoutMs)) };
  };
  const confirmReadAt = async (url: string) => {
    using client = new MemberClient(endpointAt(url));
    if (!isReadConfirmedByQuorum(await client.confirmRead(requestTimeoutMs))) {
      throw new Error('it does not confirm reads');
    }
    return url;
  };
  const memberList = await Promise.any(servers.map(listMembersAt)).catch((error: unknown) => {
    const errors: unknown[] = error instanceof AggregateError ? error.errors : [];
    throw new Failure({
      reason: 'etcd-silent',
      what: 'the external etcd does not answer',
      node,
      why: servers.map((url, index) => `${url}: ${messageOf(errors[index])}`).join('; '),
      next: advise`$ kubectl etcd doctor`,
    });
  });
  const memberUrls = memberList.members.flatMap(({ clientUrls }) => sortLoopbackLast(clientUrls).slice(0, 1));
  return endpointAt(
    await Promise.any(memberUrls.filter((url) => !isLoopback(url)).map(confirmReadAt)).catch(() => memberList.url),
  );
}
