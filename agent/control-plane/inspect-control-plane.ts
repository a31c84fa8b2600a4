import { readKubeconfig } from '../../core/certificates/kubeconfig.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure, messageOf, catchFailure } from '../../core/failure.ts';
import { requestText } from '../../core/http.ts';
import {
  isComponentHealthy,
  isMisconfigured,
  type Component,
  type ControlPlaneReport,
} from '../../core/protocol/control-plane.ts';
import { hasMemberFolder } from '../host/fs/durable.ts';
import { findFullPodDisks } from '../host/fs/full-disks.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { mismatchedKubeletNodeName } from '../runtime/other-node-name.ts';
import { findLastWorkingConfig } from './earlier-version.ts';
import { proposeLongerStart } from './history/longer-start.ts';
import {
  shouldDiagnoseComponent,
  observeComponents,
  type ControlPlaneContext,
  type ComponentObservation,
} from './observe.ts';
import { findOutdatedKubeconfig } from './outdated-kubeconfig.ts';
import { mayHaveFailedFromBelow } from './untried-files.ts';
import { wouldFailAgain } from './would-fail-again.ts';

const adminConf = '/etc/kubernetes/admin.conf';

/** Reports on every link that `kubectl` needs on this node. Changes nothing. */
export async function inspectControlPlane(host: ControlPlaneContext): Promise<ControlPlaneReport> {
  if (!(await shouldDiagnoseComponent(host))) return { components: [], fullDisks: [] };
  if (await wasReset(host)) return { components: [], fullDisks: [], wasReset: true };
  const [observed, fullDisks, endpoint] = await Promise.all([
    observeComponents(host),
    findFullPodDisks(host.root),
    askEndpoint(host.root),
  ]);
  const pods = observed.flatMap(({ runsAs }) => (runsAs.by === 'static-pod' ? runsAs : []));
  const components = await Promise.all(
    observed.map(async (each): Promise<Component> => {
      const described = await describe(each, observed, host);
      if (each.role !== 'load-balancer' || endpoint?.why === undefined || !isComponentHealthy(each)) return described;
      const outdatedKubeconfig = await findOutdatedKubeconfig(each, host.root).catch(() => undefined);
      return outdatedKubeconfig === undefined ? described : { ...described, state: 'unready', outdatedKubeconfig };
    }),
  );
  return {
    components,
    fullDisks,
    ...omitUndefined({
      endpoint,
      stalledOperation: (await host.stalled?.())?.id,
      renamedTo: await mismatchedKubeletNodeName(pods, host),
    }),
  };
}

async function describe(
  observed: ComponentObservation,
  all: readonly ComponentObservation[],
  host: ControlPlaneContext,
): Promise<Component> {
  const { name, role, runsAs, source, state, startedAt, error, isDisabled, hasPendingEdit, flags, faults } = observed;
  // A unit that was merely stopped hasn't failed with its current files.
  const isUntried = runsAs.by === 'systemd' && state === 'stopped' && faults.length === 0;
  const { restartLoop, failingProbes, cgroupMismatch, lastLines, isLoading } = observed;
  const isStoppedByOthers =
    failingProbes === undefined &&
    faults.length === 0 &&
    !isMisconfigured(observed) &&
    (cgroupMismatch !== undefined || ['sandbox', 'signal', 'unknown'].includes(restartLoop?.endedBy ?? ''));
  const found =
    isComponentHealthy(observed) || isUntried || isStoppedByOthers
      ? undefined
      : await catchFailure(findLastWorkingConfig(observed, host));
  // If a file can't be read, it is unknown what has changed.
  const changed =
    found instanceof Failure || (found && mayHaveFailedFromBelow(observed, all, found)) ? undefined : found;
  // More time undoes nobody's edit, so it comes before going back.
  const proposedEdit = await proposeLongerStart(observed, host).catch(() => undefined);
  return {
    name,
    role,
    runsAs,
    state,
    flags: [...flags.keys()],
    faults: [...faults],
    settings: observed.definition.filter(
      (file) => observed.definition.length === 1 || !/^(?:\/usr)?\/lib\//.test(file),
    ),
    ...omitUndefined({
      source,
      startedAt,
      error,
      isDisabled,
      hasPendingEdit,
      earlier: proposedEdit === undefined ? changed : undefined,
      proposedEdit,
      restartLoop,
      failingProbes,
      cgroupMismatch,
      lastLines,
      isLoading,
      wouldFailAgain: (await wouldFailAgain(observed, host)) || undefined,
    }),
  };
}

/** `kubeadm reset` empties these folders, but leaves the manifest folder itself. */
async function wasReset({ root, etcd }: ControlPlaneContext): Promise<boolean> {
  const manifests = await readManifests(root);
  if (manifests === undefined || manifests.pods.length + manifests.unreadable.length > 0) return false;
  if (((await root.namesIn('/etc/kubernetes/pki')) ?? []).length > 0) return false;
  const found = await catchFailure(etcd.find());
  return (
    found instanceof Failure &&
    found.reason === 'etcd-not-found' &&
    !(await hasMemberFolder(await root.here('/var/lib/etcd')))
  );
}

/** Any HTTP answer shows that the load balancer forwards requests, so this sends no credentials. */
async function askEndpoint(root: HostFilesystem): Promise<ControlPlaneReport['endpoint']> {
  const url = await root
    .readText(adminConf)
    .then((text) => readKubeconfig(text, adminConf).server)
    .catch(() => undefined);
  if (url === undefined) return undefined;
  const signal = AbortSignal.timeout(2_000);
  try {
    await requestText(new URL('/livez/ping', url), { agent: false, rejectUnauthorized: false, signal });
    return { url };
  } catch (thrown) {
    return { url, why: signal.aborted ? 'no answer within 2 s' : messageOf(thrown) };
  }
}
