/**
 * Collects the files for the recovery bundle: everything that a control plane needs and that isn't stored in etcd.
 * Looks at the paths in the flags of static pods and units, and at the standard paths of kubeadm and the kubelet.
 */
import { createHash } from 'node:crypto';
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import type { BundleFile } from '../../core/bundle/bundle.ts';
import { bundleIndexPath, type BundleEntry, type BundledSystemdUnit } from '../../core/bundle/contents.ts';
import { accessStateFolder } from '../../core/bundle/lacks.ts';
import { listAdmissionConfigPaths, filePathsInFlagValue } from '../../core/bundle/other-files.ts';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { systemdNoStartDropIn } from '../../core/operation/workload.ts';
import type { Digest } from '../../core/protocol/values.ts';
import { findFlags } from '../config-files/flags.ts';
import { containersOf } from '../config-files/static-manifest.ts';
import {
  listContainerConfigFiles,
  isFileNotFoundError,
  fileTypeOf,
  maxConfigurationFiles,
  pathsOfContainer,
  walkConfigurationFiles,
} from '../control-plane/configuration-files.ts';
import { readAccounts } from '../host/accounts.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { kubeletConfigurationFiles } from '../runtime/kubelet.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { readEtcdUnit } from '../setups/etcd-unit.ts';
import { findSystemdEtcds } from '../setups/systemd.ts';

/** Directories that are included whole, if they exist. kubeadm's ConfigMaps are already in the snapshot. */
const folders = [
  '/etc/kubernetes/pki',
  '/etc/kubernetes/patches',
  '/etc/systemd/system/kubelet.service.d',
  '/usr/lib/systemd/system/kubelet.service.d',
  '/etc/etcd',
  // The installation's CA, stores and schedules, so that new machines can continue where the old ones stopped.
  accessStateFolder,
];
const files = [
  ...['config.yaml', 'instance-config.yaml', 'kubeadm-flags.env'].map((name) => `/var/lib/kubelet/${name}`),
  '/etc/default/kubelet',
  '/etc/sysconfig/kubelet',
  '/etc/systemd/system/etcd.service',
  '/usr/lib/systemd/system/etcd.service',
];

const mostFileBytes = 1024 * 1024;
const mostBytes = 64 * 1024 * 1024;

/**
 * Yields each file once, reading it lazily. Unreadable or oversized files are listed in the contents file. A missing
 * PKI is an error.
 * @throws {Failure} `bundle-incomplete`.
 */
export async function* collectRecoveryBundleFiles({
  root,
  node,
  signal,
}: HostNode & { readonly signal: AbortSignal }): AsyncGenerator<BundleFile, void, undefined> {
  const collected: (BundleEntry & Digest)[] = [];
  const omitted: { path: string; why: string }[] = [];
  let totalBytes = 0;
  const describe = await createPathMetadataReader(root);
  const pods = (await readManifests(root))?.pods ?? [];
  const units = await collectControlPlaneUnits(
    { root, node },
    pods.map(({ file }) => posix.parse(file).name),
  );
  const ofUnits = units.flatMap(({ unit, reads }) => [...unit.files, ...reads]);
  const ruleFolders = units.flatMap((each) => each.ruleFolders);
  for (const container of pods.flatMap(({ pod }) => containersOf(pod, node)))
    ruleFolders.push(...(await pathsOfContainer(container, root)).folders);
  for (const path of await pathsOf({ root, node }, { ofUnits, ruleFolders }, (at, why) =>
    omitted.push({ path: at, why }),
  )) {
    signal.throwIfAborted();
    try {
      const entry = await describe(path);
      const bytes = await root.readFile(path, mostFileBytes);
      totalBytes += bytes.length;
      if (collected.length === maxConfigurationFiles || totalBytes > mostBytes) throw tooMuch(node);
      const sha256 = createHash('sha256').update(bytes).digest('hex');
      collected.push({ ...entry, sizeBytes: bytes.length, sha256 });
      yield { path, mode: Number.parseInt(entry.mode, 8), bytes };
    } catch (thrown) {
      if (thrown instanceof Failure && thrown.reason === 'bundle-incomplete') throw thrown;
      // Deleted since the directory was listed.
      if (isFileNotFoundError(thrown)) continue;
      omitted.push({ path, why: messageOf(thrown) });
    }
  }
  const isPki = (path: string) => /\.(key|crt|pem)$/.test(path) && !path.startsWith(accessStateFolder);
  if (!collected.some(({ path }) => isPki(path))) throw withoutPki(node);
  const parents = withParentFolders([
    ...collected.map(({ path }) => posix.dirname(path)),
    ...units.flatMap((each) => each.folders),
    ...ruleFolders,
  ]);
  const described = await Promise.all(parents.map((path) => describe(path).catch(() => [])));
  const contents = {
    format: 'kubectl-etcd.bundle/v1',
    node,
    time: new Date().toISOString(),
    files: collected,
    folders: described.flat(),
    units: units.map(({ unit }) => unit),
    omitted,
  };
  yield { path: bundleIndexPath, mode: 0o600, bytes: Buffer.from(`${JSON.stringify(contents, null, 2)}\n`) };
}

async function pathsOf(
  { root, node }: HostNode,
  { ofUnits, ruleFolders }: { readonly ofUnits: readonly string[]; readonly ruleFolders: readonly string[] },
  onOmitted: (path: string, why: string) => void,
): Promise<readonly string[]> {
  const found = new Set<string>();
  const manifests = await readManifests(root);
  const manifestFolder = manifests === undefined ? [] : [manifests.folder];
  for (const folder of [...folders, ...manifestFolder, ...ruleFolders])
    await walkConfigurationFiles(root, folder, { found, onOmitted, depth: 0 });
  for (const file of [
    ...files,
    ...ofUnits,
    ...(await kubeletConfigurationFiles(root)),
    ...(await configurations(root)),
  ])
    if ((await fileTypeOf(root, file)) === 'file') found.add(file);
  for (const { pod } of manifests?.pods ?? [])
    for (const container of containersOf(pod, node))
      for (const path of await listContainerConfigFiles(container, root, { withFolders: true, onOmitted }))
        found.add(path);
  return [...found].sort();
}

/** The kubeconfigs in /etc/kubernetes, and the kubeadm configuration if someone kept it there. */
async function configurations(root: HostFilesystem): Promise<readonly string[]> {
  const names = (await root.namesIn('/etc/kubernetes')) ?? [];
  return names.filter((name) => /\.(?:ya?ml|conf)$/.test(name)).map((name) => posix.join('/etc/kubernetes', name));
}

function withoutPki(node: string): Failure {
  return new Failure({
    reason: 'bundle-incomplete',
    what: 'this node has no PKI to save',
    node,
    why: "neither /etc/kubernetes/pki nor the files in the control plane's flags exist",
    next: 'save without --with-pki, and back up the PKI another way',
  });
}

function tooMuch(node: string): Failure {
  return new Failure({
    reason: 'bundle-incomplete',
    what: "this node's configuration is too large for a recovery bundle",
    node,
    why: `it has more than ${maxConfigurationFiles} files or ${mostBytes / 1024 ** 2} MiB`,
    next: advise`look for files that do not belong there: $ du -a /etc/kubernetes | sort -n | tail`,
  });
}

// Records modes and owners for a bundle, so that a service that doesn't run as root can read its files after a rebuild.

/** Returns a function that describes a path on the host. Owners are names, because numbers differ between machines. */
async function createPathMetadataReader(root: HostFilesystem): Promise<(path: string) => Promise<BundleEntry>> {
  const { users, groups } = await readAccounts(root);
  const user = (id: number) => users.find(({ uid }) => uid === id)?.name ?? id;
  const group = (id: number) => groups.find(({ gid }) => gid === id)?.name ?? id;
  return async (path) => {
    const { mode, uid, gid } = await stat(await root.here(path));
    const owned = uid === 0 && gid === 0 ? {} : { owner: `${user(uid)}:${group(gid)}` };
    return { path, mode: (mode & 0o777).toString(8).padStart(4, '0'), ...owned };
  };
}

/** The folders and all their parents except `/`, parents first. */
function withParentFolders(folders: readonly string[]): readonly string[] {
  const all = new Set(folders.map((folder) => posix.resolve(folder)));
  for (const folder of all) all.add(posix.dirname(folder));
  return [...all].filter((folder) => folder !== '/').sort();
}

// Finds the parts of the control plane that run as systemd units, and the files that they read.

interface CollectedSystemdUnit {
  readonly unit: BundledSystemdUnit;
  /**
   * The files that the unit's options refer to, and the certificates and keys next to those files. Some may not exist.
   */
  readonly reads: readonly string[];
  /** The folders of admission rules that the unit reads. */
  readonly ruleFolders: readonly string[];
  /** The folders that must exist when the unit starts. */
  readonly folders: readonly string[];
}

const controlPlane = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
const ofNode = ['kubelet', 'kube-proxy'];

/**
 * Finds the control plane's systemd units. Returns nothing if the whole control plane runs as static pods. Otherwise
 * the kubelet and kube-proxy are included, since their units are likely to be handwritten too.
 * @param pods the names of the static pods, which take precedence over leftover units.
 */
async function collectControlPlaneUnits(
  host: HostNode,
  pods: readonly string[],
): Promise<readonly CollectedSystemdUnit[]> {
  const read = async (component: string, name = `${component}.service`) =>
    // Skip an unreadable unit. The bundle is then reported as incomplete.
    pods.includes(component) ? [] : await readUnit(component, name, host).catch(() => []);
  const etcds = pods.includes('etcd') ? [] : await findSystemdEtcds(host).catch(() => []);
  const etcd = etcds.find(({ isRunning }) => isRunning) ?? etcds.find(({ isIdle }) => !isIdle);
  const found = [
    ...(etcd === undefined ? [] : await read('etcd', `${etcd.name}.service`)),
    ...(await Promise.all(controlPlane.map((each) => read(each)))).flat(),
  ];
  return found.length === 0 ? [] : [...found, ...(await Promise.all(ofNode.map((each) => read(each)))).flat()];
}

async function readUnit(component: string, name: string, host: HostNode): Promise<CollectedSystemdUnit[]> {
  const { root } = host;
  const file = await findSystemdUnitFile(root, name);
  const service = file === undefined ? undefined : await readSystemdService(file, { ...host, name });
  if (file === undefined || service?.program === undefined) return [];
  const etcd = component === 'etcd' ? await readEtcdUnit({ ...host, file, name }) : undefined;
  const words = findFlags(service.argv.slice(service.argv.findIndex((word) => word.startsWith('-'))));
  const options = etcd?.options ?? new Map(words.map((flag) => [flag.name.replaceAll('_', '-'), flag.value]));
  const flags = {
    ...Object.fromEntries(options),
    ...(etcd && { name: etcd.etcd.name, 'data-dir': etcd.etcd.dataDir }),
  };
  const own = service.files.filter(({ path }) => path !== systemdNoStartDropIn(name).path && !path.startsWith('/run/'));
  const setting = (key: string) =>
    own.flatMap(({ text }) => [...text.matchAll(new RegExp(`^${key}=(\\S+)`, 'gm'))]).at(-1)?.[1];
  const user = setting('User') ?? 'root';
  const paths = (fits: (flag: string) => boolean) =>
    Object.entries(flags).flatMap(([flag, value]) => (fits(flag) && value.startsWith('/') ? [value] : []));
  const unit = {
    component,
    name,
    program: service.program,
    flags,
    files: [...own.map(({ path }) => path), ...[etcd?.etcd.configFile ?? []].flat()],
    ...(user === 'root' ? {} : { account: `${user}:${setting('Group') ?? user}` }),
  };
  const logs = paths((flag) => /log-(?:file|path)$/.test(flag)).map((path) => posix.dirname(path));
  const folders = [service.workingDirectory, ...paths((flag) => /^(?:data|wal|log|cert)-dir$/.test(flag)), ...logs];
  const named = Object.entries(flags).flatMap(([flag, value]) => filePathsInFlagValue(flag, value));
  return [{ unit, ...(await withRelatives(named, root)), folders }];
}

/**
 * Adds the files that the `named` files refer to. Also adds the keys in the same folders, because no flag names the key
 * of etcd's CA.
 */
async function withRelatives(
  named: readonly string[],
  root: HostFilesystem,
): Promise<{ readonly reads: string[]; readonly ruleFolders: string[] }> {
  const textOf = (path: string) => root.readTextIfThere(path).catch(() => undefined);
  const referenced = await Promise.all(named.map((path) => listAdmissionConfigPaths(path, textOf)));
  const all = [...named, ...referenced.flatMap(({ files }) => files)];
  const isPem = (path: string) => /\.(?:pem|crt|key)$/.test(path);
  const isOwn = (folder: string) => !/^\/etc\/(?:ssl|pki\/tls)\/(?:certs|private)$|^\/var\/lib\/kubelet\//.test(folder);
  const folders = [...new Set(all.filter(isPem).map((path) => posix.dirname(path)))].filter(isOwn);
  const beside = folders.map(async (folder) =>
    ((await root.namesIn(folder).catch(() => undefined)) ?? []).filter(isPem).map((name) => posix.join(folder, name)),
  );
  return {
    reads: [...all, ...(await Promise.all(beside)).flat()],
    ruleFolders: referenced.flatMap((each) => each.folders),
  };
}
