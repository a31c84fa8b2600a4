/** The state of each component that this node is meant to run. */
import { isDeepStrictEqual } from 'node:util';
import { filePathsInFlagValue } from '../../core/backups/bundle/other-files.ts';
import { kubeadmComponents } from '../../core/base/protocol/in-place.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { Failure, catchFailure, messageOf } from '../../core/base/errors/failure.ts';
import { parseCachedYaml } from '../../core/base/files/bounded-yaml.ts';
import {
  componentRoles,
  isUnstable,
  type ComponentFault,
  type ComponentRole,
} from '../../core/base/protocol/control-plane.ts';
import { quoteMessage } from '../../core/base/text/redact.ts';
import { apiServerUnitOn, findApiServer } from '../api-server/api-server.ts';
import { findMissingImage } from '../control/static-pod-control.ts';
import { hasMemberFolder, pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { inspectApiServer } from '../inspect/api-server.ts';
import { findCgroupMismatch } from '../runtime/cgroup-drivers.ts';
import { openRuntime } from '../runtime/cri.ts';
import { readKubeletSetting } from '../runtime/kubelet.ts';
import { readManifests, defaultManifestFolder, manifestFolder } from '../runtime/manifest-directory.ts';
import { snapServiceOf } from '../runtime/snap.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { findApiServerFaults, type ApiServerHost } from './api-server-faults.ts';
import {
  ageMs,
  previousContainerError,
  processStateOf,
  type HostWithCommandRunner,
  type ProcessState,
} from './component-state.ts';
import { findComponents, type ConfiguredComponent } from './components.ts';
import { lastEditMs } from './edits.ts';
import { readRecentLog } from './evidence/recent-log.ts';
import { longestLoopMs } from './history/restart-loop-limits.ts';
import { readHistory, type ComponentHistory } from './history/read-history.ts';
import { findErrorsAndWarnings } from './log-errors.ts';
import { findManifestCopies } from './manifest-copies.ts';
import { isLoopCausedByDependency } from './dependency-outage.ts';
import { KnownGoodConfigStore } from './known-good-store.ts';
import { findPortHolder } from './taken-ports.ts';

export interface ControlPlaneContext extends HostWithCommandRunner {
  readonly etcd: Pick<LocalEtcdAccessor, 'find' | 'endpoint' | 'listInventory' | 'cached'>;
  readonly stateDirectory: string;
  /** Set in local mode, where the machine's own services have nothing to do with the cluster. */
  readonly processDirectory: string | undefined;
  /** Whether an operation or a fence may be keeping components stopped on purpose. */
  readonly isHeld: () => Promise<boolean>;
  /** The open operation, if it has stalled here. */
  readonly stalled?: () => Promise<{ readonly id: string } | undefined>;
  /** The components that the open operation keeps stopped. */
  readonly stoppedComponents?: () => Promise<readonly string[]>;
  /**
   * Returns a function that replays, on a file's text, the edits that our operations have made to that file since
   * `time`.
   */
  readonly editsSince?: (time: string) => Promise<(path: string, text: string) => string>;
  /** The manifests that finished operations have moved aside for good. */
  readonly retiredManifests: () => Promise<readonly string[]>;
  /** The time ranges in which our operations ran steps on this node. */
  readonly stepTimes?: () => Promise<readonly TimeSpan[]>;
}

export interface TimeSpan {
  readonly fromMs: number;
  readonly toMs: number;
  /** The configuration files that the step wrote. A manifest may have been in another folder at the time. */
  readonly files?: readonly string[];
}

export interface ComponentObservation extends ConfiguredComponent, ProcessState, ComponentHistory {
  readonly faults: readonly ComponentFault[];
}

const responseTimeoutMs = 2_000;
/**
 * How long a component counts as starting. A restarted kubelet needs time to start its pods, and an API server to fill
 * its caches.
 */
const readyTimeoutMs = 45_000;
/** How long an unready API server counts as starting after etcd comes back. It reconnects to etcd with a back-off. */
const reconnectTimeoutMs = 60_000;

/** False if a running operation, a fence or another installer decides what runs here. */
export async function shouldDiagnoseComponent(host: ControlPlaneContext): Promise<boolean> {
  if (host.processDirectory !== undefined) return false;
  if ((await host.isHeld()) && (await host.stalled?.()) === undefined) return false;
  if (snapServiceOf(await apiServerUnitOn(host.root)) !== undefined) return false;
  const { installers = [], etcds = [] } = (await host.etcd.listInventory?.()) ?? {};
  return (
    installers.length === 0 &&
    etcds.every(({ source }) => snapServiceOf(source) === undefined) &&
    etcds.every(({ config }) => config instanceof Failure || config.etcd.managedBy === undefined)
  );
}

export async function observeComponents(
  host: ControlPlaneContext & Pick<ApiServerHost, 'skipsCache'>,
  roles: readonly ComponentRole[] = componentRoles,
): Promise<ComponentObservation[]> {
  if (!(await shouldDiagnoseComponent(host))) return [];
  const stoppedRoles = (await host.stoppedComponents?.()) ?? [];
  const components = (await findComponents(host)).filter(
    ({ role }) => roles.includes(role) && !stoppedRoles.includes(role),
  );
  const expectedComponents = (
    await Promise.all(components.map(async (component) => ((await isExpected(component, host)) ? [component] : [])))
  ).flat();
  const hasPods = expectedComponents.some(({ runsAs }) => runsAs.by === 'static-pod');
  const requiredComponents = expectedComponents.filter(
    ({ role }) => hasPods || (role !== 'runtime' && role !== 'kubelet'),
  );
  const observations = await observeAll(requiredComponents, host);
  const kubeletJustStarted = observations.some(
    ({ role, startedAt }) => role === 'kubelet' && ageMs(startedAt) < readyTimeoutMs,
  );
  const etcdJustStarted = observations.some(
    ({ role, state, startedAt }) => role === 'etcd' && state === 'working' && ageMs(startedAt) < reconnectTimeoutMs,
  );
  const isStillStarting = ({ role, runsAs, state, error }: ComponentObservation) =>
    (kubeletJustStarted && runsAs.by === 'static-pod' && state === 'stopped' && error === undefined) ||
    (etcdJustStarted && role === 'kube-apiserver' && state === 'unready');
  return observations
    .filter(
      ({ role, state, isDisabled }) =>
        ['runtime', 'kubelet'].includes(role) || state !== 'stopped' || isDisabled !== true,
    )
    .map((observation) => (isStillStarting(observation) ? { ...observation, state: 'starting' } : observation));
}

async function observeAll(
  components: readonly ConfiguredComponent[],
  host: ControlPlaneContext,
): Promise<ComponentObservation[]> {
  const processes = await Promise.all(
    components.map(async (component) => ({ ...component, ...(await processStateOf(component, host)) })),
  );
  const supervisors = processes.filter(({ role }) => role === 'runtime' || role === 'kubelet');
  const supervisedSinceMs = Math.max(0, ...supervisors.map(({ startedAt }) => Date.now() - ageMs(startedAt)));
  const observations = await Promise.all(
    processes.map(async (process): Promise<ComponentObservation> => {
      const component = { ...process, ...(await checkResponsiveness(process, process, host)) };
      const [faults, history] = await Promise.all([
        findComponentFaults(component, component, host),
        readHistory(component, host, supervisedSinceMs),
      ]);
      return { ...component, ...history, faults, state: history.isLoading === true ? 'starting' : component.state };
    }),
  );
  return await withCgroupMismatch(
    observations.map((observation) =>
      isLoopCausedByDependency(observation, observations)
        ? { ...observation, restartLoop: undefined, lastLines: undefined }
        : observation,
    ),
    host,
  );
}

async function withCgroupMismatch(
  observations: ComponentObservation[],
  host: ControlPlaneContext,
): Promise<ComponentObservation[]> {
  const pods = observations.filter(({ manifest, state }) => manifest !== undefined && state !== 'unknown');
  if (pods.length === 0) return observations;
  const symptomaticPods = pods.filter(
    ({ hasLostSandbox, restartLoop, error = '' }) =>
      hasLostSandbox === true || ['signal', 'unknown'].includes(restartLoop?.endedBy ?? '') || /cgroup/i.test(error),
  );
  const cgroupMismatch = await catchFailure(findCgroupMismatch(host, symptomaticPods.length > 0));
  if (cgroupMismatch === undefined || cgroupMismatch instanceof Failure) return observations;
  const affectedPods = symptomaticPods.length > 0 ? symptomaticPods : pods.slice(0, 1);
  return observations.map((observation) =>
    affectedPods.includes(observation) ? { ...observation, cgroupMismatch } : observation,
  );
}

/**
 * Whether etcd is in a restart loop. Cheap enough for `status`: on a stable node, it only inspects etcd's process once.
 */
export async function doesEtcdKeepRestarting(
  host: ControlPlaneContext & { readonly etcd: Pick<LocalEtcdAccessor, 'process'> },
): Promise<boolean> {
  const { state, startedAt, restarts = Infinity } = await host.etcd.process();
  if (state !== 'running' || restarts === 0 || ageMs(startedAt) > longestLoopMs) return false;
  const isEtcdUnstable = async (...roles: ComponentRole[]) =>
    (await observeComponents(host, roles)).some(
      (observation) => observation.role === 'etcd' && isUnstable(observation),
    );
  // Check etcd alone first, because querying systemd for the runtime and kubelet is slow. The second check only rules
  // out a loop that ended when one of those was restarted.
  return (await isEtcdUnstable('etcd')) && (await isEtcdUnstable('runtime', 'kubelet', 'etcd'));
}

/** A missing manifest is a fault only if something shows that the node ran this pod. */
async function isExpected({ name, role, fault }: ConfiguredComponent, host: ControlPlaneContext): Promise<boolean> {
  if (fault?.kind !== 'manifest-missing') return true;
  const { root, stateDirectory } = host;
  const hasKnownGoodConfig = (await new KnownGoodConfigStore(stateDirectory, name).newest()) !== undefined;
  if (role === 'load-balancer') return hasKnownGoodConfig;
  if ((await host.retiredManifests()).includes(fault.file)) return false;
  if (role === 'etcd') {
    const localEtcd = await catchFailure(host.etcd.find());
    if (!(localEtcd instanceof Failure) || localEtcd.reason !== 'etcd-not-found') return false;
    if (await hasMemberFolder(await root.localPath('/var/lib/etcd'))) return true;
  } else {
    // kubeadm writes these kubeconfigs only on control-plane nodes. The API server has no kubeconfig, so we use the
    // scheduler's as evidence for it.
    const kubeconfig = role === 'kube-controller-manager' ? 'controller-manager.conf' : 'scheduler.conf';
    if (((await root.namesIn('/etc/kubernetes')) ?? []).includes(kubeconfig)) return true;
  }
  return hasKnownGoodConfig || (await findManifestCopies(name, fault.file, host)).length > 0;
}

/**
 * Refines the process state of a runtime or an API server, which counts as working only if it also responds to
 * requests.
 */
async function checkResponsiveness(
  { role, runsAs }: ConfiguredComponent,
  process: ProcessState,
  host: ControlPlaneContext,
): Promise<ProcessState> {
  if (role === 'runtime' && process.state === 'working') {
    const pingResult = await catchFailure(pingRuntime(host));
    if (!(pingResult instanceof Failure)) return process;
    // containerd keeps running if its CRI plugin rejects the configuration, and only logs a warning.
    const log = (await readRecentLog({ runsAs }, host)).filter(
      ({ atMs }) => !(atMs < Date.parse(process.startedAt ?? '') - 1_000),
    );
    const warning = findErrorsAndWarnings(log.map(({ text }) => text)).findLast(({ text }) =>
      /failed to load plugin.*\bcri\b/.test(text),
    );
    return { ...process, state: 'unready', error: warning === undefined ? pingResult.why : quoteMessage(warning.text) };
  }
  if (role !== 'kube-apiserver' || process.state === 'exiting' || process.state === 'stopped') return process;
  const probeResult = await probeLocalApiServer(host);
  if (probeResult === undefined) return process;
  if (probeResult.state === 'ready') return { ...process, state: 'working' };
  if (process.startedAt === undefined) return process;
  const error =
    (runsAs.by === 'static-pod' ? await previousContainerError(runsAs, host) : undefined) ?? probeResult.why;
  // After an edit, the old API server takes up to 30 s to shut down.
  const editedMs =
    runsAs.by === 'static-pod' && process.hasPendingEdit === true ? await lastEditMs(runsAs.file, host.root) : 0;
  const waitedMs = Math.min(ageMs(process.startedAt), Date.now() - (editedMs ?? 0));
  return { ...process, state: waitedMs < readyTimeoutMs ? 'starting' : 'unready', error };
}

async function pingRuntime({ root }: HostWithCommandRunner): Promise<void> {
  using runtime = await openRuntime(root);
  await runtime.version();
}

export async function probeLocalApiServer(host: HostWithCommandRunner): ReturnType<typeof inspectApiServer> {
  const { root } = host;
  const server = await findApiServer(await readManifests(root), host);
  return server && (await inspectApiServer(server, { root, signal: AbortSignal.timeout(responseTimeoutMs) }));
}

// Checks the node for the usual reasons why a component doesn't start.

async function findComponentFaults(
  component: ConfiguredComponent,
  { state, error = '' }: ProcessState,
  host: ApiServerHost,
): Promise<ComponentFault[]> {
  const { root } = host;
  const { fault, role, runsAs } = component;
  if (fault !== undefined) return [fault];
  const configFaults = [
    ...(await findUnmountedData(component, root)),
    ...findUndefinedVolumes(component),
    ...(await findIgnoredManifestFolder(component, root)),
    ...(role === 'kube-apiserver' ? await findApiServerFaults(component, state, host) : []),
  ];
  if (state === 'working' || state === 'unknown') return configFaults;
  const ownUnit = runsAs.by === 'systemd' ? runsAs.unit : undefined;
  const missingImage = runsAs.by === 'static-pod' ? await findMissingImage(runsAs, root) : undefined;
  return [
    ...configFaults,
    ...(await findDuplicateManifests(component, root)),
    ...(state === 'exiting' && role === 'etcd' ? await findPortHolder(error, root, ownUnit) : []),
    ...(missingImage === undefined ? [] : [{ kind: 'image-missing', image: missingImage } as const]),
    ...(state === 'stopped' ? await findMissingSandboxImage(error, root).catch(() => []) : []),
    ...(role === 'kubelet' ? await findKubeletFaults(component, error, root) : []),
    ...(await findUnavailableFiles(component, error, root)),
  ];
}

/**
 * Reports a missing sandbox (pause) image, but only after a sandbox has failed. The runtime normally pulls that image
 * on demand.
 */
async function findMissingSandboxImage(error: string, root: HostFilesystem): Promise<ComponentFault[]> {
  if (!/sandbox/i.test(error)) return [];
  using runtime = await openRuntime(root);
  const image = (await runtime.sandboxImage()) ?? /sandbox image "([\w./:@-]+)"/.exec(error)?.[1];
  if (image === undefined || (await runtime.imageId(image)) !== undefined) return [];
  return [{ kind: 'image-missing', image, sandboxOf: (await runtime.version()).runtimeName }];
}

/**
 * Detects a data directory that isn't mounted from the host. etcd then starts without an error, and serves an empty
 * cluster from inside its container.
 */
async function findUnmountedData(
  { role, flags, manifest }: ConfiguredComponent,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  if (role !== 'etcd' || manifest === undefined) return [];
  const { hostPath, mountedHostPaths, argv, environment } = manifest.container;
  const runsWithoutConfigFile =
    argv[0] === 'etcd' && (flags.get('config-file') ?? environment['ETCD_CONFIG_FILE']) === undefined;
  const defaultFolder = runsWithoutConfigFile
    ? (environment['ETCD_DATA_DIR'] ?? `${flags.get('name') ?? 'default'}.etcd`)
    : undefined;
  // `flags` lacks `--data-dir` if a stray argument precedes it, because parsing stops there. We skip that case, since
  // etcd then refuses to start anyway.
  const dataDir = argv.some((argument) => /^--?data-dir/.test(argument)) ? flags.get('data-dir') : defaultFolder;
  if (dataDir === undefined || dataDir.includes('$') || hostPath(dataDir) !== undefined) return [];
  const foldersWithData = await Promise.all(
    mountedHostPaths.map(async (path) => ((await hasMemberFolder(await root.localPath(path))) ? [path] : [])),
  );
  const [mountedData] = foldersWithData.flat();
  // A relative data directory may be fine, because the container's working directory could be on a mounted volume.
  if (
    !dataDir.startsWith('/') &&
    (mountedData === undefined ||
      !dataDir.endsWith('.etcd') ||
      (await hasMemberFolder(await root.localPath(`${mountedData}/${dataDir}`))))
  ) {
    return [];
  }
  const hasNoData = !(await hasMemberFolder(await root.localPath(`/${dataDir}`))) || undefined;
  const mountPath = manifest.pod.spec.containers
    .flatMap(({ volumeMounts }) => volumeMounts.map((mount) => mount.mountPath))
    .find((path) => flags.has('data-dir') && mountedData !== undefined && hostPath(path) === mountedData);
  // kubeadm uses the same path inside and outside the pod, so an unchanged mountPath shows where the data used to be.
  const hasFormerData =
    mountedData === dataDir && mountPath !== undefined && (await hasMemberFolder(await root.localPath(mountPath)));
  const formerData = hasFormerData ? mountPath : undefined;
  return [
    { kind: 'data-not-mounted', folder: dataDir, ...omitUndefined({ mountedData, mountPath, hasNoData, formerData }) },
  ];
}

function findUndefinedVolumes({ manifest, source: file = '' }: ConfiguredComponent): ComponentFault[] {
  const { containers = [], volumes = [] } = manifest?.pod.spec ?? {};
  return containers
    .flatMap(({ volumeMounts }) => volumeMounts)
    .filter(({ name }) => !volumes.some((volume) => volume.name === name))
    .map(({ name }) => ({
      kind: 'file-invalid',
      file,
      why: `it mounts the volume "${name}", which it does not define`,
    }));
}

/**
 * Finds other manifests for the same pod. The kubelet reads every file in its manifest folder, so it may be running a
 * backup copy.
 */
async function findDuplicateManifests(
  { manifest, source }: ConfiguredComponent,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  if (manifest === undefined) return [];
  return ((await readManifests(root))?.pods ?? [])
    .filter(
      ({ file, pod }) =>
        file !== source && pod.metadata.name === manifest.pod.metadata.name && !isDeepStrictEqual(pod, manifest.pod),
    )
    .map(({ file }) => ({ kind: 'second-manifest', file }));
}

/** Reports a kubelet whose `staticPodPath` is unset, or doesn't lead to the control plane's manifests. */
export async function findIgnoredManifestFolder(
  { role, source, flags }: Pick<ConfiguredComponent, 'role' | 'source' | 'flags'>,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const isEmpty = async (folder: string) => ((await root.namesIn(folder)) ?? []).length === 0;
  if (role !== 'kubelet' || source === undefined || (await isEmpty(defaultManifestFolder))) return [];
  const fault = { kind: 'manifests-not-read', folder: await manifestFolder(root), file: source } as const;
  if (await isEmpty(fault.folder)) return [fault];
  // The folder may have static pods of the user's own, while the control plane's lie unread in kubeadm's folder.
  const hasControlPlane = async (folder: string) =>
    ((await readManifests(root, folder))?.pods ?? []).some(({ pod }) =>
      kubeadmComponents.some((name) => name === pod.metadata.name),
    );
  const isElsewhere = fault.folder !== defaultManifestFolder && !(await hasControlPlane(fault.folder));
  if (isElsewhere && (await hasControlPlane(defaultManifestFolder))) return [fault];
  const readSetting = (flag: string, field: string) =>
    catchFailure(
      readKubeletSetting(
        root,
        { flag, field },
        [...flags].map(([name, value]) => `--${name}=${value}`),
      ),
    );
  // Report an unset staticPodPath only if the file has the right `kind`. Otherwise the whole configuration is missing
  // or broken, which other checks report.
  const isUnset =
    (await readSetting('kind', 'kind')) === 'KubeletConfiguration' &&
    (await readSetting('pod-manifest-path', 'staticPodPath')) === undefined;
  return isUnset ? [{ ...fault, isUnset }] : [];
}

async function findKubeletFaults(
  { flags }: ConfiguredComponent,
  error: string,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const swaps = ((await root.readTextIfExists('/proc/swaps')) ?? '').trim().split('\n').slice(1);
  if (swaps.length > 0 && /swap on is not supported/.test(error)) return [{ kind: 'swap-on' }];
  const file = flags.get('config');
  if (file === undefined) return [];
  try {
    parseCachedYaml((await root.readTextIfExists(file)) ?? '');
    return [];
  } catch (error) {
    return [{ kind: 'file-invalid', file, why: messageOf(error) }];
  }
}

async function findUnavailableFiles(
  { flags, manifest }: ConfiguredComponent,
  error: string,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const faults = new Map<string, ComponentFault>();
  // kubeadm deletes the bootstrap kubeconfig once the node has joined.
  for (const [flag, value] of [...flags].filter(([name]) => name !== 'bootstrap-kubeconfig')) {
    for (const flagPath of filePathsInFlagValue(flag, value)) {
      const pathOnHost = manifest === undefined ? flagPath : manifest.container.hostPath(flagPath);
      // A file that isn't mounted may be part of the image, so report it only if the error mentions it.
      if (pathOnHost === undefined && !error.includes(flagPath)) continue;
      const file = pathOnHost ?? flagPath;
      if (!(await pathExists(await root.localPath(file)))) faults.set(file, { kind: 'file-missing', file, flag });
      else if (pathOnHost === undefined) faults.set(file, { kind: 'not-mounted', file, flag });
    }
  }
  return [...faults.values()];
}
