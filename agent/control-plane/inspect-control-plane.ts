import { stat } from 'node:fs/promises';
import { readKubeconfig } from '../../core/cluster/certificates/kubeconfig.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { Failure, messageOf, catchFailure } from '../../core/base/errors/failure.ts';
import { stagedManifestsFolder } from '../../core/cluster/operation/paths.ts';
import { requestText } from '../../core/base/network/http.ts';
import {
  isComponentHealthy,
  isMisconfigured,
  type Component,
  type ControlPlaneReport,
  type FileChange,
} from '../../core/base/protocol/control-plane.ts';
import { complaintOf, namedLines } from '../../core/base/protocol/blame.ts';
import { withLongerStartupProbe } from '../config-files/edit-probe.ts';
import { hasMemberFolder, isSameFile } from '../host/fs/paths.ts';
import { findFullPodDisks } from '../host/fs/full-disks.ts';
import type { HostFilesystem, HostNode } from '../host/fs/root.ts';
import { pathsReadBy } from '../inspect/add-ons.ts';
import { readContainerState } from '../runtime/etcd-container.ts';
import { mismatchedKubeletNodeName } from '../runtime/other-node-name.ts';
import { findReset } from '../setups/bare-machine.ts';
import { changedLines, redactedDiffLines } from './changed-lines.ts';
import { changedMs } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';
import { abortSlowRequestIf, isOwnApiServerWithoutEtcd } from '../api-server/without-etcd.ts';
import { findLastWorkingConfig } from './earlier-version.ts';
import { findSlowSyncs, readRecentLog } from './evidence/recent-log.ts';
import {
  shouldDiagnoseComponent,
  observeComponents,
  type ControlPlaneContext,
  type ComponentObservation,
} from './observe.ts';
import { mayBeCausedByDependency } from './dependency-outage.ts';
import { KnownGoodConfigStore, readHostFile } from './known-good-store.ts';

const adminConfPath = '/etc/kubernetes/admin.conf';

/** Reports on every component that `kubectl` needs on this node. Changes nothing. */
export async function inspectControlPlane(host: ControlPlaneContext): Promise<ControlPlaneReport> {
  if (await awaitsRebuild(host)) return { components: [], fullDisks: [], awaitsRebuild: true };
  if (!(await shouldDiagnoseComponent(host))) return { components: [], fullDisks: [] };
  const reset = await findReset(host);
  if (reset !== undefined) return { components: [], fullDisks: [], ...reset };
  const [observations, fullDisks, endpoint] = await Promise.all([
    observeComponents(host),
    findFullPodDisks(host.root),
    probeEndpoint(host),
  ]);
  const pods = observations.flatMap(({ runsAs }) => (runsAs.by === 'static-pod' ? runsAs : []));
  const components = await Promise.all(
    observations.map(async (observation): Promise<Component> => {
      const component = await describeComponent(observation, observations, host);
      if (observation.role !== 'load-balancer' || endpoint?.why === undefined || !isComponentHealthy(observation)) {
        return component;
      }
      const outdatedKubeconfig = await findOutdatedKubeconfig(observation, host.root).catch(() => undefined);
      return outdatedKubeconfig === undefined ? component : { ...component, state: 'unready', outdatedKubeconfig };
    }),
  );
  return {
    components,
    fullDisks,
    ...omitUndefined({
      endpoint,
      stalledOperation: (await host.stalled?.())?.id,
      renamedTo: await mismatchedKubeletNodeName(pods, host),
      hasLostConfiguration: (await hasLostConfiguration(observations, host.root)) || undefined,
    }),
  };
}

async function describeComponent(
  observation: ComponentObservation,
  observations: readonly ComponentObservation[],
  host: ControlPlaneContext,
): Promise<Component> {
  const { name, role, runsAs, source, state, startedAt, isDisabled, hasPendingEdit, flags, faults } = observation;
  const isOutdated = faults.length === 0 && (await isErrorOutdated(observation, host));
  const { error, restartLoop, lastLines }: Partial<ComponentObservation> = isOutdated ? {} : observation;
  // Don't offer a revert if the component hasn't failed with its current files: either its error predates a change, or
  // its unit was merely stopped.
  const isUntried = isOutdated || (runsAs.by === 'systemd' && state === 'stopped' && faults.length === 0);
  const { failingProbes, cgroupMismatch, isLoading, cutShort } = observation;
  const isStoppedExternally =
    failingProbes === undefined &&
    faults.length === 0 &&
    !isMisconfigured(observation) &&
    (cgroupMismatch !== undefined || ['sandbox', 'signal', 'unknown'].includes(restartLoop?.endedBy ?? ''));
  const lastWorking =
    isComponentHealthy(observation) || isUntried || isStoppedExternally
      ? undefined
      : await catchFailure(findLastWorkingConfig(observation, host));
  // Offer no revert if a file can't be read, since we then don't know what changed, or if a dependency's outage may
  // explain the failure.
  const revertTarget =
    lastWorking instanceof Failure || (lastWorking && mayBeCausedByDependency(observation, observations, lastWorking))
      ? undefined
      : lastWorking;
  // Prefer lengthening the startup probe to a revert, because that doesn't undo anyone's edit.
  const proposedEdit = await proposeLongerStartupProbe(observation, host).catch(() => undefined);
  return {
    name,
    role,
    runsAs,
    state,
    flags: [...flags.keys()],
    faults: [...faults],
    settings: await findSettingFiles(observation, host.root),
    ...omitUndefined({
      source,
      startedAt,
      error,
      version: /:(v1\.\d+\.\d+)(?:@|$)/.exec(observation.manifest?.container.image ?? '')?.[1],
      isDisabled,
      hasPendingEdit,
      earlier: proposedEdit === undefined ? revertTarget : undefined,
      proposedEdit,
      restartLoop,
      failingProbes,
      cgroupMismatch,
      lastLines,
      isLoading,
      cutShort,
      slowSyncs:
        role === 'etcd' ? findSlowSyncs(await readRecentLog(observation, host).catch(() => []), Date.now()) : undefined,
      wouldFailAgain: (await wouldFailAgain(observation, host)) || undefined,
    }),
  };
}

/** The files in which the user should look for a wrong setting: those with a line that the error names, or else all. */
async function findSettingFiles(observation: ComponentObservation, root: HostFilesystem): Promise<string[]> {
  const { definitionFiles } = observation;
  const files = definitionFiles.filter((file) => definitionFiles.length === 1 || !/^(?:\/usr)?\/lib\//.test(file));
  if (files.length === 1 || isComponentHealthy(observation)) return files;
  const texts = await Promise.all(files.map((file) => root.readText(file).catch(() => '')));
  const namedFiles = files.filter((_, index) =>
    // Skip headings such as `[Service]`, which are no settings.
    namedLines(complaintOf(observation), changedLines('', texts[index] ?? '')).some((line) => !line.startsWith('[')),
  );
  return namedFiles.length > 0 ? namedFiles : files;
}

/** Without a manifest, no flag names the certificates, so no other check notices that they are gone too. */
async function hasLostConfiguration(
  observations: readonly ComponentObservation[],
  root: HostFilesystem,
): Promise<boolean> {
  const pods = observations.filter(({ runsAs }) => runsAs.by === 'static-pod');
  if (pods.length === 0 || pods.some(({ fault }) => fault?.kind !== 'manifest-missing')) return false;
  const names = await Promise.all(
    ['', '/pki', '/pki/etcd', '/ssl'].map(async (folder) => (await root.namesIn(`/etc/kubernetes${folder}`)) ?? []),
  );
  return !names.flat().some((name) => /\.(?:conf|crt|key)$/.test(name));
}

async function awaitsRebuild({ root, etcd }: ControlPlaneContext): Promise<boolean> {
  const stagedNames = await root.namesIn(stagedManifestsFolder).catch(() => undefined);
  if (stagedNames?.some((name) => name.startsWith('kube-apiserver.')) !== true) return false;
  // If etcd has data, the node is no longer waiting: either the rebuild has moved on, or someone has set up the machine
  // in another way.
  const localEtcd = await catchFailure(etcd.find());
  return localEtcd instanceof Failure || !(await hasMemberFolder(await root.localPath(localEtcd.etcd.dataDir)));
}

/**
 * Checks that the control-plane endpoint in admin.conf responds. Sends no credentials, because any HTTP response shows
 * that the load balancer forwards requests.
 */
async function probeEndpoint(host: HostNode): Promise<ControlPlaneReport['endpoint']> {
  const url = await host.root
    .readText(adminConfPath)
    .then((text) => readKubeconfig(text, adminConfPath).server)
    .catch(() => undefined);
  if (url === undefined) return undefined;
  return await abortSlowRequestIf(
    () => isOwnApiServerWithoutEtcd(url, host),
    async (abortSignal) => {
      using deadline = new Deadline(2_000, abortSignal);
      const { signal } = deadline;
      try {
        await requestText(new URL('/livez/ping', url), { agent: false, rejectUnauthorized: false, signal });
        return { url };
      } catch (error) {
        if (abortSignal.aborted) return { url, why: 'no answer, and its etcd is down' };
        return { url, why: signal.aborted ? 'no answer within 2 s' : messageOf(error) };
      }
    },
  );
}

/**
 * Proposes a longer startup probe, so that a slow etcd can finish starting. The new manifest goes into the known-good
 * store, so that a repair can apply it and roll it back just like a revert.
 * @throws {Failure} if the manifest can't be edited.
 */
async function proposeLongerStartupProbe(
  { name, source, restartLoop, failingProbes }: ComponentObservation,
  { root, stateDirectory }: Pick<ControlPlaneContext, 'root' | 'stateDirectory'>,
): Promise<FileChange | undefined> {
  if (restartLoop?.startsSlowly !== true || failingProbes !== undefined || source === undefined) return undefined;
  const currentFile = await readHostFile(source, root);
  if (currentFile === undefined) return undefined;
  const text = withLongerStartupProbe(currentFile.bytes.toString(), source);
  const store = new KnownGoodConfigStore(stateDirectory, name);
  const sha256 = await store.storeContent(Buffer.from(text));
  return {
    path: source,
    now: { sha256: currentFile.content.sha256, changedAt: new Date(currentFile.changedMs).toISOString() },
    before: { ...currentFile.content, sha256, keptAt: store.pathOf(sha256) },
    lines: redactedDiffLines(changedLines(currentFile.bytes.toString(), text)),
  };
}

/**
 * Finds a kubeconfig that was renewed after the pod's container had read it. Ignores other changed files, because
 * restarting the pod for those could apply an untested edit.
 */
async function findOutdatedKubeconfig(
  { runsAs, manifest }: ConfiguredComponent,
  root: HostFilesystem,
): Promise<string | undefined> {
  if (runsAs.by !== 'static-pod' || manifest === undefined) return undefined;
  const { pod, container } = manifest;
  const { pid, startedAt = '' } = await readContainerState(root, runsAs);
  const mounts = pod.spec.containers.find(({ name }) => name === container.name)?.volumeMounts ?? [];
  for (const file of pathsReadBy(container)) {
    if (!(await root.readText(file).catch(() => '')).includes('client-certificate')) continue;
    const localPath = await root.localPath(file);
    if ((await stat(localPath)).mtimeMs > Date.parse(startedAt)) return file;
    // A file that was moved into place keeps its old mtime, so also check whether the container still has the replaced
    // file mounted.
    const mount = mounts.find(({ mountPath }) => container.hostPath(mountPath) === file);
    if (pid === undefined || mount === undefined) continue;
    const pathInContainer = `${await root.localPath(`/proc/${pid}`)}/root${mount.mountPath}`;
    if ((await stat(pathInContainer)).isFile() && !(await isSameFile(localPath, pathInContainer))) return file;
  }
  return undefined;
}

/**
 * Matches errors caused by a program's environment, which may have recovered since. Any other error counts as a
 * rejected setting, because Kubernetes has too many messages for those to list.
 */
const environmentErrorPattern =
  /\bdial |connect|\blisten |deadline|timed out|i\/o timeout|canceled|EOF$|rpc error|etcdserver|leader ?elect|PostStartHook|forbidden|unauthorized|unable to handle|no space|read-only|input\/output|no such (?:file|host)|denied|too many open|memory|expired|not yet valid|swap on|cgroup|routes?\b|runtime error/i;

/** systemd restarts a failed unit within this time, so the unit has already run with any file that changed earlier. */
const systemdRetryWindowMs = 15_000;

/** Whether a Kubernetes program has rejected its settings, and would get the same ones at its next start. */
export async function wouldFailAgain(
  component: Pick<
    ComponentObservation,
    'role' | 'state' | 'startedAt' | 'startError' | 'definitionFiles' | 'inputFiles'
  >,
  host: HostNode,
): Promise<boolean> {
  const { role, state, startedAt, startError: error, definitionFiles, inputFiles } = component;
  if (!role.startsWith('kube') || state !== 'exiting' || error === undefined || environmentErrorPattern.test(error)) {
    return false;
  }
  const lastAttemptMs = startedAt === undefined ? Date.now() - systemdRetryWindowMs : Date.parse(startedAt);
  const changeTimesMs = await Promise.all([...definitionFiles, ...inputFiles].map((file) => changedMs(file, host)));
  return changeTimesMs.every((atMs = 0) => atMs < lastAttemptMs);
}

/** Whether a Kubernetes program has rejected a file that has changed since. The kubelet may take five minutes to retry. */
export async function isErrorOutdated(
  component: Pick<ComponentObservation, 'role' | 'state' | 'startedAt' | 'startError' | 'inputFiles'>,
  host: HostNode,
): Promise<boolean> {
  const { role, state, startedAt = '', startError = '', inputFiles } = component;
  if (!role.startsWith('kube-') || state !== 'exiting') return false;
  const blamedFiles = inputFiles.filter((file) => startError.includes(file));
  const changeTimesMs = await Promise.all(blamedFiles.map((file) => changedMs(file, host)));
  // Ignore change times in the future. After the clock is set back, they would look newer than every start.
  return changeTimesMs.some((atMs = 0) => atMs > Date.parse(startedAt) && Math.floor(atMs) <= Date.now());
}
