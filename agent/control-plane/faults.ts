/** Checks the node for the usual reasons why a component doesn't start. */
import { isDeepStrictEqual } from 'node:util';
import { filePathsInFlagValue } from '../../core/bundle/other-files.ts';
import { omitUndefined } from '../../core/defined.ts';
import { messageOf } from '../../core/failure.ts';
import { parseCachedYaml } from '../../core/files/bounded-yaml.ts';
import type { ComponentFault } from '../../core/protocol/control-plane.ts';
import { findMissingImage } from '../control/static-pod-control.ts';
import { hasMemberFolder, pathExists } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { defaultManifestFolder, manifestFolder, readManifests } from '../runtime/manifest-directory.ts';
import { findApiServerFaults, type ApiServerHost } from './api-server-faults.ts';
import type { ProcessState } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';

export async function findComponentFaults(
  component: ConfiguredComponent,
  { state, error = '' }: ProcessState,
  host: ApiServerHost,
): Promise<ComponentFault[]> {
  const { root } = host;
  const { fault, role, runsAs } = component;
  if (fault !== undefined) return [fault];
  const evenIfRunning = [
    ...(await unmountedData(component, root)),
    ...undefinedVolumes(component),
    ...(await unreadFolder(component, root)),
    ...(role === 'kube-apiserver' ? await findApiServerFaults(component, state, host) : []),
  ];
  if (state === 'working' || state === 'unknown') return evenIfRunning;
  const image = runsAs.by === 'static-pod' ? await findMissingImage(runsAs, root) : undefined;
  return [
    ...evenIfRunning,
    ...(await secondManifests(component, root)),
    ...(image === undefined ? [] : [{ kind: 'image-missing', image } as const]),
    ...(role === 'kubelet' ? await kubeletFaults(component, error, root) : []),
    ...(await unavailableFiles(component, error, root)),
  ];
}

/** etcd starts without complaint on a folder inside its container, and serves an empty cluster from it. */
async function unmountedData(
  { role, flags, manifest }: ConfiguredComponent,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const folder = flags.get('data-dir');
  if (role !== 'etcd' || folder?.startsWith('/') !== true || manifest === undefined) return [];
  const { hostPath, mounted } = manifest.container;
  if (hostPath(folder) !== undefined) return [];
  const withData = await Promise.all(
    mounted.map(async (path) => ((await hasMemberFolder(await root.here(path))) ? [path] : [])),
  );
  return [{ kind: 'data-not-mounted', folder, ...omitUndefined({ mountedData: withData.flat()[0] }) }];
}

function undefinedVolumes({ manifest, source: file = '' }: ConfiguredComponent): ComponentFault[] {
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

/** The kubelet reads every file in its folder, so a backup there may be the version that it runs. */
async function secondManifests(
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

async function unreadFolder({ role, source }: ConfiguredComponent, root: HostFilesystem): Promise<ComponentFault[]> {
  if (role !== 'kubelet' || source === undefined) return [];
  const folder = await manifestFolder(root);
  const isWrong =
    (await root.namesIn(folder)) === undefined && ((await root.namesIn(defaultManifestFolder)) ?? []).length > 0;
  return isWrong ? [{ kind: 'manifests-not-read', folder, file: source }] : [];
}

async function kubeletFaults(
  { flags }: ConfiguredComponent,
  error: string,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const swaps = ((await root.readTextIfThere('/proc/swaps')) ?? '').trim().split('\n').slice(1);
  if (swaps.length > 0 && /swap on is not supported/.test(error)) return [{ kind: 'swap-on' }];
  const file = flags.get('config');
  if (file === undefined) return [];
  try {
    parseCachedYaml((await root.readTextIfThere(file)) ?? '');
    return [];
  } catch (thrown) {
    return [{ kind: 'file-invalid', file, why: messageOf(thrown) }];
  }
}

async function unavailableFiles(
  { flags, manifest }: ConfiguredComponent,
  error: string,
  root: HostFilesystem,
): Promise<ComponentFault[]> {
  const faults = new Map<string, ComponentFault>();
  // kubeadm deletes the bootstrap kubeconfig once the node has joined.
  for (const [flag, value] of [...flags].filter(([name]) => name !== 'bootstrap-kubeconfig'))
    for (const named of filePathsInFlagValue(flag, value)) {
      const onHost = manifest === undefined ? named : manifest.container.hostPath(named);
      // A file that isn't mounted may be part of the image.
      if (onHost === undefined && !error.includes(named)) continue;
      const file = onHost ?? named;
      if (!(await pathExists(await root.here(file)))) faults.set(file, { kind: 'file-missing', file, flag });
      else if (onHost === undefined) faults.set(file, { kind: 'not-mounted', file, flag });
    }
  return [...faults.values()];
}
