import { Failure } from '../../../core/failure.ts';
import { agentRemovalReply } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';

export interface AgentRemovalResult {
  /** For each node, the names of the old data that operations have left in its state directory. */
  readonly kept: ReadonlyMap<string, readonly string[]>;
  /** Nodes whose agent was unreachable, and why. */
  readonly failed: ReadonlyMap<string, Failure>;
}

/** Bash commands that remove an unreachable agent by hand, as root. */
export const manualRemovalCommands =
  'systemctl disable --now kubectl-etcd-agent; rm -rf /etc/systemd/system/kubectl-etcd-agent.service ' +
  '/var/lib/kubectl-etcd/{program,access,backup,tools,agent.env,installed,etcd-version,member.json} /usr/local/bin/kubectl-etcd';

/** Removes the agent from every node: unit, program, keys. The caller deletes the pods. A node without a pod counts as not reached. */
export async function removeInstalledAgents(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<AgentRemovalResult> {
  const withAgent = { ...connection, nodes: connection.nodes.filter(({ agent }) => agent !== undefined) };
  const request = {
    target: agentApiPath.agent,
    schema: agentRemovalReply,
    send: { method: 'DELETE', json: {} },
  } as const;
  const kept = new Map<string, readonly string[]>();
  const failed = new Map<string, Failure>();
  for (const [node, answer] of await askEachAgent(withAgent, request, signal))
    if (answer instanceof Failure) failed.set(node, answer);
    else if (answer.kept.length > 0) kept.set(node, answer.kept);
  // If no node has a pod, nothing is installed on them.
  if (withAgent.nodes.some(({ agent }) => agent?.pod !== ''))
    for (const { name, agent } of connection.nodes) if (agent === undefined) failed.set(name, withoutPod(name));
  return { kept, failed };
}

function withoutPod(node: string): Failure {
  return new Failure({ reason: 'no-agent', what: 'there is no agent pod on that node', node });
}
