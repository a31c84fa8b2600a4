import { posix, join } from 'node:path';
import { Database } from '../../core/data/bbolt/database.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { dataVersionOf } from '../../core/base/versions/etcd-versions.ts';
import { Failure, catchFailure, messageOf } from '../../core/base/errors/failure.ts';
import { yamlLimitBytes } from '../../core/base/files/bounded-yaml.ts';
import type { NodeState } from '../../core/cluster/operation/messages.ts';
import type { EtcdFlags } from '../../core/cluster/operation/plan.ts';
import { type Workload, workloadName } from '../../core/cluster/operation/workload.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';
import { readClusterApiOwner } from '../../core/backups/survey/cluster-api.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { readEncryptionConfiguration } from '../api-server/encryption-config.ts';
import { etcdServersFileOf, withEtcdServers } from '../api-server/etcd-servers.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { createEtcdFlagEditor, dryRunFlagEdit } from '../control/etcd-configuration.ts';
import { findWorkloadStopBlockers } from '../control/stop-blockers.ts';
import {
  resolveStoredMembers,
  membersFromSummary,
  readDatabaseSummary,
  readIdleDatabase,
} from '../data-dir/stored-members.ts';
import { findEtcdProgram } from '../etcd-tools/find-etcd.ts';
import { findBestRestoreTool } from '../etcd-tools/find-tool.ts';
import { toMemberStatus, askMember } from '../../core/cluster/etcd/inspect-member.ts';
import type { MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import type { StatusReply } from '../../core/cluster/etcd/messages.ts';
import { memberNotRespondingFailure } from '../../core/cluster/etcd/silent-member.ts';
import { readFilesystemStats } from '../host/fs/disk.ts';
import { hasMemberFolder, pathSizeBytes, pathExists } from '../host/fs/paths.ts';
import { findFullDisks } from '../host/fs/full-disks.ts';
import { fileHash, type HostNode, type HostFilesystem } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { openRuntime } from '../runtime/cri.ts';
import { readManifests, withStoppedManifests, type StaticPodManifests } from '../runtime/manifest-directory.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';
import { openEtcdInstanceCache } from '../setups/other-etcds.ts';
import { filterEtcdManifests, readEtcdManifest } from '../setups/static-pod.ts';
import { listAddOns } from './add-ons.ts';
import { findBareMachine } from '../setups/bare-machine.ts';
import { findInvalidCertificates } from './check-certificates.ts';
import { etcdVersionOf, type VersionSources } from './etcd-version.ts';
import { readRaftState } from './inspect-raft.ts';
import { mountPoints, validateSeparateWalDir } from './mounts.ts';
import { findRunningKubeadm } from './running-kubeadm.ts';
import { inspectSharedKeys } from './shared-keys.ts';
import { listControlPlaneWorkloads, isSamePod, listEtcdAndControlPlane, retainedFilesFolderName } from './workloads.ts';

const requestTimeoutMs = 2_000;

export interface NodeStateDependencies extends HostNode, VersionSources {
  readonly stateDirectory: string;
  readonly find: () => Promise<Pick<DetectedEtcdConfig, 'etcd' | 'tls' | 'obstacles'>>;
  readonly endpoint: () => Promise<MemberEndpoint>;
  readonly run: HostCommandRunner;
  readonly openOperation: () => Promise<string | undefined>;
  /**
   * Workloads that a fence or an operation has stopped by moving their manifests aside. They are inspected as if the
   * manifests were still in place.
   */
  readonly stoppedWorkloads: () => Promise<readonly Workload[]>;
  /** A manifest that isn't written yet, to inspect as if it were. */
  readonly draftManifest?: StaticPodManifests['pods'][number] | undefined;
}

/** Collects everything about this node that planning needs. Writes only to the agent's own state directory. */
export async function inspectNodeState(dependencies: NodeStateDependencies): Promise<NodeState> {
  const { node } = dependencies;
  const stoppedWorkloads = await dependencies.stoppedWorkloads();
  const manifests = await readManifestsIncludingStopped(dependencies, stoppedWorkloads);
  const openOperation = await dependencies.openOperation();
  const [apiServer, etcdServers, kubeadm] = await Promise.all([
    findApiServer(manifests, dependencies),
    etcdServersOf(manifests, stoppedWorkloads, dependencies),
    findRunningKubeadm(dependencies.root),
  ]);
  const baseState = {
    node,
    addOns: await listAddOns(manifests, dependencies),
    ...omitUndefined({ openOperation, kubeadm }),
    ...(apiServer === undefined ? {} : { apiServer: apiServer.endpoint, ...(await inspectEncryption(dependencies)) }),
    ...omitUndefined({ etcdServers, kubernetesVersion: apiServer?.version }),
  };
  try {
    const { etcd, tls, obstacles = [] } = await findEtcdIncludingStopped(manifests, dependencies);
    const { reply: statusReply, ...liveState } = await fetchLiveMembership(dependencies);
    const isIdle = liveState.members === undefined || liveState.status?.leader === '0';
    const databaseSummary = isIdle ? await readDatabaseSummary(etcd, dependencies) : undefined;
    const dataVersion = databaseSummary && dataVersionOf(databaseSummary);
    const clusterApi =
      databaseSummary &&
      (await readIdleDatabase(etcd, dependencies, async (source) => readClusterApiOwner(await Database.open(source))));
    const members = liveState.members ?? membersFromSummary(databaseSummary);
    const versions = { reportedVersion: liveState.status?.version, dataVersion };
    const etcdVersion = await etcdVersionOf(etcd, versions, dependencies);
    const [directories, imageDisk, raft, tools, { workloads, configuration }, invalidCertificates] = await Promise.all([
      inspectDataDirectories(etcd, manifests, dependencies),
      inspectImageFilesystem(etcd, dependencies),
      readRaftState(etcd, statusReply, dependencies),
      findTools(etcdVersion, etcd, dependencies),
      listEtcdAndControlPlane(etcd, manifests, dependencies).then(async (nodeWorkloads) => ({
        workloads: nodeWorkloads,
        configuration: await hashConfigurationFiles(nodeWorkloads, dependencies),
      })),
      findInvalidCertificates([...etcdCertificateFiles(tls), ...(apiServer?.certificates ?? [])], dependencies),
    ]);
    const currentWorkloads = workloads.map(
      (workload) => stoppedWorkloads.find((other) => isSamePod(workload, other)) ?? workload,
    );
    // Find anything that would prevent stopping, restarting or reconfiguring etcd. A draft manifest skips the check for
    // editable flags, because it has no file yet and already has the right flags.
    const blockers = await Promise.all([
      findWorkloadStopBlockers(currentWorkloads, dependencies),
      findFullDisks(directories, dependencies),
    ]);
    const flagsNotEditableReason =
      dependencies.draftManifest === undefined
        ? await whyFlagsNotEditable(currentWorkloads, dependencies.root)
        : undefined;
    return {
      ...baseState,
      ...liveState,
      ...raft,
      ...tools,
      etcd,
      places: directories,
      sharedKeys: await inspectSharedKeys({ etcd, tls }, apiServer, dependencies.root),
      workloads: currentWorkloads,
      configuration,
      ...omitUndefined({ etcdFlagsFixed: flagsNotEditableReason }),
      obstacles: [
        ...obstacles.map((obstacle) => failureToRecord(obstacle, node)),
        ...invalidCertificates,
        ...blockers.flat().map((failure) => failureToRecord(failure, node)),
      ],
      ...(await resolveStoredMembers(
        etcd,
        { members, noRaft: raft.noRaft, isLive: statusReply !== undefined },
        dependencies,
      )),
      ...omitUndefined({ imageDisk, etcdVersion, dataVersion, clusterApi }),
    };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const controlPlaneState =
      error.reason === 'etcd-external'
        ? {
            ...(await inspectWithoutEtcd(manifests, apiServer?.certificates, dependencies)),
            sharedKeys: await inspectSharedKeys({}, apiServer, dependencies.root),
          }
        : omitUndefined({ bare: await findBareMachine(error, dependencies.root) });
    return { ...baseState, workloads: [], obstacles: [], ...controlPlaneState, noEtcd: failureToRecord(error, node) };
  }
}

/** What an operation needs to stop and start the control plane on a node whose etcd is external. */
async function inspectWithoutEtcd(
  manifests: StaticPodManifests | undefined,
  certificates: readonly string[] = [],
  dependencies: NodeStateDependencies,
): Promise<Pick<NodeState, 'workloads' | 'configuration' | 'obstacles'>> {
  const workloads = await listControlPlaneWorkloads(manifests, dependencies);
  const [configuration, invalidCertificates, blockers] = await Promise.all([
    hashConfigurationFiles(workloads, dependencies),
    findInvalidCertificates([...certificates], dependencies),
    findWorkloadStopBlockers(workloads, dependencies),
  ]);
  const obstacles = [...invalidCertificates, ...blockers.map((blocker) => failureToRecord(blocker, dependencies.node))];
  return { workloads, configuration, obstacles };
}

/** Hashes the workloads' configuration files, so that an operation can detect later edits. */
async function hashConfigurationFiles(
  workloads: readonly Workload[],
  dependencies: Pick<NodeStateDependencies, 'root'>,
): Promise<NonNullable<NodeState['configuration']>> {
  const files = workloads.flatMap((workload) => {
    if (workload.by === 'process') return [];
    const file = workload.by === 'static-pod' ? workload.file : workload.configuration?.file;
    return file === undefined ? [] : [file];
  });
  const hashes = await Promise.all(
    [...new Set(files)].map(async (path) => ({ path, sha256: await fileHash(path, dependencies) })),
  );
  // Skip files that were moved aside, since nobody else edits those.
  return hashes.flatMap(({ path, sha256 }) => (sha256 === undefined ? [] : [{ path, sha256 }]));
}

/**
 * Reads the current manifests, plus those of stopped workloads and any draft, without duplicates. Excludes the
 * manifests of etcds that don't belong to this cluster.
 */
export async function readManifestsIncludingStopped(
  { root, draftManifest, stateDirectory }: Pick<NodeStateDependencies, 'root' | 'draftManifest' | 'stateDirectory'>,
  stoppedWorkloads: readonly Workload[],
): Promise<StaticPodManifests | undefined> {
  const allManifests = await withStoppedManifests(await readManifests(root), stoppedWorkloads, root);
  const otherEtcdFiles = await openEtcdInstanceCache(stateDirectory).all();
  const manifests = allManifests && {
    ...allManifests,
    pods: allManifests.pods.filter(({ file }) => !otherEtcdFiles.includes(file)),
  };
  if (draftManifest === undefined) return manifests;
  const { folder = posix.dirname(draftManifest.file), pods = [], unreadable = [] } = manifests ?? {};
  return { folder, pods: [...pods.filter(({ file }) => file !== draftManifest.file), draftManifest], unreadable };
}

/** Finds this node's etcd, even if a fence has moved its manifest aside. */
export async function findEtcdIncludingStopped<Detected>(
  manifests: StaticPodManifests | undefined,
  { find, root, node }: HostNode & { readonly find: () => Promise<Detected> },
) {
  try {
    return await find();
  } catch (error) {
    const [stoppedManifest] = manifests === undefined ? [] : filterEtcdManifests(manifests, node);
    if (!(error instanceof Failure) || error.reason !== 'etcd-not-found' || stoppedManifest === undefined) throw error;
    return await readEtcdManifest(root, stoppedManifest, node);
  }
}

async function fetchLiveMembership({
  endpoint,
  node,
}: NodeStateDependencies): Promise<
  Pick<NodeState, 'status' | 'members' | 'silent'> & { readonly reply?: StatusReply }
> {
  try {
    const memberEndpoint = await endpoint();
    const [status, { members }] = await Promise.all([
      askMember(memberEndpoint, 'status', requestTimeoutMs),
      askMember(memberEndpoint, 'members', requestTimeoutMs),
    ]);
    return {
      reply: status,
      status: toMemberStatus(status, undefined),
      members: members.map(({ id, name, peerUrls, learner }) => ({ id, name, peerUrls, learner })),
    };
  } catch (error) {
    return { silent: failureToRecord(memberNotRespondingFailure(error, node), node) };
  }
}

async function inspectEncryption({
  root,
  node,
}: NodeStateDependencies): Promise<Pick<NodeState, 'encryption' | 'encryptionSha256'>> {
  const encryption = await catchFailure(readEncryptionConfiguration({ root, node }));
  if (encryption instanceof Failure) return {};
  if (encryption === undefined) return { encryption: null };
  return { encryption, ...omitUndefined({ encryptionSha256: await fileHash(encryption.file, { root }) }) };
}

function etcdCertificateFiles(tls: TlsFiles | undefined): string[] {
  if (tls === undefined) return [];
  const { certFile, trustedCaFile, peer } = tls;
  return [
    certFile,
    ...(trustedCaFile === undefined ? [] : [trustedCaFile]),
    ...(peer === undefined ? [] : [peer.certFile]),
  ];
}

/** Finds a restore tool and an etcd binary that can be used even after etcd's container is gone. */
async function findTools(
  version: string | undefined,
  { program }: EtcdSetup,
  { stateDirectory, root, node }: NodeStateDependencies,
): Promise<Pick<NodeState, 'tool' | 'noTool' | 'etcdProgram' | 'noEtcdProgram'>> {
  if (version === undefined) return {};
  const etcdFolder = program === undefined ? undefined : posix.dirname(program);
  const toolOptions = { version, stateDirectory, root, etcdFolder };
  const [tool, etcdProgram] = await Promise.all([
    // Choose the tool as the `build` step does: prefer a newer one on the host if our saved copy cannot bump the
    // revision.
    catchFailure(findBestRestoreTool(toolOptions)),
    catchFailure(findEtcdProgram(toolOptions)),
  ]);
  return {
    ...(tool instanceof Failure
      ? { noTool: failureToRecord(tool, node) }
      : { tool: { program: tool.program, version: tool.version, path: tool.path, canBump: tool.canBump } }),
    ...(etcdProgram instanceof Failure
      ? { noEtcdProgram: failureToRecord(etcdProgram, node) }
      : { etcdProgram: { version: etcdProgram.version, path: etcdProgram.path } }),
  };
}

/** Where this node's data is, where an operation can put old and new data, and how much space there is. */
async function inspectDataDirectories(
  { dataDir, walDir }: EtcdSetup,
  manifests: StaticPodManifests | undefined,
  { root, node, stateDirectory }: HostNode & { readonly stateDirectory: string },
) {
  const mounts = await mountPoints(root);
  const retainedDataFolder = await retainedFolderFor(dataDir, mounts, root);
  const separateWalDir = await validateSeparateWalDir({ dataDir, walDir }, mounts, root);
  const retainedWalFolder =
    separateWalDir === undefined ? undefined : await retainedFolderFor(separateWalDir, mounts, root);
  const pods = manifests === undefined ? [] : filterEtcdManifests(manifests, node);
  const walIsMounted =
    separateWalDir !== undefined &&
    (mounts.has(await root.canonical(separateWalDir)) ||
      pods.some(({ container }) => container.mountedHostPaths.includes(separateWalDir)));
  const localDataDir = await root.localPath(dataDir);
  const [dataDisk, stateDisk, usedBytes, hasMemberData] = await Promise.all([
    readFilesystemStats(localDataDir),
    readFilesystemStats(stateDirectory),
    pathSizeBytes(join(localDataDir, 'member')),
    hasMemberFolder(localDataDir),
  ]);
  return {
    dataDir,
    ...omitUndefined({ walDir: separateWalDir }),
    ...(walIsMounted ? { walIsMounted } : {}),
    besideData: retainedDataFolder,
    ...omitUndefined({ besideWal: retainedWalFolder }),
    usedBytes,
    freeBytes: dataDisk.freeBytes,
    stateFreeBytes: stateDisk.freeBytes,
    oneFileSystem: dataDisk.device === stateDisk.device,
    hasMember: hasMemberData,
  };
}

/** Returns only the `etcd` field of an inspection, which is much cheaper than a full one. */
export async function findEtcdSetup(dependencies: NodeStateDependencies): Promise<EtcdSetup | undefined> {
  const manifests = await readManifestsIncludingStopped(dependencies, await dependencies.stoppedWorkloads());
  const detected = await catchFailure(findEtcdIncludingStopped(manifests, dependencies));
  return detected instanceof Failure ? undefined : detected.etcd;
}

/**
 * Picks the folder to move a directory's old data into. It must be on the same file system so that a rename works, so
 * we use a sibling or, for a mount point, a subdirectory. A subdirectory is safe, because etcd only warns about unknown
 * entries in its data directory.
 */
export async function retainedFolderFor(
  directory: string,
  mounts: ReadonlySet<string>,
  root: HostFilesystem,
): Promise<string> {
  const realPath = await root.canonical(directory);
  return mounts.has(realPath)
    ? posix.join(realPath, `.${retainedFilesFolderName}`)
    : `${realPath}-${retainedFilesFolderName}`;
}

/**
 * The file system of the container images, and whether the data and state directories share it. Undefined on any error,
 * since only a warning depends on it.
 */
export async function inspectImageFilesystem(
  { dataDir }: Pick<EtcdSetup, 'dataDir'>,
  { root, stateDirectory }: { readonly root: HostFilesystem; readonly stateDirectory: string },
): Promise<NodeState['imageDisk']> {
  try {
    using runtime = await openRuntime(root);
    const folder = await runtime.imageFolder();
    if (folder === undefined) return undefined;
    const [imageDisk, dataDisk, stateDisk] = await Promise.all([
      root.localPath(folder).then(readFilesystemStats),
      root.localPath(dataDir).then(readFilesystemStats),
      readFilesystemStats(stateDirectory),
    ]);
    const { totalBytes, freeBytes, device } = imageDisk;
    return { totalBytes, freeBytes, hasData: dataDisk.device === device, hasState: stateDisk.device === device };
  } catch {
    return undefined;
  }
}

/** A sample member list for testing whether the flags can be edited. */
const sampleMemberFlags: EtcdFlags = {
  'initial-cluster': 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380',
  'initial-cluster-state': 'existing',
};

/**
 * Explains why an operation couldn't edit this etcd's member list flags, or returns undefined if it could. Uses a dry
 * run, so that the problem shows up before anything is stopped.
 */
async function whyFlagsNotEditable(workloads: readonly Workload[], root: HostFilesystem): Promise<string | undefined> {
  for (const workload of workloads.filter(({ component }) => component === 'etcd')) {
    if (createEtcdFlagEditor(workload) === undefined) {
      return `${workloadName(workload)} has its flags on its command line`;
    }
    try {
      await dryRunFlagEdit(workload, sampleMemberFlags, root);
    } catch (error) {
      return messageOf(error);
    }
  }
  return undefined;
}

/** A sample list, with a comma, for testing whether the flag can be edited. */
const sampleServerList = 'https://10.0.0.1:2379,https://10.0.0.2:2379';

/** The API server's --etcd-servers, and whether it can be edited. */
export async function etcdServersOf(
  manifests: StaticPodManifests | undefined,
  stoppedWorkloads: readonly Workload[],
  host: HostNode,
): Promise<NodeState['etcdServers']> {
  const serverList = (await findApiServer(manifests, host))?.etcdServers ?? '';
  const apiServer = (await listControlPlaneWorkloads(manifests, host)).find(
    ({ component }) => component === 'kube-apiserver',
  );
  if (serverList === '' || apiServer === undefined) return undefined;
  const workload = stoppedWorkloads.find((workload) => isSamePod(workload, apiServer)) ?? apiServer;
  const whyNotEditable = await whyServersNotEditable(serverList, workload, host);
  return { list: serverList, workload, ...omitUndefined({ fixed: whyNotEditable }) };
}

async function whyServersNotEditable(
  serverList: string,
  workload: Workload,
  { root }: { readonly root: HostFilesystem },
) {
  const file = etcdServersFileOf(workload);
  if (file === undefined) return 'no file below /etc contains the whole list';
  const asidePath = workload.by === 'static-pod' ? workload.aside : file;
  try {
    const text = await root.readYaml((await pathExists(await root.localPath(file))) ? file : asidePath, yamlLimitBytes);
    withEtcdServers(text, { from: serverList, to: sampleServerList }, workload);
    return undefined;
  } catch (error) {
    return messageOf(error);
  }
}
