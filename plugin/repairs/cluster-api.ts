/** Finds out whether Cluster API manages the machines, and tells the user to pause it during a repair. */
import { inLines, type Message } from '../../core/base/errors/advice.ts';
import { KeyValueReader } from '../../core/data/database/key-value-stream.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { advise } from '../../core/base/errors/failure.ts';
import { type ClusterApiOwner, clusterApiOwnerOf, nodeKeyPrefix } from '../../core/data/kubernetes/cluster-api.ts';
import type { NodeState } from '../../core/cluster/operation/messages.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { readRecords } from '../../core/base/protocol/key-records.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { queryFirstRespondingAgent } from '../connect/agent/first-answer.ts';

/** The timeout is short because the lookup only produces advice, which must not hold up a repair. */
const lookupTimeoutMs = 3_000;

/** When Cluster API may be resumed after a repair that keeps the Nodes. */
const membersHealthy = 'every control-plane machine has a healthy member';
/** A MachineHealthCheck replaces a machine whose Node is missing, without any delay. */
const nodesRegistered = `every machine's Node has registered again, and ${membersHealthy}`;

/**
 * Reads the Node objects from etcd or its files, because the API server may be down. Undefined if Cluster API doesn't
 * manage the Nodes, or if they can't be read.
 */
export async function findClusterApiOwner(
  connection: ClusterConnection,
  nodeStates: readonly NodeState[],
  signal: AbortSignal,
): Promise<ClusterApiOwner | undefined> {
  const ownerInFiles = nodeStates.find(({ clusterApi }) => clusterApi !== undefined)?.clusterApi;
  const nodes = connection.nodes.filter(({ name }) => nodeStates.some(({ node, status }) => node === name && status));
  if (ownerInFiles !== undefined || nodes.length === 0) return ownerInFiles;
  const keys = connection.nodes.map(({ name }) => nodeKeyPrefix + name);
  using deadline = new Deadline(lookupTimeoutMs, signal);
  const owner = await queryFirstRespondingAgent({ ...connection, nodes }, deadline.signal, (session, requestSignal) =>
    findManagedNode(session, keys, requestSignal),
  ).catch(() => undefined);
  signal.throwIfAborted();
  return owner;
}

/**
 * The end of a plan's text. Empty without an owner.
 * @param losesNodes whether the repair sets the data back, so that Nodes may be missing afterwards.
 */
export function clusterApiPauseAdvice(owner: ClusterApiOwner | undefined, { losesNodes = false } = {}): Message {
  if (owner === undefined) return '';
  const risk = losesNodes
    ? 'may delete at once any whose Node the snapshot lacks'
    : 'may delete one whose member is down or missing';
  return inLines([
    `  warning: Cluster API manages these machines, and ${risk}.`,
    '  Pause it first, in the management cluster:',
    advise`    ${pauseCommand(owner, true)}`,
    `  Resume it only once ${losesNodes ? nodesRegistered : membersHealthy}:`,
    advise`    ${pauseCommand(owner, false)}`,
    '',
    '',
  ]);
}

/** The last task after a restore, which must follow the restart of the lost Nodes' kubelets. */
export function clusterApiFollowUps(owner: ClusterApiOwner | undefined): NonNullable<Plan['aftermath']> {
  if (owner === undefined) return [];
  return [
    {
      what: `keep Cluster API paused until ${nodesRegistered}`,
      next: advise`then, in the management cluster: ${pauseCommand(owner, false)}`,
    },
  ];
}

function pauseCommand({ name, namespace }: ClusterApiOwner, paused: boolean): Message {
  return advise`$ kubectl -n ${namespace} patch clusters.cluster.x-k8s.io ${name} --type merge -p ${JSON.stringify({ spec: { paused } })}`;
}

async function findManagedNode(session: AgentSession, keys: readonly string[], signal: AbortSignal) {
  const { bytes } = await session.stream(agentApi.range.request({ query: { keys, values: true } }), signal);
  for await (const batch of readRecords(bytes, new KeyValueReader({ what: 'the nodes', node: session.node }))) {
    for (const { value } of batch) {
      const owner = clusterApiOwnerOf(value);
      if (owner !== undefined) return owner;
    }
  }
  return undefined;
}
