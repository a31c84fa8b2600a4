/** Chooses the nodes on which to open an operation that was planned from the doctor's inspection. Pure. */
import { refusalFailure, type Failure } from '../../core/failure.ts';
import { reachableNodes, type ReachableNode, type Cluster } from '../cluster/cluster.ts';

/**
 * Returns all answering nodes, so that no other operation can begin on them. Skips fenced nodes, where everything is
 * stopped.
 * @throws {Failure} `operation-open`, exit code 5.
 */
export function participatingNodes(cluster: Pick<Cluster, 'nodes'>): string[] {
  const nodes = reachableNodes(cluster).filter(({ details }) => details.fencedBy === undefined);
  const [open] = nodes.flatMap(openOn);
  if (open !== undefined) throw open;
  return nodes.map(({ name }) => name).sort();
}

function openOn({ name: node, details: { openOperation: open } }: ReachableNode): Failure[] {
  if (open === undefined) return [];
  return [
    refusalFailure({
      reason: 'operation-open',
      node,
      what: `operation ${open.id} is not finished`,
      why: open.title,
      next: [{ args: ['operation', 'show', open.id] }, 'then resume, roll back or abandon the operation'],
    }),
  ];
}
