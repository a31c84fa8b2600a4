import type * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { controlPlaneApi } from '../../core/api/routes/control-plane.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { newMachineApi } from '../../core/api/routes/new-machine.ts';
import { nodeStateApi } from '../../core/api/routes/node-state.ts';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import type { NodeStateReply } from '../../core/cluster/operation/messages.ts';
import { requireComponentByName } from '../../core/base/protocol/control-plane.ts';
import { pullTimeoutMs, type runtimeRequest, type RuntimeReport } from '../../core/base/protocol/new-machine.ts';
import type { NodeData } from '../../core/base/protocol/node-data.ts';
import { listNodeReadiness } from '../api-server/kubelets.ts';
import { parseManifest } from '../config-files/static-manifest.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import { driverOfContainerd, hasCgroupV2 } from '../runtime/cgroup-drivers.ts';
import {
  containerdConfigFile,
  criSetting,
  dumpContainerdConfig,
  findContainerdCommand,
} from '../runtime/containerd.ts';
import { ContainerRuntime } from '../runtime/cri.ts';
import type { StaticPodManifests } from '../runtime/manifest-directory.ts';
import { logReply } from '../../core/api/server/stream-replies.ts';
import { streamJournaldLogs } from '../setups/journal.ts';
import { withCachedEtcd } from '../setups/local-etcd.ts';
import { readContainerLog } from '../setups/static-pod.ts';
import { findComponents } from './components.ts';
import { inspectControlPlane } from './inspect-control-plane.ts';
import { probeLocalApiServer, observeComponents, type ControlPlaneContext } from './observe.ts';
import { portTrialRoutes } from './port-trial.ts';
import { resumeControllers } from './resume-controllers.ts';
import { readHostFile, readPreviousFileVersion } from './known-good-store.ts';

type Manifest = StaticPodManifests['pods'][number];

/**
 * Routes for inspecting the control plane. `inspectState` and `inspectData` inspect the node as if their argument were
 * etcd's manifest.
 */
export function controlPlaneRoutes(
  host: ControlPlaneContext,
  inspectState: (manifest?: Manifest) => Promise<NodeStateReply>,
  inspectData: (manifest?: Manifest) => Promise<NodeData>,
): Routes {
  const { root, node } = host;
  const cachedHost = () => withCachedEtcd({ ...host, root: root.cached() });
  return [
    ...newMachineRoutes(host),
    ...portTrialRoutes(),

    route(controlPlaneApi.report, () => inspectControlPlane(cachedHost())),

    route(nodeStateApi.earlier, async () => await inspectState(await earlierEtcdManifest(host))),

    route(inspectionApi.earlierData, async () => await inspectData(await earlierEtcdManifest(host))),

    route(controlPlaneApi.apiServer, async () => omitUndefined({ isReady: await isApiServerReady(host) })),

    route(controlPlaneApi.resumeControllers, async ({ signal }) => ({
      leaders: await resumeControllers(host, signal),
    })),

    route(agentApi.componentLogs, async ({ query, signal }) => {
      const name = query.component ?? '';
      const allComponents = host.processDirectory === undefined ? await findComponents(host) : [];
      const components = allComponents.filter(
        ({ role, fault }) => role !== 'load-balancer' || fault?.kind !== 'manifest-missing',
      );
      const { runsAs } = requireComponentByName(components, name, node);
      const { previous, follow, tailLines } = query;
      const options = { previous, follow, tailLines, signal };
      const log =
        runsAs.by === 'systemd'
          ? streamJournaldLogs({ root, node, unit: runsAs.unit }, options)
          : readContainerLog(root, runsAs, options);
      return logReply(log, node);
    }),
  ];
}

async function isApiServerReady(host: ControlPlaneContext): Promise<boolean | undefined> {
  if (host.processDirectory !== undefined) return undefined;
  const probeResult = await probeLocalApiServer(host);
  if (probeResult !== undefined) return probeResult.state === 'ready';
  if ((await host.stoppedComponents?.())?.includes('kube-apiserver') === true) return false;
  return (await observeComponents(host)).some(({ role }) => role === 'kube-apiserver') ? false : undefined;
}

async function earlierEtcdManifest(host: ControlPlaneContext): Promise<Manifest | undefined> {
  const etcd = (await inspectControlPlane(host)).components.find(({ role }) => role === 'etcd');
  if (etcd?.runsAs.by !== 'static-pod') return undefined;
  const { file } = etcd.runsAs;
  const previousVersion = etcd.earlier?.changes.find(({ path }) => path === file)?.before;
  // If there is no earlier version, use the current manifest. It may be in a folder that the kubelet currently doesn't
  // read.
  const pod =
    previousVersion === undefined
      ? (await findComponents(host)).find(({ role }) => role === 'etcd')?.manifest?.pod
      : parseManifest(
          await readPreviousFileVersion(etcd.name, previousVersion, host, await readHostFile(file, host.root)),
          file,
        );
  return pod && { file, pod };
}

// Routes that a rebuild uses to inspect a new machine before its kubelet is configured, and later to check that the
// Nodes are ready.

function newMachineRoutes(host: ControlPlaneContext): Routes {
  return [
    route(newMachineApi.inspectRuntime, async ({ json }) => await inspectRuntime(await json(), host)),

    route(newMachineApi.pullImage, async ({ json }) => {
      const { socket, image } = await json();
      using runtime = new ContainerRuntime(await host.root.localPath(socket));
      await runtime.pullImage(image, pullTimeoutMs);
      return {};
    }),

    route(newMachineApi.nodeReadiness, async ({ query, signal }) => ({
      nodes: await listNodeReadiness(host, query.nodes, signal),
    })),
  ];
}

/** @throws {Failure} `runtime-unavailable`. */
async function inspectRuntime(
  { socket, images }: v.InferOutput<typeof runtimeRequest>,
  host: ControlPlaneContext,
): Promise<RuntimeReport> {
  const { root } = host;
  using runtime = new ContainerRuntime(await root.localPath(socket));
  const { runtimeName } = await runtime.version();
  const { announcedDriver, configuration } = await runtime.cgroupSettings();
  const command = runtimeName === 'containerd' ? await findContainerdCommand(host) : undefined;
  let sandboxImage = await runtime.sandboxImage();
  if (sandboxImage === undefined && command !== undefined) {
    // Read the sandbox image from the configuration, because containerd 2 omits it from its status.
    const settings = await catchFailure(dumpContainerdConfig(command, host));
    if (!(settings instanceof Failure)) sandboxImage = criSetting(settings, 'sandbox_image');
  }
  const requiredImages = images.concat(sandboxImage ?? []);
  const ids = await Promise.all(requiredImages.map((image) => runtime.imageId(image)));
  return {
    name: runtimeName,
    criVersion: await runtime.criVersion(),
    cgroupDriver: announcedDriver ?? driverOfContainerd(configuration),
    announcesDriver: announcedDriver !== undefined,
    hasCgroupV2: await hasCgroupV2(root),
    configFile: command && containerdConfigFile(command),
    isSandboxImageUnknown: sandboxImage === undefined,
    missingImages: requiredImages.filter((_, index) => ids[index] === undefined),
  };
}
