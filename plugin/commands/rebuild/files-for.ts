/** The files that turn a bare machine into a node of the old control plane, except those that kubeadm issues. Pure. */
import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import * as v from 'valibot';
import { defaultAgentPort } from '../../../core/access/names.ts';
import { mergeRegisters, presentNodes, register, withNode, type Register } from '../../../core/access/register.ts';
import type { BundleFile } from '../../../core/backup/bundle/bundle.ts';
import { accessFolder, issuedByKubeadm, type BundleFiles } from '../../../core/backup/bundle/lacks.ts';
import { parkedFolder } from '../../../core/operation/paths.ts';
import type { Machine } from './machine.ts';
import { flagIn, wholeAddress, type OldNode } from './old-node.ts';
import type { RecordedCluster } from './recorded-cluster.ts';

const manifestFolder = '/etc/kubernetes/manifests';
export const controlPlane = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;

export interface Target {
  readonly files: BundleFiles;
  readonly cluster: RecordedCluster;
  readonly old: OldNode;
  readonly machines: readonly Pick<Machine, 'name' | 'address'>[];
  /** The API servers' address after the rebuild. */
  readonly endpoint: string;
}

/** @returns the files to write, and a digest that is stable for the same input. */
export function filesFor(machine: Pick<Machine, 'name' | 'address'>, target: Target) {
  const { files, old } = target;
  const file = (path: string, text: string): BundleFile => ({ path, mode: 0o600, bytes: Buffer.from(text) });
  const manifests = [...files].flatMap(([path, bytes]) => {
    const name = posix.basename(path, '.yaml');
    // The agent is installed separately.
    if (posix.dirname(path) !== manifestFolder || name.startsWith('kubectl-etcd')) return [];
    // Park the control plane's manifests, so that the kubelet starts no API server on an empty etcd.
    const isParked = controlPlane.some((each) => each === name);
    const folder = isParked ? parkedFolder : manifestFolder;
    return [file(posix.join(folder, posix.basename(path)), manifestFor(name, bytes.toString('utf8'), machine, target))];
  });
  const registered = registerFile(target);
  const own = new Set(issuedByKubeadm(old.pki));
  const modes = recordedModes(files);
  const shared = [...files]
    .filter(([path]) => !ownFiles.test(path) && !own.has(path))
    // Copy the agents' CA only with its register. An agent would treat a CA alone as damage.
    .filter(([path]) => posix.dirname(path) !== accessFolder || (registered.length > 0 && path.includes('/ca.')))
    .map(([path, bytes]) => ({
      path,
      mode: modes.get(path) ?? (/\.(crt|pub)$/.test(path) ? 0o644 : 0o600),
      bytes: kubeletDefaults.test(path) ? Buffer.from(kubeletTextFor(bytes.toString('utf8'), machine, old)) : bytes,
    }));
  // Write the API server's parked manifest first: it marks the machine as being rebuilt, even if the rest never
  // arrives.
  const isFirst = ({ path }: BundleFile) => Number(path === `${parkedFolder}/kube-apiserver.yaml`);
  manifests.sort((one, other) => isFirst(other) - isFirst(one));
  const made = [...manifests, ...shared, file(`${parkedFolder}/kubeadm.yaml`, kubeadmConfiguration(machine, target))];
  const hash = createHash('sha256');
  for (const { path, bytes } of made) hash.update(`${path} ${bytes.length}\n`).update(bytes);
  return { files: [...made, ...registered], digest: hash.digest('hex') };
}

/** Files that are specific to one node, installed by packages, or written by kubeadm. */
const ownFiles =
  /^\/(?:kubectl-etcd-bundle\.json$|etc\/kubernetes\/(?:manifests\/|(?:admin|super-admin|(?:bootstrap-)?kubelet|controller-manager|scheduler)\.conf$)|var\/lib\/kubelet\/|(?:etc|usr\/lib)\/systemd\/|etc\/etcd\/)/;

const kubeletDefaults = /^\/etc\/(?:default|sysconfig)\/kubelet$/;

const contents = v.object({ files: v.array(v.object({ path: v.string(), mode: v.string() })) });

/** Scripts must stay executable, and a pod that doesn't run as root must be able to read its configuration. */
function recordedModes(files: BundleFiles): ReadonlyMap<string, number> {
  const read = v.safeParse(contents, JSON.parse(files.get('/kubectl-etcd-bundle.json')?.toString('utf8') ?? 'null'));
  return new Map(
    (read.success ? read.output.files : []).map(({ path, mode }) => [path, Number.parseInt(mode, 8) & 0o755]),
  );
}

/** Rewrites one of the old kubelet's files with the new node's name and address. */
export function kubeletTextFor(
  text: string,
  { name, address }: Pick<Machine, 'name' | 'address'>,
  old: OldNode,
): string {
  return text.replace(/(--hostname-override=)[^\s"]+/, `$1${name}`).replace(wholeAddress(old.address), address);
}

/** kubeadm works these out for each machine and version. */
const generatedFlags = /^(?:container-runtime(?:-endpoint)?|pod-infra-container-image|hostname-override)$/;

/**
 * The remaining flags from kubeadm-flags.env, which kubeadm regenerates, in the format of the configuration's API
 * version.
 */
function kubeletExtraArgs(
  machine: Pick<Machine, 'name' | 'address'>,
  { files, old }: Target,
  apiVersion: string,
): string {
  const text = kubeletTextFor(files.get('/var/lib/kubelet/kubeadm-flags.env')?.toString('utf8') ?? '', machine, old);
  const flags = [...text.matchAll(/--([\w-]+)=([^\s"]*)/g)]
    .map(([, name = '', value = '']) => ({ name, value }))
    .filter(({ name }) => !generatedFlags.test(name));
  const isMap = /v1beta[123]$/.test(apiVersion);
  return JSON.stringify(isMap ? Object.fromEntries(flags.map(({ name, value }) => [name, value])) : flags);
}

/** The old manifest, including manual changes, with the new node's name and address. */
export function manifestFor(
  component: string,
  text: string,
  { name, address }: Pick<Machine, 'name' | 'address'>,
  { old, machines }: Pick<Target, 'old' | 'machines'>,
): string {
  const moved = text.replace(wholeAddress(old.address), address);
  const set = (from: string, flag: string, value: string) =>
    from.replace(new RegExp(`(--${flag}=)[^"'\\s]+`), (_, start: string) => `${start}${value}`);
  if (component === 'kube-apiserver') {
    const servers = flagIn(text, 'etcd-servers') ?? '';
    if (servers.split(',').every((url) => /^https?:\/\/(?:127\.|localhost|\[::1\])/.test(url))) return moved;
    return set(moved, 'etcd-servers', machines.map((each) => `https://${inUrl(each.address)}:2379`).join());
  }
  if (component !== 'etcd') return moved;
  // etcd first starts alone and empty, so that the agent can get its tools. The restore then configures all members.
  const alone = set(moved, 'initial-cluster', `${name}=https://${inUrl(address)}:2380`);
  return set(set(alone, 'initial-cluster-state', 'new'), 'name', name);
}

function inUrl(address: string): string {
  return address.includes(':') ? `[${address}]` : address;
}

/** Reconstructs the input of `kubeadm init` from kubeadm's records in the cluster. */
function kubeadmConfiguration({ name, address }: Pick<Machine, 'name' | 'address'>, target: Target): string {
  const { cluster, old, endpoint } = target;
  const text = cluster.kubeadm?.text ?? '';
  const apiVersion = /^apiVersion: (\S+)$/m.exec(text)?.[1] ?? '';
  const init = [
    `apiVersion: ${apiVersion}`,
    'kind: InitConfiguration',
    `localAPIEndpoint: {advertiseAddress: ${JSON.stringify(address)}, bindPort: ${old.port}}`,
    `nodeRegistration: {name: ${JSON.stringify(name)}, kubeletExtraArgs: ${kubeletExtraArgs({ name, address }, target, apiVersion)}}`,
  ];
  const changed = endpoint === old.endpoint ? text : withEndpoint(text, endpoint);
  return [`${init.join('\n')}\n`, changed, cluster.kubelet ?? ''].filter(Boolean).join('---\n');
}

/** Sets controlPlaneEndpoint in kubeadm's ClusterConfiguration. */
export function withEndpoint(text: string, endpoint: string): string {
  // YAML would read an IPv6 address in brackets as a list.
  const line = `controlPlaneEndpoint: ${endpoint.startsWith('[') ? JSON.stringify(endpoint) : endpoint}`;
  const changed = text.replace(/^controlPlaneEndpoint:.*$/m, line);
  return changed.includes(line) ? changed : `${text.trimEnd()}\n${line}\n`;
}

/**
 * The agents' register for the new machines. Stores, schedules and access files stay valid, and old machines are marked
 * as removed.
 */
function registerFile({ files, machines }: Target): BundleFile[] {
  const text = files.get(`${accessFolder}/register.json`)?.toString('utf8');
  if (text === undefined || !['ca.key', 'ca.crt'].every((name) => files.has(`${accessFolder}/${name}`))) return [];
  const known = v.parse(register, JSON.parse(text));
  const bytes = Buffer.from(`${JSON.stringify(registerFor(known, machines), null, 2)}\n`);
  return [{ path: `${accessFolder}/register.json`, mode: 0o600, bytes }];
}

export function registerFor(known: Register, machines: Target['machines']): Register {
  const names = new Set(machines.map(({ name }) => name));
  const lifted = { at: new Date().toISOString(), by: 'kubectl etcd rebuild' };
  const fences = (known.fences ?? []).map((fence) => ({ ...fence, lifted: fence.lifted ?? lifted }));
  const whole = mergeRegisters(known, { nodes: [], certificates: [], revocations: [], fences });
  const before = presentNodes(known);
  const left = before
    .filter(({ name }) => !names.has(name))
    .reduce((all, { name, addresses, port }) => withNode(all, { name, addresses, port, removed: true }), whole);
  // Record the addresses: without a default route, an agent finds its own only through those of the others.
  const port = before[0]?.port ?? defaultAgentPort;
  return machines.reduce((all, { name, address }) => withNode(all, { name, addresses: [address], port }), left);
}
