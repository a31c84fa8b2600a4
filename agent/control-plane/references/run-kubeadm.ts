/** Runs the node's kubeadm without a network, and with an empty temporary folder as its root directory. */
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { hostSearchPath } from '../../../core/base/files/host-path.ts';
import type { FileContents } from '../../../core/base/protocol/in-place.ts';
import type { HostWithCommandRunner } from '../component-state.ts';
import { fileTypeOf } from '../configuration-files.ts';

interface KubeadmRun {
  /** An InitConfiguration and a ClusterConfiguration. */
  readonly configuration: string;
  /** The files that kubeadm finds in its root directory. */
  readonly files?: FileContents;
  /** Phases of `kubeadm init` that don't depend on each other, such as `etcd local`. */
  readonly phases: readonly string[];
  /** minikube keeps kubeadm beside the kubelet, in a folder that is on no PATH. */
  readonly kubeletProgram: string;
  readonly timeoutSeconds: number;
}

/** kubeadm mounts each of these if the node has it. */
const trustFolders = [
  '/etc/pki',
  '/etc/pki/ca-trust',
  '/etc/pki/tls/certs',
  '/etc/ca-certificates',
  '/usr/share/ca-certificates',
  '/usr/local/share/ca-certificates',
];

/** @returns every file in kubeadm's root directory afterwards, and the failure of the first phase that failed. */
export async function runKubeadmPhases(
  { configuration, files = new Map(), phases, kubeletProgram, timeoutSeconds }: KubeadmRun,
  { root, run }: HostWithCommandRunner,
): Promise<{ readonly files: FileContents; readonly failure: Failure | undefined }> {
  const tempFolder = await mkdtemp(join(await root.localPath('/run'), 'kubectl-etcd-kubeadm-'));
  await using _cleanup = { [Symbol.asyncDispose]: () => rm(tempFolder, { recursive: true, force: true }) };
  // Only the temporary root has a file of this random name. A kubeadm that ignored --rootfs would find no
  // configuration, and exit before it could overwrite the real files.
  const configPath = `/${basename(tempFolder)}.yaml`;
  for (const [path, content] of [...files, [configPath, configuration] as const]) {
    // Resolve the path first, so that `..` can't lead out of the folder.
    const file = join(tempFolder, join('/', path));
    await mkdir(dirname(file), { recursive: true });
    await writeFile(file, content, { mode: 0o600 });
  }
  for (const folder of trustFolders) {
    if ((await fileTypeOf(root, folder)) === 'folder') await mkdir(join(tempFolder, folder), { recursive: true });
  }
  const searchPath = [hostSearchPath, ...(kubeletProgram.startsWith('/') ? [dirname(kubeletProgram)] : [])];
  // Clear the environment, because kubeadm would copy our proxy variables into the manifests.
  const sandbox = ['timeout', String(timeoutSeconds), 'unshare', '--net', 'env', '-i', `PATH=${searchPath.join(':')}`];
  const flags = ['--rootfs', `/run/${basename(tempFolder)}`, '--config', configPath];
  const outcomes = await Promise.all(
    phases.map((phase) => catchFailure(run([...sandbox, 'kubeadm', 'init', 'phase', ...phase.split(' '), ...flags]))),
  );
  await rm(join(tempFolder, configPath));
  const writtenFiles = new Map<string, Buffer>();
  for (const entry of await readdir(tempFolder, { recursive: true, withFileTypes: true })) {
    const file = join(entry.parentPath, entry.name);
    if (entry.isFile()) writtenFiles.set(file.slice(tempFolder.length), await readFile(file));
  }
  return { files: writtenFiles, failure: outcomes.find((outcome) => outcome instanceof Failure) };
}
