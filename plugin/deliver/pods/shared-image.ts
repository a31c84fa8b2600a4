import { advise, refusalFailure } from '../../../core/failure.ts';
import type { NodePlatform } from '../../connect/kubeconfig/cluster.ts';

/**
 * Picks an image that the nodes already have; its content doesn't matter. Prefers one on all nodes, then the pause
 * image, which is never deleted, then the API server's.
 * @param present the current image, kept unless another is on more nodes.
 * @throws {Failure} `no-shared-image`
 */
export function chooseImageCommonToNodes(
  nodes: readonly Pick<NodePlatform, 'images' | 'ofStaticPods'>[],
  present: string | undefined,
): string {
  const counts = new Map<string, number>();
  for (const { images, ofStaticPods } of nodes)
    for (const image of new Set([...images, ...ofStaticPods])) counts.set(image, (counts.get(image) ?? 0) + 1);
  const fromStaticPods = new Set(nodes.flatMap(({ ofStaticPods }) => ofStaticPods));
  const rank = (image: string) => {
    const name = /([^/]+?)(?:@.*|:[^:/]*)?$/.exec(image)?.[1] ?? '';
    // Prefer the images of static pods, which never need a pull secret. Since Kubernetes 1.35, an image that was pulled
    // with a secret is denied to pods without that secret.
    const kind = /(?:^|-)pause$/.test(name) ? 0 : fromStaticPods.has(image) ? (/apiserver/.test(name) ? 1 : 2) : 3;
    // Prefer tags, because digest references are lost when an image is loaded from a file.
    return [-(counts.get(image) ?? 0), image === present ? 0 : 1, kind, image.includes('@') ? 1 : 0];
  };
  const [best] = [...counts.keys()].sort((one, other) => compare(rank(one), rank(other)) || newestFirst(one, other));
  if (best !== undefined) return best;
  throw refusalFailure({
    reason: 'no-shared-image',
    what: "cannot choose an image for the agent's pods: they reuse an image from the nodes, but no node lists its images",
    next: advise`check that the nodes are Ready: $ kubectl get nodes; to use your own image: $ kubectl etcd install --image REF`,
  });
}

function compare(one: readonly number[], other: readonly number[]): number {
  for (const [index, value] of one.entries()) {
    const difference = value - (other[index] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}

function newestFirst(one: string, other: string): number {
  return other.localeCompare(one, 'en', { numeric: true });
}
