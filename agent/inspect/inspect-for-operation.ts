import { posix, join } from 'node:path';
import { omitUndefined } from '../../core/defined.ts';
import { Failure, catchFailure, messageOf } from '../../core/failure.ts';
import { yamlLimitBytes } from '../../core/files/bounded-yaml.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { EtcdFlags } from '../../core/operation/plan.ts';
import type { Workload } from '../../core/operation/workload.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { readEncryptionConfiguration } from '../api-server/encryption-config.ts';
import { etcdServersFileOf, withEtcdServers } from '../api-server/etcd-servers.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { createEtcdFlagEditor, dryRunFlagEdit } from '../control/etcd-configuration.ts';
import { findWorkloadStopBlockers } from '../control/stop-obstacles.ts';
import { resolveStoredMembers, membersFromSummary, readDatabaseSummary } from '../data-dir/stored-members.ts';
import { findEtcdProgram } from '../etcd-tools/find-etcd.ts';
import { findBestRestoreTool } from '../etcd-tools/find-tool.ts';
import { toMemberStatus, askMember } from '../etcd/inspect-member.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import type { StatusReply } from '../etcd/messages.ts';
import { memberNotRespondingFailure } from '../etcd/silent-member.ts';
import { readFilesystemStats } from '../host/fs/disk.ts';
import { hasMemberFolder, pathSizeBytes, pathExists } from '../host/fs/durable.ts';
import { findFullDisks } from '../host/fs/full-disks.ts';
import { fileHash, type HostNode, type HostFilesystem } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { ContainerRuntime } from '../runtime/cri.ts';
import { readManifests, withStoppedManifests, type StaticPodManifests } from '../runtime/manifest-directory.ts';
import { findRuntimeSocket } from '../runtime/socket.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { openEtcdInstanceCache } from '../setups/other-etcds.ts';
import { filterEtcdManifests, readEtcdManifest } from '../setups/static-pod.ts';
import { listAddOns } from './add-ons.ts';
import { findInvalidCertificates } from './check-certificates.ts';
import { etcdVersionOf, type VersionSources } from './etcd-version.ts';
import { readRaftState } from './inspect-raft.ts';
import { mountPoints, validateSeparateWalDir } from './mounts.ts';
import { findRunningKubeadm } from './running-kubeadm.ts';
import { listControlPlaneWorkloads, isSamePod, listEtcdAndControlPlane, retainedFilesFolderName } from './workloads.ts';

const answerWithinMs = 2_000;

export interface NodeStateDependencies extends HostNode, VersionSources {
  readonly stateDirectory: string;
  readonly find: () => Promise<Pick<DetectedEtcdConfig, 'etcd' | 'tls' | 'obstacles'>>;
  readonly endpoint: () => Promise<MemberEndpoint>;
  readonly run: HostCommandRunner;
  readonly openOperation: () => Promise<string | undefined>;
  /**
   * Workloads that are fenced or held. They are inspected as configured, although their manifests were moved aside.
   */
  readonly stopped: () => Promise<readonly Workload[]>;
  /** A manifest that isn't written yet, to inspect as if it were. */
  readonly drafted?: StaticPodManifests['pods'][number] | undefined;
}

/** Collects everything about this node that planning needs. Writes only to the agent's own state directory. */
export async function inspectNodeState(parts: NodeStateDependencies): Promise<NodeState> {
  const { node } = parts;
  const stopped = await parts.stopped();
  const manifests = await readManifestsIncludingStopped(parts, stopped);
  const openOperation = await parts.openOperation();
  const [apiServer, etcdServers, kubeadm] = await Promise.all([
    findApiServer(manifests, parts),
    etcdServersOf(manifests, stopped, parts),
    findRunningKubeadm(parts.root),
  ]);
  const common = {
    node,
    addOns: await listAddOns(manifests, parts),
    ...omitUndefined({ openOperation, kubeadm }),
    ...(apiServer === undefined ? {} : { apiServer: apiServer.place, ...(await encryptionOf(parts)) }),
    ...omitUndefined({ etcdServers, kubernetesVersion: apiServer?.version }),
  };
  try {
    const { etcd, tls, obstacles = [] } = await findEtcdIncludingStopped(manifests, parts);
    const { reply, ...asked } = await liveMembership(parts);
    const onDisk = asked.members === undefined ? await readDatabaseSummary(etcd, parts) : undefined;
    const members = asked.members ?? membersFromSummary(onDisk);
    const versions = { answered: asked.status?.version, ofData: onDisk?.clusterVersion };
    const etcdVersion = await etcdVersionOf(etcd, versions, parts);
    const [places, imageDisk, raft, tool, { workloads, configuration }, invalid] = await Promise.all([
      inspectDataDirectories(etcd, manifests, parts),
      inspectImageFilesystem(etcd, parts),
      readRaftState(etcd, reply, parts),
      toolsFor(etcdVersion, etcd, parts),
      listEtcdAndControlPlane(etcd, manifests, parts).then(async (found) => ({
        workloads: found,
        configuration: await configurationOf(found, parts),
      })),
      findInvalidCertificates([...etcdCertificates(tls), ...(apiServer?.certificates ?? [])], parts),
    ]);
    const whereTheyAre = workloads.map((each) => stopped.find((other) => isSamePod(each, other)) ?? each);
    // Skip the check for editable flags if etcd is only a draft: it has no file yet, and already has the right flags.
    const hindered = await Promise.all([findWorkloadStopBlockers(whereTheyAre, parts), findFullDisks(places, parts)]);
    const etcdFlagsFixed =
      parts.drafted === undefined ? await whyFlagsNotEditable(whereTheyAre, parts.root) : undefined;
    return {
      ...common,
      ...asked,
      ...raft,
      ...tool,
      etcd,
      places,
      workloads: whereTheyAre,
      configuration,
      ...omitUndefined({ etcdFlagsFixed }),
      obstacles: [
        ...obstacles.map((each) => failureToRecord(each, node)),
        ...invalid,
        ...hindered.flat().map((each) => failureToRecord(each, node)),
      ],
      ...(await resolveStoredMembers(etcd, { members, noRaft: raft.noRaft, isLive: reply !== undefined }, parts)),
      ...omitUndefined({ imageDisk, etcdVersion }),
    };
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    const own = thrown.reason === 'etcd-external' ? await withoutEtcd(manifests, apiServer?.certificates, parts) : {};
    return { ...common, workloads: [], obstacles: [], ...own, noEtcd: failureToRecord(thrown, node) };
  }
}

/** What an operation needs to stop and start the control plane on a node whose etcd is external. */
async function withoutEtcd(
  manifests: StaticPodManifests | undefined,
  certificates: readonly string[] = [],
  parts: NodeStateDependencies,
): Promise<Pick<NodeState, 'workloads' | 'configuration' | 'obstacles'>> {
  const workloads = await listControlPlaneWorkloads(manifests, parts);
  const [configuration, invalid, hindered] = await Promise.all([
    configurationOf(workloads, parts),
    findInvalidCertificates([...certificates], parts),
    findWorkloadStopBlockers(workloads, parts),
  ]);
  const obstacles = [...invalid, ...hindered.map((each) => failureToRecord(each, parts.node))];
  return { workloads, configuration, obstacles };
}

/** Hashes the workloads' configuration files, so that an operation can detect later edits. */
async function configurationOf(
  workloads: readonly Workload[],
  parts: Pick<NodeStateDependencies, 'root'>,
): Promise<NonNullable<NodeState['configuration']>> {
  const files = workloads.flatMap((each) => {
    if (each.by === 'process') return [];
    const file = each.by === 'static-pod' ? each.file : each.configuration?.file;
    return file === undefined ? [] : [file];
  });
  const hashed = await Promise.all(
    [...new Set(files)].map(async (path) => ({ path, sha256: await fileHash(path, parts) })),
  );
  // Skip files that were moved aside, since nobody else edits those.
  return hashed.flatMap(({ path, sha256 }) => (sha256 === undefined ? [] : [{ path, sha256 }]));
}

/** The current manifests, plus stopped ones and any draft, each file once. Excludes etcds that aren't the cluster's. */
export async function readManifestsIncludingStopped(
  { root, drafted, stateDirectory }: Pick<NodeStateDependencies, 'root' | 'drafted' | 'stateDirectory'>,
  stopped: readonly Workload[],
): Promise<StaticPodManifests | undefined> {
  const all = await withStoppedManifests(await readManifests(root), stopped, root);
  const others = await openEtcdInstanceCache(stateDirectory).all();
  const manifests = all && { ...all, pods: all.pods.filter(({ file }) => !others.includes(file)) };
  if (drafted === undefined) return manifests;
  const { folder = posix.dirname(drafted.file), pods = [], unreadable = [] } = manifests ?? {};
  return { folder, pods: [...pods.filter(({ file }) => file !== drafted.file), drafted], unreadable };
}

/** Finds this node's etcd, even if a fence has moved its manifest aside. */
export async function findEtcdIncludingStopped<Found>(
  manifests: StaticPodManifests | undefined,
  { find, root, node }: HostNode & { readonly find: () => Promise<Found> },
) {
  try {
    return await find();
  } catch (thrown) {
    const [aside] = manifests === undefined ? [] : filterEtcdManifests(manifests, node);
    if (!(thrown instanceof Failure) || thrown.reason !== 'etcd-not-found' || aside === undefined) throw thrown;
    return await readEtcdManifest(root, aside, node);
  }
}

async function liveMembership({
  endpoint,
  node,
}: NodeStateDependencies): Promise<
  Pick<NodeState, 'status' | 'members' | 'silent'> & { readonly reply?: StatusReply }
> {
  try {
    const own = await endpoint();
    const [status, { members }] = await Promise.all([
      askMember(own, 'status', answerWithinMs),
      askMember(own, 'members', answerWithinMs),
    ]);
    return {
      reply: status,
      status: toMemberStatus(status, undefined),
      members: members.map(({ id, name, peerUrls, learner }) => ({ id, name, peerUrls, learner })),
    };
  } catch (thrown) {
    return { silent: failureToRecord(memberNotRespondingFailure(thrown, node), node) };
  }
}

async function encryptionOf({ root, node }: NodeStateDependencies): Promise<Pick<NodeState, 'encryption'>> {
  const found = await catchFailure(readEncryptionConfiguration({ root, node }));
  return found instanceof Failure ? {} : { encryption: found ?? null };
}

function etcdCertificates(tls: TlsFiles | undefined): string[] {
  if (tls === undefined) return [];
  const { certFile, trustedCaFile, peer } = tls;
  return [
    certFile,
    ...(trustedCaFile === undefined ? [] : [trustedCaFile]),
    ...(peer === undefined ? [] : [peer.certFile]),
  ];
}

/** Finds the restore tool and the etcd binary that remain available once etcd's container is gone. */
async function toolsFor(
  version: string | undefined,
  { program }: EtcdSetup,
  { stateDirectory, root, node }: NodeStateDependencies,
): Promise<Pick<NodeState, 'tool' | 'noTool' | 'etcdProgram' | 'noEtcdProgram'>> {
  if (version === undefined) return {};
  const etcdFolder = program === undefined ? undefined : posix.dirname(program);
  const wanted = { version, stateDirectory, root, etcdFolder };
  const [tool, etcd] = await Promise.all([
    // Choose the tool as the `build` step does: prefer a newer one on the host if our saved copy cannot bump the
    // revision.
    catchFailure(findBestRestoreTool(wanted)),
    catchFailure(findEtcdProgram(wanted)),
  ]);
  return {
    ...(tool instanceof Failure
      ? { noTool: failureToRecord(tool, node) }
      : { tool: { program: tool.program, version: tool.version, path: tool.path, canBump: tool.canBump } }),
    ...(etcd instanceof Failure
      ? { noEtcdProgram: failureToRecord(etcd, node) }
      : { etcdProgram: { version: etcd.version, path: etcd.path } }),
  };
}

/** Where this node's data is, where an operation can put old and new data, and how much space there is. */
async function inspectDataDirectories(
  { dataDir, walDir }: EtcdSetup,
  manifests: StaticPodManifests | undefined,
  { root, node, stateDirectory }: HostNode & { readonly stateDirectory: string },
) {
  const mounts = await mountPoints(root);
  const besideData = await folderBeside(dataDir, mounts, root);
  const wal = await validateSeparateWalDir({ dataDir, walDir }, mounts, root);
  const besideWal = wal === undefined ? undefined : await folderBeside(wal, mounts, root);
  const pods = manifests === undefined ? [] : filterEtcdManifests(manifests, node);
  const walIsMounted =
    wal !== undefined &&
    (mounts.has(await root.canonical(wal)) || pods.some(({ container }) => container.mounted.includes(wal)));
  const here = await root.here(dataDir);
  const [data, state, usedBytes, isMember] = await Promise.all([
    readFilesystemStats(here),
    readFilesystemStats(stateDirectory),
    pathSizeBytes(join(here, 'member')),
    hasMemberFolder(here),
  ]);
  return {
    dataDir,
    ...omitUndefined({ walDir: wal }),
    ...(walIsMounted ? { walIsMounted } : {}),
    besideData,
    ...omitUndefined({ besideWal }),
    usedBytes,
    freeBytes: data.freeBytes,
    stateFreeBytes: state.freeBytes,
    oneFileSystem: data.device === state.device,
    hasMember: isMember,
  };
}

/** Only the `etcd` of an inspection, at a fraction of the cost. */
export async function findEtcdSetup(parts: NodeStateDependencies): Promise<EtcdSetup | undefined> {
  const manifests = await readManifestsIncludingStopped(parts, await parts.stopped());
  const found = await catchFailure(findEtcdIncludingStopped(manifests, parts));
  return found instanceof Failure ? undefined : found.etcd;
}

/**
 * Picks a directory on the same file system, so that a rename works: a sibling or, for a mount point, a subdirectory.
 * etcd only warns about unknown entries in its data directory.
 */
export async function folderBeside(
  directory: string,
  mounts: ReadonlySet<string>,
  root: HostFilesystem,
): Promise<string> {
  const real = await root.canonical(directory);
  return mounts.has(real) ? posix.join(real, `.${retainedFilesFolderName}`) : `${real}-${retainedFilesFolderName}`;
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
    using runtime = new ContainerRuntime(await findRuntimeSocket(root));
    const folder = await runtime.imageFolder();
    if (folder === undefined) return undefined;
    const [images, data, state] = await Promise.all([
      root.here(folder).then(readFilesystemStats),
      root.here(dataDir).then(readFilesystemStats),
      readFilesystemStats(stateDirectory),
    ]);
    const { totalBytes, freeBytes, device } = images;
    return { totalBytes, freeBytes, hasData: data.device === device, hasState: state.device === device };
  } catch {
    return undefined;
  }
}

/** A sample member list for testing whether the flags can be edited. */
const anyMembers: EtcdFlags = {
  'initial-cluster': 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380',
  'initial-cluster-state': 'existing',
};

/**
 * Why an operation couldn't set this etcd's member list, or undefined if it could. Tries the edit before anything is
 * stopped.
 */
async function whyFlagsNotEditable(workloads: readonly Workload[], root: HostFilesystem): Promise<string | undefined> {
  for (const workload of workloads.filter(({ component }) => component === 'etcd')) {
    if (createEtcdFlagEditor(workload) === undefined) return `${unitOf(workload)} has its flags on its command line`;
    try {
      await dryRunFlagEdit(workload, anyMembers, root);
    } catch (thrown) {
      return messageOf(thrown);
    }
  }
  return undefined;
}

function unitOf(workload: Workload): string {
  return workload.by === 'systemd' ? workload.unit : workload.component;
}

/** A sample list, with a comma, for testing whether the flag can be edited. */
const anyServers = 'https://10.0.0.1:2379,https://10.0.0.2:2379';

/** The API server's --etcd-servers, and whether it can be edited. @param stopped workloads whose manifests were moved aside. */
export async function etcdServersOf(
  manifests: StaticPodManifests | undefined,
  stopped: readonly Workload[],
  parts: HostNode,
): Promise<NodeState['etcdServers']> {
  const list = (await findApiServer(manifests, parts))?.etcdServers ?? '';
  const found = (await listControlPlaneWorkloads(manifests, parts)).find(
    ({ component }) => component === 'kube-apiserver',
  );
  if (list === '' || found === undefined) return undefined;
  const workload = stopped.find((each) => isSamePod(each, found)) ?? found;
  const fixed = await whyFixed(list, workload, parts);
  return { list, workload, ...omitUndefined({ fixed }) };
}

async function whyFixed(list: string, workload: Workload, { root }: { readonly root: HostFilesystem }) {
  const file = etcdServersFileOf(workload);
  if (file === undefined) return 'no file below /etc contains the whole list';
  const aside = workload.by === 'static-pod' ? workload.aside : file;
  try {
    const text = await root.readYaml((await pathExists(await root.here(file))) ? file : aside, yamlLimitBytes);
    withEtcdServers(text, { from: list, to: anyServers }, workload);
    return undefined;
  } catch (thrown) {
    return messageOf(thrown);
  }
}
