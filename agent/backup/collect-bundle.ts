/**
 * Collects the files for the recovery bundle: everything that a control plane needs and that isn't stored in etcd.
 * Looks at the paths in the flags of static pods and units, and at the standard paths of kubeadm and the kubelet.
 */
import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import type { BundleFile } from '../../core/bundle/bundle.ts';
import { bundleIndexPath, type BundleEntry } from '../../core/bundle/contents.ts';
import { accessStateFolder } from '../../core/bundle/lacks.ts';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { containersOf } from '../config-files/static-manifest.ts';
import {
  listContainerConfigFiles,
  isFileNotFoundError,
  fileTypeOf,
  maxConfigurationFiles,
  pathsOfContainer,
  walkConfigurationFiles,
} from '../control-plane/configuration-files.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { kubeletConfigurationFiles } from '../runtime/kubelet.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { collectControlPlaneUnits } from './collect-units.ts';
import { createPathMetadataReader, withParentFolders } from './describe-paths.ts';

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
}: {
  readonly root: HostFilesystem;
  readonly node: string;
  readonly signal: AbortSignal;
}): AsyncGenerator<BundleFile, void, undefined> {
  const collected: (BundleEntry & { sizeBytes: number; sha256: string })[] = [];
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
