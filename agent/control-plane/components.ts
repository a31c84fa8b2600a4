/** Finds the programs of a node's control plane, and the files that configure each of them. */
import { posix } from 'node:path';
import { filePathsInFlagValue } from '../../core/backups/bundle/other-files.ts';
import { Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { stagedManifestsFolder } from '../../core/cluster/operation/paths.ts';
import {
  componentRoles,
  type ComponentRole,
  type ComponentFault,
  type ComponentSupervisor,
} from '../../core/base/protocol/control-plane.ts';
import { apiServerFlagsOf, apiServerUnitOn } from '../api-server/api-server.ts';
import { containersOf, parseManifest, type Pod, type PodContainer } from '../config-files/static-manifest.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostNode } from '../host/fs/root.ts';
import { containerdConfigFile, listContainerdFiles } from '../runtime/containerd.ts';
import { kubeletConfigurationFiles } from '../runtime/kubelet.ts';
import { defaultManifestFolder, readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { findRuntimeSocket } from '../runtime/socket.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { listContainerConfigFiles } from './configuration-files.ts';

export interface ConfiguredComponent {
  readonly name: string;
  readonly role: ComponentRole;
  readonly runsAs: ComponentSupervisor;
  readonly source?: string | undefined;
  /** The component's manifest, or its unit and configuration files. We show users lines from these files only. */
  readonly definitionFiles: readonly string[];
  /** The other files that the component reads. Some may not exist. */
  readonly inputFiles: readonly string[];
  readonly flags: ReadonlyMap<string, string>;
  /** A unit's executable. */
  readonly program?: string | undefined;
  readonly manifest?: { readonly pod: Pod; readonly container: PodContainer };
  /** Why the component has no usable manifest or unit. */
  readonly fault?: ComponentFault | undefined;
}

export interface ComponentDiscoveryContext extends HostNode {
  readonly etcd: Pick<LocalEtcdAccessor, 'find'>;
}

const kubernetesComponents = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
const loadBalancers = ['haproxy', 'keepalived', 'kube-vip'];
/** Files that a service reads although no flag names them. */
const implicitFiles: Readonly<Record<string, string>> = {
  crio: '/etc/crio/crio.conf',
  docker: '/etc/docker/daemon.json',
  haproxy: '/etc/haproxy/haproxy.cfg',
  keepalived: '/etc/keepalived/keepalived.conf',
};

/**
 * Lists the node's control-plane components, in the order of `componentRoles`. Includes static pods whose manifest is
 * missing, even if the node never had them.
 */
export function findComponents(host: ComponentDiscoveryContext): Promise<readonly ConfiguredComponent[]> {
  // Cache the result per etcd accessor. The result depends only on the accessor and the node's files.
  return host.root.once(() => readComponents(host), host.etcd);
}

async function readComponents(host: ComponentDiscoveryContext): Promise<ConfiguredComponent[]> {
  const [configuredManifests, localEtcd] = await Promise.all([
    readManifests(host.root),
    catchFailure(host.etcd.find()),
  ]);
  // Fall back to the default folder, so that a mistake in the kubelet's configuration doesn't hide the static pods.
  const manifests = configuredManifests ?? (await readManifests(host.root, defaultManifestFolder));
  const etcd = localEtcd instanceof Failure ? undefined : localEtcd.etcd;
  const findComponent = async (name: string, role: ComponentRole) => {
    const defaultFile = posix.join(manifests?.folder ?? defaultManifestFolder, `${name}.yaml`);
    const files = (manifests?.pods ?? []).flatMap(({ file, pod }) => (pod.metadata.name === name ? file : []));
    const pod = await readStaticPod(
      name,
      role,
      files.includes(defaultFile) ? defaultFile : (files[0] ?? defaultFile),
      host,
    );
    return pod.fault?.kind === 'manifest-missing' ? ((await readServiceComponent(name, role, host)) ?? pod) : pod;
  };
  const findEtcd = async () => {
    if (etcd === undefined) return await findComponent('etcd', 'etcd');
    if (etcd.host === 'static-pod') return await readStaticPod('etcd', 'etcd', etcd.source, host);
    return await readServiceComponent(posix.basename(etcd.source, '.service'), 'etcd', host);
  };
  const components = await Promise.all([
    findRuntime(host),
    readServiceComponent('kubelet', 'kubelet', host),
    findEtcd(),
    ...kubernetesComponents.map((name) => findComponent(name, name)),
    ...loadBalancers.map((name) => findComponent(name, 'load-balancer')),
  ]);
  return componentRoles.flatMap((role) =>
    components.flatMap((component) => (component?.role === role ? component : [])),
  );
}

async function findRuntime(host: HostNode): Promise<ConfiguredComponent | undefined> {
  const socket = await catchFailure(findRuntimeSocket(host.root));
  const names = ['containerd', 'crio', 'docker'].filter(
    (name) => socket instanceof Failure || posix.basename(socket).includes(name),
  );
  const [component, ...others] = (
    await Promise.all(names.map((name) => readServiceComponent(name, 'runtime', host)))
  ).filter(Boolean);
  return others.length === 0 ? component : undefined;
}

async function readStaticPod(
  name: string,
  role: ComponentRole,
  file: string,
  { root, node }: HostNode,
): Promise<ConfiguredComponent> {
  const pod = await catchFailure(root.readFile(file).then((bytes) => parseManifest(bytes, file)));
  const containers = pod === undefined || pod instanceof Failure ? [] : containersOf(pod, node);
  const container = containers.find((candidate) => candidate.name === name) ?? containers[0];
  const runsAs: ComponentSupervisor = {
    by: 'static-pod',
    file,
    namespace: container?.namespace ?? 'kube-system',
    pod: `${container?.podName ?? name}-${node}`,
    container: container?.name ?? name,
  };
  const commonFields = {
    name,
    role,
    runsAs,
    source: file,
    definitionFiles: [file],
    flags: apiServerFlagsOf(container?.argv ?? []),
  };
  if (pod instanceof Failure && pod.reason === 'host-file-missing') {
    // For etcd, check whether the API server's manifest is staged. A rebuild writes etcd's manifest directly, before it
    // moves the API server's staged manifest into place.
    const stagedFile = `${stagedManifestsFolder}/${role === 'etcd' ? 'kube-apiserver' : name}.yaml`;
    const isHeldByRebuild = await pathExists(await root.localPath(stagedFile));
    return {
      ...commonFields,
      inputFiles: [],
      fault: { kind: 'manifest-missing', file, ...(isHeldByRebuild && { isHeldByRebuild }) },
    };
  }
  if (pod instanceof Failure || pod === undefined || container === undefined) {
    const empty = { why: 'it is empty, or does not describe a pod', isEmpty: true };
    const details = pod instanceof Failure ? { why: pod.why ?? pod.what } : empty;
    return { ...commonFields, inputFiles: [], fault: { kind: 'file-invalid', file, ...details } };
  }
  // Include mounted folders only for load balancers. The other components mount the whole PKI, but read only the files
  // that their flags name.
  const inputFiles = await listContainerConfigFiles(container, root, { withFolders: role === 'load-balancer' });
  return { ...commonFields, inputFiles, manifest: { pod, container } };
}

async function readServiceComponent(
  name: string,
  role: ComponentRole,
  host: HostNode,
): Promise<ConfiguredComponent | undefined> {
  const { root } = host;
  const unit = role === 'kube-apiserver' ? await apiServerUnitOn(root) : `${name}.service`;
  const commonFields = {
    name,
    role,
    runsAs: { by: 'systemd', unit } as const,
    inputFiles: [],
    flags: new Map<string, string>(),
  };
  const file = await findSystemdUnitFile(root, unit);
  if (file === undefined) {
    // A masked unit is a fault only for the runtime and the kubelet. Other units are often masked because a static pod
    // has replaced them.
    const isMasked =
      ['runtime', 'kubelet'].includes(role) && (await root.canonical(`/etc/systemd/system/${unit}`)) === '/dev/null';
    return isMasked ? { ...commonFields, definitionFiles: [], fault: { kind: 'masked', unit } } : undefined;
  }
  const systemdService = await catchFailure(readSystemdService(file, { ...host, name: unit }));
  if (systemdService === undefined || systemdService instanceof Failure) {
    return { ...commonFields, source: file, definitionFiles: [file] };
  }
  const flags = apiServerFlagsOf(systemdService.argv);
  const unitFiles = systemdService.files.map(({ path }) => path).filter((path) => !path.startsWith('/run/'));
  // containerd's imported files count as inputs rather than definition files, because `config repair` removes any
  // definition file that it has never seen working.
  const containerdFiles = name === 'containerd' ? await listContainerdFiles(containerdConfigFile({ flags }), root) : [];
  const configFiles =
    role === 'kubelet'
      ? await kubeletConfigurationFiles(root, systemdService.argv)
      : [containerdFiles[0] ?? flags.get('config-file') ?? implicitFiles[name] ?? []].flat();
  const existingFiles = await Promise.all(
    configFiles.map(async (path) => ((await pathExists(await root.localPath(path))) ? [path] : [])),
  );
  const flagFiles = [...flags].flatMap(([flag, value]) =>
    flag === 'bootstrap-kubeconfig' ? [] : filePathsInFlagValue(flag, value),
  );
  return {
    ...commonFields,
    source: configFiles.at(-1) ?? unitFiles.at(-1),
    definitionFiles: role === 'load-balancer' ? unitFiles : [...unitFiles, ...existingFiles.flat()],
    inputFiles: [...flagFiles, ...configFiles, ...containerdFiles.slice(1)],
    flags,
    program: systemdService.program,
  };
}
