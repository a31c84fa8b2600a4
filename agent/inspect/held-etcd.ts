import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { readManifests, withStoppedManifests } from '../runtime/manifest-directory.ts';
import { withCachedEtcd } from '../setups/local-etcd.ts';
import { findEtcdIncludingStopped } from './inspect-for-operation.ts';
import type { InspectionDependencies } from './inspect-node.ts';

type EtcdSource = Pick<InspectionDependencies, 'etcd' | 'operations'>;

/** Reports etcd as stopped rather than missing if one of our operations moved its manifest aside. */
export async function withHeldEtcd<Dependencies extends EtcdSource>(dependencies: Dependencies): Promise<Dependencies> {
  const { etcd, operations } = dependencies;
  const findResult = await catchFailure(etcd.find());
  if (!(findResult instanceof Failure) || findResult.reason !== 'etcd-not-found') return dependencies;
  const heldPods = (await operations.heldPods()).filter(({ component }) => component === 'etcd');
  if (heldPods.length === 0) return dependencies;
  const { root, node } = operations;
  const manifests = await withStoppedManifests(await readManifests(root), heldPods, root);
  const find = () => findEtcdIncludingStopped(manifests, { find: () => Promise.reject(findResult), root, node });
  return { ...dependencies, etcd: { ...etcd, find, process: () => Promise.resolve({ state: 'absent' }) } };
}

/**
 * Returns an accessor that finds etcd even if an operation has moved its manifest aside. Used by routes that read
 * etcd's files, which a repair needs most in that situation.
 */
export function etcdEvenIfHeld(dependencies: EtcdSource): InspectionDependencies['etcd'] {
  return { ...dependencies.etcd, find: async () => (await withHeldEtcd(withCachedEtcd(dependencies))).etcd.find() };
}
