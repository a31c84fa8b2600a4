/** Prepares a running lab for `kubeadm upgrade apply`, in place of a registry and a package manager. */
import { cp, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import type { Lab } from './cluster.ts';
import { run, until } from './command.ts';
import { etcdImageTag } from './containerd-seed.ts';
import { etcdBinaries } from './etcd-packages.ts';
import { writeImageArchive } from './image-archive.ts';
import { controlPlaneBinaries, controlPlaneBinary, kubernetesBinaries } from './kubernetes-build.ts';
import type { KubernetesRelease } from './kubernetes-build.ts';
import { runOnNode } from './machine.ts';
import { sharedLibraries } from './shared-libraries.ts';
import { labDirectory } from './where.ts';

const registry = 'k8s.gcr.io';
/** As for `kubeadm init`, the skipped phases would pull images. */
export const labUpgradeFlags = ['--yes', '--skip-phases=preflight,addon'];

/**
 * Gives every node the programs and images of `release`, and the etcd of Debian testing. Restarts etcd once. The new
 * kubelet runs after its next restart.
 * @returns the command to run on cp1.
 */
export async function prepareUpgrade(lab: Lab, release: KubernetesRelease): Promise<string[]> {
  const kubernetes = await kubernetesBinaries(release);
  const { binaries } = await etcdBinaries('testing');
  const etcdTag = `${/etcd Version: (\S+)/.exec(await run([binaries[0] ?? '', '--version']))?.[1] ?? ''}-0`;
  await setConfiguredEtcdTag(lab, etcdTag);
  const loadImages = async () => {
    await loadImage(lab, `etcd:${etcdTag}`, binaries);
    for (const name of controlPlaneBinaries)
      await loadImage(lab, `${name}:${kubernetes.version}`, [controlPlaneBinary(kubernetes, name)]);
  };
  await Promise.all([tagRunningEtcd(lab), loadImages()]);
  for (const { root } of lab.nodes) await cp(kubernetes.nodeLayer, root, { recursive: true });
  return ['kubeadm', 'upgrade', 'apply', kubernetes.version, ...labUpgradeFlags];
}

async function setConfiguredEtcdTag({ kubectlPath, kubeconfig }: Lab, tag: string): Promise<void> {
  const kubectl = [kubectlPath, `--kubeconfig=${kubeconfig}`, '--namespace=kube-system'];
  const before = await run([...kubectl, 'get', 'configmap/kubeadm-config', '-ojsonpath={.data.ClusterConfiguration}']);
  const data = { ClusterConfiguration: before.replace(/imageTag: \S+/, `imageTag: ${tag}`) };
  await run([...kubectl, 'patch', 'configmap/kubeadm-config', '-p', JSON.stringify({ data })]);
}

/** kubeadm reads etcd's current version from the image tag in its manifest. */
async function tagRunningEtcd(lab: Lab): Promise<void> {
  const [from, to] = [`${registry}/etcd:${etcdImageTag}`, `${registry}/etcd:${lab.etcdVersion}-0`];
  for (const node of lab.nodes) {
    await runOnNode(node, ['ctr', '-n', 'k8s.io', 'images', 'tag', '--force', from, to]);
    // `sed -i` would put a temporary file among the manifests.
    const edit = `cd /etc/kubernetes && umask 77 && sed 's|${from}|${to}|' manifests/etcd.yaml >etcd.new && mv etcd.new manifests/etcd.yaml`;
    await runOnNode(node, ['sh', '-c', edit]);
    // kubeadm watches the mirror pod, and would take this change for its own.
    const get = ['-n', 'kube-system', 'get', `pod/etcd-${node.name}`, '-ojsonpath={.spec.containers[0].image}'];
    await until(`etcd on ${node.name} to restart`, async () => (await lab.kubectl(get)).stdout === to || 'not yet', {
      timeoutMs: 180_000,
      everyMs: 2_000,
    });
    await lab.untilHealthy({ timeoutMs: 120_000 });
  }
}

async function loadImage({ nodes }: Lab, name: string, programs: readonly string[]): Promise<void> {
  const archive = join(labDirectory, 'upgrade-image.tar');
  const libraries = (await Promise.all(programs.map(sharedLibraries))).flat();
  await writeImageArchive(archive, {
    reference: `${registry}/${name}`,
    env: ['PATH=/usr/local/bin'],
    layers: [
      [
        ...new Map(libraries.map((entry) => [entry.path, entry])).values(),
        ...programs.map((from) => ({ path: `/usr/local/bin/${basename(from)}`, from })),
        { path: '/tmp', directoryMode: 0o1777 },
      ],
    ],
  });
  for (const node of nodes)
    await runOnNode(node, ['ctr', '-n', 'k8s.io', 'images', 'import', '-'], { stdinFile: archive, timeoutMs: 120_000 });
  await rm(archive);
}
