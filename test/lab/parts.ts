/** Gets the lab's building blocks from the cache, building any that are missing. */
import { baseSystem } from './base-system.ts';
import { withContainerd2 } from './containerd-2.ts';
import { containerdSeed } from './containerd-seed.ts';
import { etcdBinaries, withoutTools } from './etcd-packages.ts';
import type { EtcdBinaries } from './etcd-packages.ts';
import { givenEtcd, givenKubernetes } from './given-binaries.ts';
import { kubernetesBinaries, kubernetesOfVersion } from './kubernetes-build.ts';
import type { KubernetesBinaries } from './kubernetes-build.ts';
import type { LabShape } from './lab-shape.ts';
import { installPackages, labPackages } from './packages.ts';
import type { LabState } from './state.ts';
import { withWorkerPrograms } from './worker/programs.ts';

export interface Parts {
  readonly base: string;
  readonly kubernetes: KubernetesBinaries;
  readonly etcd: EtcdBinaries;
  readonly containerdSeed: string;
  /** The directory of the CNI plugins, in a lab with a worker. */
  readonly cniPlugins?: string;
}

/** Returns all parts for a lab of this shape. Takes minutes on a new machine, and no time once cached. */
export async function parts(
  shape: Pick<LabShape, 'etcd' | 'kubernetes' | 'binaries' | 'onlyEtcd' | 'containerd2' | 'worker'>,
): Promise<Parts> {
  await installPackages(labPackages);
  // Get etcd first: it takes seconds, so a machine that can't download packages fails early.
  const complete = await etcdOf(shape);
  const etcd = shape.onlyEtcd === true ? await withoutTools(complete) : complete;
  const base = await baseSystem();
  const programs = await kubernetesOf(shape);
  const kubernetes = shape.containerd2 === true ? await withContainerd2(programs) : programs;
  const plain = { base, kubernetes, etcd, containerdSeed: await containerdSeed({ base, kubernetes, etcd }) };
  return shape.worker === true ? await withWorkerPrograms(plain) : plain;
}

export async function etcdOf({ etcd, binaries }: Pick<LabShape, 'etcd' | 'binaries'>): Promise<EtcdBinaries> {
  return (binaries === undefined ? undefined : await givenEtcd(binaries)) ?? (await etcdBinaries(etcd));
}

/** A lab that is up keeps its version, because the default depends on the caller's PATH. */
export async function kubernetesOf(
  lab: Partial<Pick<LabState, 'kubernetes' | 'binaries' | 'kubernetesVersion' | 'phase'>>,
): Promise<KubernetesBinaries> {
  if (lab.binaries !== undefined) return givenKubernetes(lab.binaries);
  if (lab.phase === 'ready' && lab.kubernetesVersion !== undefined) return kubernetesOfVersion(lab.kubernetesVersion);
  return kubernetesBinaries(lab.kubernetes);
}
