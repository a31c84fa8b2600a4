/** Compares the cgroup drivers of the kubelet and the container runtime. */
import * as v from 'valibot';
import type { CgroupMismatch } from '../../core/base/protocol/component-history.ts';
import type { NamedSettings } from '../../core/base/protocol/configuration.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem, HostNode } from '../host/fs/root.ts';
import {
  containerdConfigFile,
  type ContainerdHost,
  dumpContainerdConfig,
  findContainerdCommand,
} from './containerd.ts';
import { openRuntime } from './cri.ts';
import { findKubeletCommandLine, readKubeletSetting } from './kubelet.ts';

type Driver = CgroupMismatch['runtime'];

/**
 * Checks whether the kubelet and the runtime use different cgroup drivers. Returns undefined if the drivers agree, if
 * one is unknown, or if the difference is harmless: on cgroup v1, many clusters run for years with a kubelet on systemd
 * and a runtime on cgroupfs.
 * @param losesSandboxes whether a static pod's sandbox has just been stopped, or can't be created.
 * @throws {Failure} if the runtime or the kubelet's configuration can't be read.
 */
export async function findCgroupMismatch(
  host: HostNode & ContainerdHost,
  losesSandboxes: boolean,
): Promise<CgroupMismatch | undefined> {
  const { root, run } = host;
  using client = await openRuntime(root);
  const [kubeletSetting, { announcedDriver, configuration }] = await Promise.all([
    readKubeletSetting(root, { flag: 'cgroup-driver', field: 'cgroupDriver' }),
    client.cgroupSettings(),
  ]);
  const kubeletDriver = kubeletSetting === 'systemd' ? kubeletSetting : 'cgroupfs';
  const activeDriver = announcedDriver ?? driverOfContainerd(configuration);
  if (activeDriver === kubeletDriver) return undefined;
  const isV2 = await hasCgroupV2(root);
  const isCertain =
    kubeletSetting !== undefined && announcedDriver === undefined && (isV2 || activeDriver === 'systemd');
  if (!losesSandboxes && !isCertain) return undefined;
  if (announcedDriver !== undefined) {
    // Since 1.31, the kubelet ignores its own setting if the runtime announces a driver (KEP-4033).
    const [program = 'kubelet'] = (await findKubeletCommandLine(root)) ?? [];
    if (!(Number(/v1\.(\d+)/.exec(await run([program, '--version']))?.[1]) < 31)) return undefined;
  }
  const { runtimeName } = await client.version();
  const command = runtimeName === 'containerd' ? await findContainerdCommand(host) : undefined;
  const runtimeDriver =
    activeDriver ??
    (command && losesSandboxes ? driverFromSettings(await dumpContainerdConfig(command, host)) : undefined);
  if (runtimeDriver === undefined || runtimeDriver === kubeletDriver) return undefined;
  return {
    kubelet: kubeletDriver,
    runtime: runtimeDriver,
    runtimeName,
    ...(command && { configFile: containerdConfigFile(command) }),
  };
}

export async function hasCgroupV2(root: HostFilesystem): Promise<boolean> {
  return await pathExists(await root.localPath('/sys/fs/cgroup/cgroup.controllers'));
}

const containerdSettingsSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({
    systemdCgroup: v.optional(v.boolean()),
    containerd: v.object({
      defaultRuntimeName: v.string(),
      runtimes: v.record(v.string(), v.object({ options: v.nullish(v.record(v.string(), v.unknown())) })),
    }),
  }),
);

export function driverOfContainerd(configuration: string | undefined): Driver | undefined {
  const { success, output } = v.safeParse(containerdSettingsSchema, configuration);
  if (!success) return undefined;
  const { options } = output.containerd.runtimes[output.containerd.defaultRuntimeName] ?? {};
  // Before 1.5, containerd reports an empty object whatever options are set, so the driver is unknown.
  if (options && Object.keys(options).length === 0) return undefined;
  const hasSystemdCgroupOption = Object.entries(options ?? {}).some(
    ([name, value]) => /^SystemdCgroup$/i.test(name) && value === true,
  );
  return hasSystemdCgroupOption || output.systemdCgroup === true ? 'systemd' : 'cgroupfs';
}

function driverFromSettings(settings: NamedSettings): Driver {
  return [...settings].some(([name, value]) => /\.systemd_?cgroup$/i.test(name) && value === 'true')
    ? 'systemd'
    : 'cgroupfs';
}
