import type { AccessState } from '../../core/access/messages.ts';
import { activeFences } from '../../core/access/register.ts';
import type { NodeObservation } from '../../core/cluster-view/observation.ts';

/**
 * Marks the nodes that any agent knows to be fenced. The cluster can't be on such a node, so a lone survivor isn't in
 * doubt just because the machines that it left behind don't answer.
 */
export function markFencedNodes(
  observations: readonly NodeObservation[],
  states: readonly (AccessState | undefined)[],
): NodeObservation[] {
  const registers = states.flatMap((state) => state?.register ?? []);
  const fenced = new Set(registers.flatMap(activeFences).map(({ node }) => node));
  return observations.map((observation) =>
    fenced.has(observation.node) && observation.etcd.state !== 'answering'
      ? { ...observation, etcd: { state: 'left-out' } }
      : observation,
  );
}
