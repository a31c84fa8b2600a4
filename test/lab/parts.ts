/** What labs are made of, from the cache; made first where this machine has not made it yet. */
import { baseSystem } from './base-system.ts';
import { containerdSeed } from './containerd-seed.ts';
import { etcdBinaries } from './etcd-packages.ts';
import type { EtcdBinaries } from './etcd-packages.ts';
import { givenEtcd, givenKubernetes } from './given-binaries.ts';
import { kubernetesBinaries } from './kubernetes-build.ts';
import type { KubernetesBinaries } from './kubernetes-build.ts';
import type { LabShape } from './lab-shape.ts';
import { installPackages, labPackages } from './packages.ts';

export interface Parts {
  readonly base: string;
  readonly kubernetes: KubernetesBinaries;
  readonly etcd: EtcdBinaries;
  readonly containerdSeed: string;
}

/** All parts of such a lab. Minutes on a new machine, nothing on one that has them. */
export async function parts(shape: Pick<LabShape, 'etcd' | 'kubernetes' | 'binaries'>): Promise<Parts> {
  await installPackages(labPackages);
  // etcd first: seconds, and a machine that cannot fetch packages says so before ten minutes of work
  const etcd = await etcdOf(shape);
  const base = await baseSystem();
  const kubernetes = await kubernetesOf(shape);
  return { base, kubernetes, etcd, containerdSeed: await containerdSeed({ base, kubernetes, etcd }) };
}

export async function etcdOf({ etcd, binaries }: Pick<LabShape, 'etcd' | 'binaries'>): Promise<EtcdBinaries> {
  return (binaries === undefined ? undefined : await givenEtcd(binaries)) ?? (await etcdBinaries(etcd));
}

export async function kubernetesOf({
  kubernetes,
  binaries,
}: Pick<LabShape, 'kubernetes' | 'binaries'>): Promise<KubernetesBinaries> {
  return binaries === undefined ? kubernetesBinaries(kubernetes) : givenKubernetes(binaries);
}
