/** Checks the node for the usual reasons why a component doesn't start. */
import { posix } from 'node:path';
import { filePathsInFlagValue } from '../../core/bundle/other-files.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure, catchFailure, messageOf } from '../../core/failure.ts';
import { parseCachedYaml } from '../../core/files/bounded-yaml.ts';
import type { ComponentFault } from '../../core/protocol/control-plane.ts';
import { hostAndPort, isLoopback } from '../../core/url.ts';
import { findMissingImage } from '../control/static-pod-control.ts';
import { connectionFault } from '../etcd/ask-peer.ts';
import { hasMemberFolder, pathExists } from '../host/fs/durable.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readProcStrings } from '../host/proc.ts';
import { findListeningProcesses } from '../inspect/needs/port-holders.ts';
import { defaultManifestFolder, manifestFolder } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../serve/routes.ts';
import type { ProcessState } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';

export async function findComponentFaults(
  component: ConfiguredComponent,
  { state, error = '' }: ProcessState,
  { root, etcd }: { readonly root: HostFilesystem; readonly etcd: Pick<LocalEtcdAccessor, 'find'> },
): Promise<ComponentFault[]> {
  const { fault, role, runsAs } = component;
  if (fault !== undefined) return [fault];
  const evenIfRunning = [
    ...(await unmountedData(component, root)),
    ...undefinedVolumes(component),
    ...(await unreadFolder(component, root)),
  ];
  if (state === 'working' || state === 'unknown') return evenIfRunning;
  const image = runsAs.by === 'static-pod' ? await findMissingImage(runsAs, root) : undefined;
  return [
    ...evenIfRunning,
    ...(image === undefined ? [] : [{ kind: 'image-missing', image } as const]),
    ...(role === 'kubelet' ? await kubeletFaults(component, error, root) : []),
    ...(await unavailableFiles(component, error, root)),
    ...(role === 'kube-apiserver'
      ? [...(await takenPort(component, root)), ...(await etcdElsewhere(component, etcd))]
      : []),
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

async function takenPort({ flags }: ConfiguredComponent, root: HostFilesystem): Promise<ComponentFault[]> {
  const port = Number(flags.get('secure-port') ?? 6443);
  for (const pid of await findListeningProcesses(flags.get('bind-address') ?? '0.0.0.0', port)) {
    const program = posix.basename((await readProcStrings(pid, 'cmdline', root))[0] ?? '');
    if (!['', 'kube-apiserver', 'hyperkube'].includes(program)) return [{ kind: 'port-taken', port, pid, program }];
  }
  return [];
}

/** The API server looks for etcd on this node, at an address that refuses connections while etcd's own accepts them. */
async function etcdElsewhere(
  { flags }: ConfiguredComponent,
  etcd: Pick<LocalEtcdAccessor, 'find'>,
): Promise<ComponentFault[]> {
  const servers = flags.get('etcd-servers') ?? '';
  const urls = servers.split(',');
  const found = await catchFailure(etcd.find());
  if (!urls.every(isLoopback) || found instanceof Failure) return [];
  const listensAt = found.etcd.clientUrl;
  if (urls.map(hostAndPort).includes(hostAndPort(listensAt)) || (await connectionFault(listensAt)) !== undefined)
    return [];
  const attempts = await Promise.all(urls.map(connectionFault));
  return attempts.every((each) => each?.result === 'closed') ? [{ kind: 'etcd-elsewhere', servers, listensAt }] : [];
}
