/** Early agents don't refuse a plan that they understand only in part, so the plugin has to find out. */
import { Failure } from '../../core/failure.ts';
import { storedOperation } from '../../core/operation/messages.ts';
import { operationsPrefix } from '../../core/operation/paths.ts';
import { anyMemberId, type Plan } from '../../core/operation/plan.ts';
import { assertUnderstood, tooOldForPlanRefusal } from '../../core/operation/understood.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../connect/agent/connection.ts';
import { fetchCoordinatorCandidates } from './coordination/candidates.ts';

/**
 * Compares the plan with the copy that the node has just stored, which lacks the fields that its agent doesn't know.
 * @throws {Failure} `agent-too-old`.
 */
export async function assertEarlyAgentUnderstands(
  connection: ClusterConnection,
  node: string,
  plan: Plan,
  signal: AbortSignal,
): Promise<void> {
  const request = { target: `${operationsPrefix}${plan.id}`, schema: storedOperation };
  const stored = await askAgent(connection, getNodeByName(connection, node), request, signal);
  assertUnderstood(plan, stored.plan, { what: 'plan', node });

  // `anyMemberId` gave an existing field a new meaning. Only agents that can coordinate know it.
  const mustStayDown = plan.phases
    .flatMap(({ assumes = [] }) => assumes)
    .some((each) => each.node === node && each.assumes.that === 'no-quorum' && each.assumes.memberId === anyMemberId);
  if (!mustStayDown) return;
  const answer = (await fetchCoordinatorCandidates(connection, { id: plan.id, nodes: [node], peers: [] }, signal)).get(
    node,
  );
  if (!(answer instanceof Failure)) return;
  throw answer.reason === 'unknown-request'
    ? tooOldForPlanRefusal(node, 'it would not check that etcd is still down')
    : answer;
}
