import { advise, Failure, refusalFailure } from '../../core/failure.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import type { MemberWithStatus } from '../../core/protocol/messages.ts';
import { inspectCluster } from '../cluster/inspect-cluster.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

/**
 * Lists every member known to any answering node, in any cluster, with its status if it answered. An etcd may be
 * running even though its agent is silent.
 */
export async function listKnownMembers(
  connection: ClusterConnection,
  silent: readonly string[],
  signal: AbortSignal,
): Promise<readonly MemberWithStatus[]> {
  const answering = { ...connection, nodes: connection.nodes.filter(({ name }) => !silent.includes(name)) };
  try {
    const cluster = await inspectCluster(answering, signal);
    const seen = cluster.nodes.flatMap(({ memberList }) => memberList?.members ?? []);
    const answered = seen.filter(({ status }) => status !== undefined);
    return [...new Map([...seen, ...answered].map((member) => [member.id, member])).values()];
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    return [];
  }
}

/** We trust the user that a silent node is dead, unless its etcd still answers the other members. @throws {Failure} */
export async function assertDeadMembersUnreachable(
  connection: ClusterConnection,
  plan: Plan,
  dead: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const nodeOf = new Map(
    allSteps(plan).flatMap(({ node, does }) => (does.kind === 'build' ? [[does.name, node] as const] : [])),
  );
  for (const { name, status, otherCluster, endpoint } of await listKnownMembers(connection, dead, signal)) {
    const node = nodeOf.get(name);
    if ((status ?? otherCluster) === undefined || node === undefined || !dead.includes(node)) continue;
    throw refusalFailure({
      reason: 'dead-node-answers',
      what: `this node is listed in --dead, but its etcd answers${endpoint === undefined ? '' : ` at ${endpoint}`}`,
      node,
      next: advise`power it off; or bring its agent back, and remove it from --dead`,
    });
  }
}
