import type { NodeState } from '../../core/operation/messages.ts';
import { formatSize } from '../report/units.ts';

/** The kubelet's default eviction threshold, as the free share of the disk (--eviction-hard, imagefs.available). */
const evictsBelow = 0.15;
/** Allows for what other processes write in the meantime. */
const margin = 0.02;

/**
 * Warns if the kubelet may delete the stopped control plane's images because the disk is nearly full.
 * @param taken the bytes that the operation writes on this node.
 */
export function imageEvictionWarnings(
  { node, imageDisk, workloads }: Pick<NodeState, 'node' | 'imageDisk' | 'workloads'>,
  taken: { readonly dataBytes: number; readonly stateBytes: number },
): string[] {
  if (imageDisk === undefined || !workloads.some(({ by }) => by === 'static-pod')) return [];
  const { totalBytes, freeBytes, hasData, hasState } = imageDisk;
  const left = Math.max(0, freeBytes - (hasData ? taken.dataBytes : 0) - (hasState ? taken.stateBytes : 0));
  const wanted = Math.ceil(totalBytes * (evictsBelow + margin));
  if (left >= wanted) return [];
  return [
    `${node}: the kubelet may delete the images of stopped containers. Only ${formatSize(left)} of ${formatSize(totalBytes)} would be free, and below 15 % it deletes unused images; free ${formatSize(wanted - left)} more first, or make sure that the images can be pulled again`,
  ];
}
