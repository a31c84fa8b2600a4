/** The state of each component that this node is meant to run. */
import { Failure, catchFailure } from '../../core/failure.ts';
import {
  componentRoles,
  isUnstable,
  type ComponentFault,
  type ComponentRole,
} from '../../core/protocol/control-plane.ts';
import { apiServerUnitOn, findApiServer } from '../api-server/api-server.ts';
import { hasMemberFolder } from '../host/fs/durable.ts';
import { inspectApiServer } from '../inspect/api-server.ts';
import { findCgroupMismatch } from '../runtime/cgroup-drivers.ts';
import { ContainerRuntime } from '../runtime/cri.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { snapServiceOf } from '../runtime/snap.ts';
import { findRuntimeSocket } from '../runtime/socket.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import {
  ageMs,
  previousContainerError,
  processStateOf,
  type HostWithCommandRunner,
  type ProcessState,
} from './component-state.ts';
import { findComponents, type ConfiguredComponent } from './components.ts';
import { lastEditMs } from './edits.ts';
import { findComponentFaults } from './faults.ts';
import { longestLoopMs } from './history/outlived.ts';
import { readHistory, type ComponentHistory } from './history/read-history.ts';
import { findManifestCopies } from './manifest-copies.ts';
import { loopsFromBelow } from './untried-files.ts';
import { KnownGoodConfigStore } from './working-versions.ts';

export interface ControlPlaneContext extends HostWithCommandRunner {
  readonly etcd: Pick<LocalEtcdAccessor, 'find' | 'endpoint' | 'survey' | 'cached'>;
  readonly stateDirectory: string;
  /** Set in local mode, where the machine's own services have nothing to do with the cluster. */
  readonly processDirectory: string | undefined;
  /** Whether an operation or a fence may be keeping components stopped on purpose. */
  readonly isHeld: () => Promise<boolean>;
  /** The open operation, if it has stalled here, and the components that it keeps stopped. */
  readonly stalled?: () => Promise<{ readonly id: string; readonly stopped: readonly string[] } | undefined>;
  /** Applies to a file's text the edits that our own operations have made to that file since a time. */
  readonly editsSince?: (time: string) => Promise<(path: string, text: string) => string>;
  /** The manifests that finished operations have moved aside for good. */
  readonly retired: () => Promise<readonly string[]>;
}

export interface ComponentObservation extends ConfiguredComponent, ProcessState, ComponentHistory {
  readonly faults: readonly ComponentFault[];
}

const answerWithinMs = 2_000;
/** A restarted kubelet needs a while for its pods, and an API server for its caches. */
const readyWithinMs = 45_000;
/** An API server that has outlasted an outage of etcd reconnects with a back-off. */
const reconnectsWithinMs = 60_000;

/** False if a running operation, a fence or another installer decides what runs here. */
export async function shouldDiagnoseComponent(host: ControlPlaneContext): Promise<boolean> {
  if (host.processDirectory !== undefined) return false;
  if ((await host.isHeld()) && (await host.stalled?.()) === undefined) return false;
  if (snapServiceOf(await apiServerUnitOn(host.root)) !== undefined) return false;
  const { installers = [], etcds = [] } = (await host.etcd.survey?.()) ?? {};
  return (
    installers.length === 0 &&
    etcds.every(({ source }) => snapServiceOf(source) === undefined) &&
    etcds.every(({ found }) => found instanceof Failure || found.etcd.managedBy === undefined)
  );
}

export async function observeComponents(
  host: ControlPlaneContext,
  roles: readonly ComponentRole[] = componentRoles,
): Promise<ComponentObservation[]> {
  if (!(await shouldDiagnoseComponent(host))) return [];
  const { stopped = [] } = (await host.stalled?.()) ?? {};
  const found = (await findComponents(host)).filter(({ role }) => roles.includes(role) && !stopped.includes(role));
  const expected = (
    await Promise.all(found.map(async (each) => ((await isExpected(each, host)) ? [each] : [])))
  ).flat();
  const hasPods = expected.some(({ runsAs }) => runsAs.by === 'static-pod');
  const needed = expected.filter(({ role }) => hasPods || (role !== 'runtime' && role !== 'kubelet'));
  const observed = await observeAll(needed, host);
  const isKubeletNew = observed.some(({ role, startedAt }) => role === 'kubelet' && ageMs(startedAt) < readyWithinMs);
  const isEtcdNew = observed.some(
    ({ role, state, startedAt }) => role === 'etcd' && state === 'working' && ageMs(startedAt) < reconnectsWithinMs,
  );
  const isAwaited = ({ role, runsAs, state, error }: ComponentObservation) =>
    (isKubeletNew && runsAs.by === 'static-pod' && state === 'stopped' && error === undefined) ||
    (isEtcdNew && role === 'kube-apiserver' && state === 'unready');
  return observed
    .filter(
      ({ role, state, isDisabled }) =>
        ['runtime', 'kubelet'].includes(role) || state !== 'stopped' || isDisabled !== true,
    )
    .map((each) => (isAwaited(each) ? { ...each, state: 'starting' } : each));
}

async function observeAll(
  components: readonly ConfiguredComponent[],
  host: ControlPlaneContext,
): Promise<ComponentObservation[]> {
  const processes = await Promise.all(
    components.map(async (each) => ({ ...each, ...(await processStateOf(each, host)) })),
  );
  const supervisors = processes.filter(({ role }) => role === 'runtime' || role === 'kubelet');
  const supervisedSinceMs = Math.max(0, ...supervisors.map(({ startedAt }) => Date.now() - ageMs(startedAt)));
  const observed = await Promise.all(
    processes.map(async (process): Promise<ComponentObservation> => {
      const each = { ...process, ...(await withAnswer(process, process, host)) };
      const [faults, history] = await Promise.all([
        findComponentFaults(each, each, host),
        readHistory(each, host, supervisedSinceMs),
      ]);
      return { ...each, ...history, faults, state: history.isLoading === true ? 'starting' : each.state };
    }),
  );
  return await withCgroupMismatch(
    observed.map((each) =>
      loopsFromBelow(each, observed) ? { ...each, restartLoop: undefined, lastLines: undefined } : each,
    ),
    host,
  );
}

async function withCgroupMismatch(
  observed: ComponentObservation[],
  host: ControlPlaneContext,
): Promise<ComponentObservation[]> {
  const pods = observed.filter(({ manifest, state }) => manifest !== undefined && state !== 'unknown');
  if (pods.length === 0) return observed;
  const suffering = pods.filter(
    ({ hasLostSandbox, restartLoop, error = '' }) =>
      hasLostSandbox === true || ['signal', 'unknown'].includes(restartLoop?.endedBy ?? '') || /cgroup/i.test(error),
  );
  const cgroupMismatch = await catchFailure(findCgroupMismatch(host, suffering.length > 0));
  if (cgroupMismatch === undefined || cgroupMismatch instanceof Failure) return observed;
  const affected = suffering.length > 0 ? suffering : pods.slice(0, 1);
  return observed.map((each) => (affected.includes(each) ? { ...each, cgroupMismatch } : each));
}

/** For `status`. On a stable node, it costs one look at etcd's process. */
export async function doesEtcdKeepRestarting(
  host: ControlPlaneContext & { readonly etcd: Pick<LocalEtcdAccessor, 'process'> },
): Promise<boolean> {
  const { state, startedAt, restarts = Infinity } = await host.etcd.process();
  if (state !== 'running' || restarts === 0 || ageMs(startedAt) > longestLoopMs) return false;
  const isSeenAmong = async (...roles: ComponentRole[]) =>
    (await observeComponents(host, roles)).some((each) => each.role === 'etcd' && isUnstable(each));
  // Querying systemd is slow, so do it last. It only rules out a loop that a kubelet or runtime restart has ended.
  return (await isSeenAmong('etcd')) && (await isSeenAmong('runtime', 'kubelet', 'etcd'));
}

/** A missing manifest is a fault only if something shows that the node ran this pod. */
async function isExpected({ name, role, fault }: ConfiguredComponent, host: ControlPlaneContext): Promise<boolean> {
  if (fault?.kind !== 'manifest-missing') return true;
  const { root, stateDirectory } = host;
  const isRemembered = (await new KnownGoodConfigStore(stateDirectory, name).newest()) !== undefined;
  if (role === 'load-balancer') return isRemembered;
  if ((await host.retired()).includes(fault.file)) return false;
  if (role === 'etcd') {
    const found = await catchFailure(host.etcd.find());
    if (!(found instanceof Failure) || found.reason !== 'etcd-not-found') return false;
    if (await hasMemberFolder(await root.here('/var/lib/etcd'))) return true;
  } else if (((await root.namesIn('/etc/kubernetes')) ?? []).includes('scheduler.conf') && role === 'kube-apiserver')
    return true;
  return isRemembered || (await findManifestCopies(name, fault.file, host)).length > 0;
}

/** A runtime or an API server works only if it also answers. */
async function withAnswer(
  { role, runsAs }: ConfiguredComponent,
  process: ProcessState,
  host: ControlPlaneContext,
): Promise<ProcessState> {
  if (role === 'runtime' && process.state === 'working') {
    const answer = await catchFailure(askRuntime(host));
    return answer instanceof Failure ? { ...process, state: 'unready', error: answer.why } : process;
  }
  if (role !== 'kube-apiserver' || process.state === 'exiting' || process.state === 'stopped') return process;
  const answer = await probeLocalApiServer(host);
  if (answer === undefined) return process;
  if (answer.state === 'ready') return { ...process, state: 'working' };
  if (process.startedAt === undefined) return process;
  const error = (runsAs.by === 'static-pod' ? await previousContainerError(runsAs, host) : undefined) ?? answer.why;
  // After an edit, the old API server takes up to 30 s to shut down.
  const editedMs =
    runsAs.by === 'static-pod' && process.hasPendingEdit === true ? await lastEditMs(runsAs.file, host.root) : 0;
  const waitedMs = Math.min(ageMs(process.startedAt), Date.now() - (editedMs ?? 0));
  return { ...process, state: waitedMs < readyWithinMs ? 'starting' : 'unready', error };
}

async function askRuntime({ root }: HostWithCommandRunner): Promise<void> {
  using runtime = new ContainerRuntime(await findRuntimeSocket(root));
  await runtime.version();
}

export async function probeLocalApiServer(host: HostWithCommandRunner): ReturnType<typeof inspectApiServer> {
  const { root } = host;
  const server = await findApiServer(await readManifests(root), host);
  return server && (await inspectApiServer(server, { root, signal: AbortSignal.timeout(answerWithinMs) }));
}
