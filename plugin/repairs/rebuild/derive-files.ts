/** Stands in for a recovery bundle: derives an old node's files from the snapshot and from what the owner saved. */
import { posix } from 'node:path';
import { parseBundledPod } from '../../../core/backups/bundle/bundled-pod.ts';
import { bundleIndexPath } from '../../../core/backups/bundle/contents.ts';
import type { BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import { isConfigurationMount } from '../../../core/backups/bundle/other-files.ts';
import { type IssuedKeyPair, issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { sharedKeyFiles, type ClusterKeys } from './cluster-keys.ts';
import { controlPlaneComponents, listBundledStaticPods } from './machine-files.ts';
import type { StaticPod } from '../../../core/data/kubernetes/mirror-pods.ts';
import { readBackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';
import { filesReadByPod, issuedPaths } from './unwritten-files.ts';

export const requiredPods: readonly string[] = ['etcd', ...controlPlaneComponents];

/** A file that a static pod needs, and that no snapshot holds. */
export interface NeededFile {
  readonly path: string;
  readonly pod: string;
}

/**
 * Chooses the old node whose static pods the new machines copy, and returns those pods. Prefers the node with the most
 * required pods, and then the one with the most ready pods.
 */
export function chooseModelPods({ staticPods = [] }: ClusterInSnapshot): StaticPod[] {
  const score = (pods: readonly StaticPod[]) =>
    pods
      .filter(({ name }) => requiredPods.includes(name))
      .reduce((sum, { wasReady }) => sum + 10 + Number(wasReady), 0);
  const podsPerNode = [...Map.groupBy(staticPods, ({ node }) => node).values()];
  return podsPerNode.toSorted((a, b) => score(b) - score(a))[0] ?? [];
}

export interface DerivedFiles {
  readonly files: BundleFiles;
  /** For each file that was taken from the saved files: where it was found. */
  readonly origins: ReadonlyMap<string, string>;
  readonly missing: readonly NeededFile[];
}

/** The manifests, and the files that they need, except for the shared keys. Assumes that `pods` has `requiredPods`. */
export function deriveFiles(
  cluster: ClusterInSnapshot,
  sources: {
    readonly pods: readonly StaticPod[];
    /** The files given with --supply, keyed by their paths on the machines. */
    readonly suppliedFiles: BundleFiles;
    readonly savedFiles: BundleFiles;
    /** The folder in `savedFiles` that has this cluster's CA. */
    readonly keyFolder: string | undefined;
  },
): DerivedFiles {
  const { pods, suppliedFiles, savedFiles, keyFolder = '' } = sources;
  const manifests = pods.map(
    ({ name, manifest }) => [`/etc/kubernetes/manifests/${name}.yaml`, Buffer.from(manifest)] as const,
  );
  const files = new Map<string, Buffer>([...manifests, ...suppliedFiles]);
  files.set(bundleIndexPath, Buffer.from(JSON.stringify({ node: pods[0]?.node })));
  const oldNode = readBackedUpNode(files, cluster);
  const generatedPaths = new Set([...issuedPaths(oldNode), ...sharedKeyFiles.map((name) => `${oldNode.pki}/${name}`)]);
  const origins = new Map<string, string>();
  const copySavedFile = (path: string, sourcePath: string | undefined): boolean => {
    const bytes = savedFiles.get(sourcePath ?? '');
    if (sourcePath === undefined || bytes === undefined || files.has(path)) return false;
    files.set(path, bytes);
    origins.set(path, sourcePath);
    return true;
  };
  // Repeat until nothing more is found, because a copied file may refer to further files.
  for (;;) {
    const missingFiles = listNeededFiles(files).filter(
      ({ path }) => !generatedPaths.has(path) && !hasPath(files, path),
    );
    const copyResults = missingFiles.flatMap(({ path }) => [
      copySavedFile(path, findSavedFile(path, savedFiles, posix.join(keyFolder, posix.relative(oldNode.pki, path)))),
      ...[...savedFiles.keys()]
        .filter((sourcePath) => sourcePath.includes(`${path}/`) && !sourcePath.includes('/../'))
        .map((sourcePath) => copySavedFile(sourcePath.slice(sourcePath.lastIndexOf(`${path}/`)), sourcePath)),
    ]);
    if (!copyResults.includes(true)) return { files, origins, missing: missingFiles };
  }
}

function hasPath(files: BundleFiles, path: string): boolean {
  return files.has(path) || [...files.keys()].some((candidate) => candidate.startsWith(`${path}/`));
}

function listNeededFiles(files: BundleFiles): NeededFile[] {
  return listBundledStaticPods(files).flatMap(({ name: pod, text }) => {
    const isRequiredPod = requiredPods.includes(pod);
    // For control-plane components, the flags tell us which files in a mounted folder are needed. Other programs may
    // read the whole folder.
    const mountedPaths = (parseBundledPod(text)?.mounts ?? [])
      .filter(({ path, type }) =>
        isRequiredPod ? type === 'File' && path !== '/etc/localtime' : isConfigurationMount(path),
      )
      .map(({ path }) => path.replace(/\/$/, ''))
      .filter((path) => !path.startsWith('/etc/kubernetes/pki') || /\.\w+$/.test(path));
    const inputPaths = filesReadByPod(text, files).filter((path) => isRequiredPod || isConfigurationMount(path));
    return [...new Set([...inputPaths, ...mountedPaths])].map((path) => ({ path, pod }));
  });
}

/**
 * Finds the saved copy of a file: at its old path relative to the PKI, or else by the longest matching path suffix.
 * Undefined if equally good matches differ, or if only a common file name matches.
 */
function findSavedFile(path: string, savedFiles: BundleFiles, expectedPath: string): string | undefined {
  if (savedFiles.has(expectedPath)) return expectedPath;
  const parts = path.split('/').slice(1);
  const minSegments = /^(?:config|ca|tls|server|client)(?:\.\w+)?$/.test(posix.basename(path)) ? 2 : 1;
  for (let length = parts.length; length >= minSegments; length--) {
    const [firstMatch, ...otherMatches] = [...savedFiles].filter(([savedPath]) =>
      savedPath.endsWith(`/${parts.slice(-length).join('/')}`),
    );
    if (firstMatch !== undefined) {
      return otherMatches.every(([, bytes]) => bytes.equals(firstMatch[1])) ? firstMatch[0] : undefined;
    }
  }
  return undefined;
}

/**
 * Adds the shared keys, and a certificate that `issueKubeletClientCert` uses as the template for the API server's
 * kubelet client certificate.
 */
export function withClusterKeys(files: BundleFiles, keys: ClusterKeys, cluster: ClusterInSnapshot): BundleFiles {
  const { pki } = readBackedUpNode(files, cluster);
  const { certificate } = issueKubeletClient(keys, cluster);
  return new Map([
    ...files,
    ...[...keys.files].map(([name, bytes]) => [`${pki}/${name}`, bytes] as const),
    [`${pki}/apiserver-kubelet-client.crt`, Buffer.from(certificate)],
  ]);
}

/** The API server's client certificate for kubelets, with a subject that the cluster's role bindings allow. */
export function issueKubeletClient(keys: Pick<ClusterKeys, 'files'>, cluster: ClusterInSnapshot): IssuedKeyPair {
  const { boundSubjects = [] } = cluster;
  const commonName = 'kube-apiserver-kubelet-client';
  const group = boundSubjects.includes('kubeadm:cluster-admins') ? 'kubeadm:cluster-admins' : 'system:masters';
  const organizations = boundSubjects.includes(commonName) ? [] : [group];
  return issueKeyPair({
    authority: { certificate: String(keys.files.get('ca.crt')), key: String(keys.files.get('ca.key')) },
    profile: { commonName, organizations, dnsNames: [], ipAddresses: [], usages: ['client'] },
  });
}
