/** Answers a rebuild's questions about a machine whose kubelet has no configuration yet, and later about the Nodes. */
import type * as v from 'valibot';
import {
  newMachinePath,
  pullRequest,
  pullTimeoutMs,
  runtimeRequest,
  type RuntimeReport,
} from '../../core/protocol/new-machine.ts';
import { listNodeReadiness } from '../api-server/kubelets.ts';
import type { HostFilesystem, HostNode } from '../host/fs/root.ts';
import { driverOfContainerd, hasCgroupV2 } from '../runtime/cgroup-drivers.ts';
import { ContainerRuntime } from '../runtime/cri.ts';
import type { Routes } from '../serve/server.ts';

export function newMachineRoutes(host: HostNode): Routes {
  return {
    [`POST ${newMachinePath.runtime}`]: async ({ json }) => ({
      json: await inspectRuntime(await json(runtimeRequest), host.root),
    }),

    [`POST ${newMachinePath.pull}`]: async ({ json }) => {
      const { socket, image } = await json(pullRequest);
      using runtime = new ContainerRuntime(await host.root.here(socket));
      await runtime.pullImage(image, pullTimeoutMs);
      return { json: {} };
    },

    [newMachinePath.nodes]: async ({ signal }) => ({ json: { nodes: await listNodeReadiness(host, signal) } }),
  };
}

/** @throws {Failure} `runtime-unavailable`. */
async function inspectRuntime(
  { socket, images }: v.InferOutput<typeof runtimeRequest>,
  root: HostFilesystem,
): Promise<RuntimeReport> {
  using runtime = new ContainerRuntime(await root.here(socket));
  const { runtimeName } = await runtime.version();
  const { announced, configuration } = await runtime.cgroupSettings();
  const wanted = images.concat(/"sandboxImage":"([^"]+)"/.exec(configuration ?? '')?.[1] ?? []);
  const ids = await Promise.all(wanted.map((image) => runtime.imageId(image)));
  return {
    name: runtimeName,
    cgroupDriver: announced ?? driverOfContainerd(configuration),
    announcesDriver: announced !== undefined,
    hasCgroupV2: await hasCgroupV2(root),
    missingImages: wanted.filter((_, at) => ids[at] === undefined),
  };
}
