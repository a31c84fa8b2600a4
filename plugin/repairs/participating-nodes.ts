/** Chooses the nodes on which to open an operation that was planned from the doctor's inspection. Pure. */
import { refusalFailure, type Failure } from '../../core/errors/failure.ts';
import { reachableNodes, type ReachableNode, type Cluster } from '../cluster/cluster.ts';

/**
 * Returns all answering nodes, so that no other operation can begin on them. Skips fenced nodes, where everything is
 * stopped.
 * @throws {Failure} `operation-open`, exit code 5.
 */
export function participatingNodes(cluster: Pick<Cluster, 'nodes'>): string[] {
  const nodes = reachableNodes(cluster).filter(({ details }) => details.fencedBy === undefined);
  const [refusal] = nodes.flatMap(openOperationRefusalsOf);
  if (refusal !== undefined) throw refusal;
  return nodes.map(({ name }) => name).sort();
}

function openOperationRefusalsOf({ name: node, details: { openOperation: operation } }: ReachableNode): Failure[] {
  if (operation === undefined) return [];
  return [
    refusalFailure({
      reason: 'operation-open',
      node,
      what: `operation ${operation.id} is not finished`,
      why: operation.title,
      next: [{ args: ['operation', 'show', operation.id] }, 'then resume, roll back or abandon the operation'],
    }),
  ];
}
