/**
 * The lab's Kubernetes: conda-forge's build if the machine has micromamba. Without it only 1.20 is available, built from Debian's source package,
 * which takes about 7 minutes on two cores and 6 GB of disk.
 */
import { cp, mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure } from '../../core/base/errors/failure.ts';
import { cached } from './cache.ts';
import type { Workshop } from './cache.ts';
import { attempt, run } from './command.ts';
import { downloadSource, installFromCondaForge, installPackages } from './packages.ts';
import { cacheDirectory, nodeSuite } from './where.ts';

const debianVersion = 'v1.20.2';
const condaVersions = { '1.20': 'v1.20.3', '1.33': 'v1.33.4', '1.34': 'v1.34.3' } as const;

export const kubernetesReleases = ['1.20', '1.33', '1.34'] as const;
export type KubernetesRelease = (typeof kubernetesReleases)[number];

const buildPackages = [
  'golang-go',
  'rsync',
  'jq',
  'make',
  'gcc',
  'libc6-dev',
  'dpkg-dev',
  'golang-github-modern-go-reflect2-dev',
];

/** These run in containers, each from its own image. */
export const controlPlaneBinaries = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
/** These are installed on the node, in /usr/local/bin. */
export const nodeBinaries = ['kubelet', 'kubeadm', 'kubectl'] as const;

export interface KubernetesBinaries {
  /** Includes the leading `v`, as image tags and kubeadm do. */
  readonly version: string;
  readonly path: string;
  /** A layer of the nodes' disks. */
  readonly nodeLayer: string;
  readonly kubectl: string;
}

/** Returns 34 for `v1.34.3`. kubeadm's and the kubelet's settings differ between minor versions. */
export function minorOf({ version }: Pick<KubernetesBinaries, 'version'>): number {
  return Number(/^v1\.(\d+)\./.exec(version)?.[1]);
}

/** Returns the path of a control-plane binary. */
export function controlPlaneBinary(kubernetes: KubernetesBinaries, name: string): string {
  return join(kubernetes.path, 'control-plane', name);
}

/** @param release defaults to the newest one that this machine can get. @throws {Failure} `binaries-missing` */
export async function kubernetesBinaries(release?: KubernetesRelease): Promise<KubernetesBinaries> {
  const canDownload = await hasMicromamba();
  if (!canDownload && release !== undefined && release !== '1.20') {
    throw new Failure({
      reason: 'binaries-missing',
      what: `Kubernetes ${release} comes from conda-forge, and this machine has no micromamba`,
      next: 'install micromamba, or use --kubernetes 1.20 or --binaries DIR',
    });
  }
  return await kubernetesOfVersion(canDownload ? condaVersions[release ?? '1.34'] : debianVersion);
}

/** @param version one that `kubernetesBinaries` has returned. Needs no micromamba once it is cached. */
export async function kubernetesOfVersion(version: string): Promise<KubernetesBinaries> {
  const path = await cached({
    name: `kubernetes-${version}-1`,
    what: `Kubernetes ${version}`,
    make: version === debianVersion ? build : (workshop) => download(version, workshop),
  });
  return kubernetesAt(path, version);
}

/** Describes a directory filled by `collectAll`. */
export function kubernetesAt(path: string, version: string): KubernetesBinaries {
  return { version, path, nodeLayer: join(path, 'node'), kubectl: join(path, 'node/usr/local/bin/kubectl') };
}

async function hasMicromamba(): Promise<boolean> {
  return (await attempt(['sh', '-c', 'command -v micromamba'])).code === 0;
}

async function download(version: string, { directory }: Workshop): Promise<void> {
  const work = join(directory, 'download');
  const packages = ['server', 'client'].map((name) => `kubernetes-${name}=${version.slice(1)}`);
  await installFromCondaForge(work, packages);
  await collectAll(join(work, 'bin'), directory);
  await rm(work, { recursive: true });
}

async function build({ directory, cgroup }: Workshop): Promise<void> {
  await installPackages(buildPackages);
  const work = join(directory, 'build');
  const source = join(work, 'source');
  await downloadSource({ suite: nodeSuite, source: 'kubernetes', into: work });
  const archive = (await readdir(work)).find((name) => /^kubernetes_.*\.orig\.tar\.gz$/.test(name));
  if (archive === undefined) {
    throw new Failure({ reason: 'no-source', what: `Debian's kubernetes source package has no original archive` });
  }
  await mkdir(source);
  await run(['tar', '-xzf', join(work, archive), '-C', source, '--strip-components=1']);

  // json-iterator panics with the vendored reflect2 1.0.1 under Go >= 1.18. Debian's 1.0.2 fixes that.
  const reflect2 = 'github.com/modern-go/reflect2';
  await rm(join(source, 'vendor', reflect2), { recursive: true });
  await cp(join('/usr/share/gocode/src', reflect2), join(source, 'vendor', reflect2), {
    recursive: true,
    dereference: true,
  });

  // kubeadm and the API server need their version, which the build can't find without git.
  const [major = '', minor = ''] = debianVersion.slice(1).split('.');
  const version = { COMMIT: 'faecb196815e248d3ecfb03c680a4507229c2a56', TREE_STATE: 'clean', VERSION: debianVersion };
  const lines = Object.entries({ ...version, MAJOR: major, MINOR: minor }).map(
    ([name, value]) => `KUBE_GIT_${name}=${value}\n`,
  );
  await writeFile(join(work, 'version'), lines.join(''));

  const logFile = join(cacheDirectory, 'kubernetes-build.log');
  await rm(logFile, { force: true });
  const targets = [...controlPlaneBinaries, ...nodeBinaries].map((name) => `cmd/${name}`).join(' ');
  await run(['make', `WHAT=${targets}`, 'GOLDFLAGS=-s -w'], {
    cwd: source,
    logFile,
    cgroup,
    env: {
      KUBE_GIT_VERSION_FILE: join(work, 'version'),
      GO111MODULE: 'off',
      CGO_ENABLED: '0',
      GOFLAGS: '',
      GOCACHE: join(work, 'go-cache'), // deleted afterwards, because it is larger than the binaries
    },
  });

  const architecture = (await run(['go', 'env', 'GOARCH'])).trim();
  const built = join(source, '_output/local/bin/linux', architecture);
  await collectAll(built, directory);
  await rm(work, { recursive: true });
}

/** Copies the binaries to where the images and the nodes' disks expect them. */
export async function collectAll(from: string, directory: string): Promise<void> {
  await collect({ from, names: controlPlaneBinaries, to: join(directory, 'control-plane') });
  await collect({ from, names: nodeBinaries, to: join(directory, 'node/usr/local/bin') });
}

async function collect(options: {
  readonly from: string;
  readonly names: readonly string[];
  readonly to: string;
}): Promise<void> {
  await mkdir(options.to, { recursive: true });
  for (const name of options.names) await cp(join(options.from, name), join(options.to, name));
}
