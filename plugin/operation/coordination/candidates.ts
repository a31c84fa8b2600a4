import { coordinatorApi } from '../../../core/api/routes/operations.ts';
import {
  wrongUsage,
  advise,
  Failure,
  refusalFailure,
  formatFailureSummary,
} from '../../../core/base/errors/failure.ts';
import type { CoordinatorCandidate } from '../../../core/cluster/operation/coordinator-messages.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { runOnNodeAdvice } from '../../connect/container-nodes.ts';
import type { CommandContext } from '../../connect/context.ts';
import { nodesLosingApiServer } from '../../safety/effects.ts';
import { lockOutRefusal } from './only-api-server.ts';

export type CoordinatorCandidates = ReadonlyMap<string, CoordinatorCandidate | Failure>;

const coordinatorEnvVar = 'KUBECTL_ETCD_COORDINATOR';

/** Asks `nodes` which of `peers` they can reach, and who has coordinated the operation. */
export async function fetchCoordinatorCandidates(
  connection: ClusterConnection,
  {
    id,
    nodes,
    peers = nodes,
  }: { readonly id: string; readonly nodes: readonly string[]; readonly peers?: readonly string[] },
  signal: AbortSignal,
): Promise<CoordinatorCandidates> {
  const request = coordinatorApi.candidate.request({ query: { operationId: id, peers } });
  const narrowedConnection = { ...connection, nodes: connection.nodes.filter(({ name }) => nodes.includes(name)) };
  return await askEachAgent(narrowedConnection, request, signal);
}

export function respondingCandidates(
  candidates: CoordinatorCandidates,
): (CoordinatorCandidate & { readonly node: string })[] {
  return [...candidates].flatMap(([node, reply]) => (reply instanceof Failure ? [] : [{ ...reply, node }]));
}

/**
 * The node that coordinates the operation now. A coordinator that comes back from a power cut picks up its job again,
 * and only then learns from the other nodes that it was replaced, so we compare the terms.
 */
export function currentCoordinator(candidates: CoordinatorCandidates) {
  const responders = respondingCandidates(candidates);
  return responders.find(({ coordinates, term }) => coordinates && responders.every((other) => other.term <= term));
}

/**
 * Picks the node that will coordinate the operation, or says why the plugin must coordinate instead.
 * @throws {Failure} `no-way-past-api-server` if the plugin can't coordinate either, because the operation would cut its
 * connection.
 */
export function chooseCoordinator(
  candidates: CoordinatorCandidates,
  {
    plan,
    connection,
    context,
  }: {
    readonly plan: Plan;
    readonly connection: ClusterConnection;
    readonly context: Pick<CommandContext, 'environment'>;
  },
): { readonly node: string } | { readonly whyNot: string } {
  const choice = isPluginPreferred(context.environment)
    ? { whyNot: `${coordinatorEnvVar} is set` }
    : pickBestCandidate(candidates, plan, connection.hasOnlyApiServer === true ? nodesLosingApiServer(plan) : []);
  if ('node' in choice || connection.hasOnlyApiServer !== true) return choice;
  throw lockOutRefusal(connection, `the nodes cannot finish the operation on their own (${choice.whyNot})`);
}

/**
 * Checks that the operation's coordinator can safely be halted. Halting it could leave the API server stopped.
 * @throws {Failure} if a node is still coordinating, and the API server is our only route to the nodes.
 */
export async function assertCanStopCoordinator(
  connection: ClusterConnection,
  plan: Plan,
  signal: AbortSignal,
): Promise<void> {
  const isThroughApiServer =
    connection.apiServer !== undefined && (connection.access ?? connection.fromNode ?? connection.ssh) === undefined;
  if (connection.hasOnlyApiServer !== true && !isThroughApiServer) return;
  const activeCoordinator = currentCoordinator(
    await fetchCoordinatorCandidates(connection, { ...plan, peers: [] }, signal),
  );
  if (activeCoordinator === undefined) return;
  throw refusalFailure({
    reason: 'no-way-past-api-server',
    what: `${activeCoordinator.node} is still running operation ${plan.id}`,
    why: 'halting the operation could leave the API server down, and that is your only connection to the nodes',
    next: advise`let the operation finish, or run this command ${runOnNodeAdvice(connection, ['COMMAND'])}`,
  });
}

/** @param nodesToAvoid nodes that this machine may lose its connection to before the operation ends. */
function pickBestCandidate(
  candidates: CoordinatorCandidates,
  plan: Plan,
  nodesToAvoid: readonly string[],
): ReturnType<typeof chooseCoordinator> {
  for (const [node, reply] of candidates) {
    if (reply instanceof Failure) return { whyNot: `${node}: ${formatFailureSummary(reply)}` };
  }
  const responders = respondingCandidates(candidates);
  const partitionedCandidate = responders.find(({ unreached: unreachablePeers }) => unreachablePeers.length > 0);
  if (partitionedCandidate !== undefined) {
    return {
      whyNot: `${partitionedCandidate.node} cannot reach the agent on ${partitionedCandidate.unreached.join(', ')}`,
    };
  }
  // Prefer the node with the most steps. The operation depends on that node anyway, so coordinating there adds no point
  // of failure.
  const stepCount = (node: string) => allSteps(plan).filter((step) => step.node === node).length;
  const [bestCandidate] = responders.sort(
    (a, b) =>
      Number(nodesToAvoid.includes(a.node)) - Number(nodesToAvoid.includes(b.node)) ||
      Number(a.isInPod) - Number(b.isInPod) ||
      stepCount(b.node) - stepCount(a.node) ||
      (a.node < b.node ? -1 : 1),
  );
  return bestCandidate === undefined ? { whyNot: 'no node answers' } : { node: bestCandidate.node };
}

function isPluginPreferred({ [coordinatorEnvVar]: preference = '' }: NodeJS.ProcessEnv): boolean {
  if (['', 'node', 'plugin'].includes(preference)) return preference === 'plugin';
  throw wrongUsage(
    `${coordinatorEnvVar} must be "node" or "plugin", not ${JSON.stringify(preference)}`,
    `unset ${coordinatorEnvVar}`,
  );
}
