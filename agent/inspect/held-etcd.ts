import { catchFailure, Failure } from '../../core/failure.ts';
import { readManifests, withStoppedManifests } from '../runtime/manifest-directory.ts';
import { findEtcdIncludingStopped } from './inspect-for-operation.ts';
import type { InspectionDependencies } from './inspect-node.ts';

/** Reports etcd as stopped rather than missing if one of our operations moved its manifest aside. */
export async function withHeldEtcd(parts: InspectionDependencies): Promise<InspectionDependencies> {
  const { etcd, operations } = parts;
  const found = await catchFailure(etcd.find());
  if (!(found instanceof Failure) || found.reason !== 'etcd-not-found') return parts;
  const held = (await operations.heldPods()).filter(({ component }) => component === 'etcd');
  if (held.length === 0) return parts;
  const { root, node } = operations;
  const manifests = await withStoppedManifests(await readManifests(root), held, root);
  const find = () => findEtcdIncludingStopped(manifests, { find: () => Promise.reject(found), root, node });
  return { ...parts, etcd: { ...etcd, find, process: () => Promise.resolve({ state: 'absent' }) } };
}

/** For routes that read etcd's files, which a repair needs most while etcd is held. */
export function etcdEvenIfHeld(parts: InspectionDependencies): InspectionDependencies['etcd'] {
  return { ...parts.etcd, find: async () => (await withHeldEtcd(parts)).etcd.find() };
}
