import { omitUndefined } from '../../../core/defined.ts';
import { Failure } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { connectThroughAgent } from '../../connect/agent/from-node.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { rememberWorkingDestination } from '../../connect/ssh/guess-destinations.ts';
import { defaultClusterName } from '../agent-flags.ts';
import { chooseApiServerToRecord } from '../node-api-server.ts';
import { findMachines, type FoundMachines } from './find-machines.ts';
import type { UnknownNode } from './find-peers.ts';
import { installMissingAgents } from './install-missing.ts';
import { MachineConnections } from './machines.ts';
import { connectionFlagsHint, suggestedSshFlag } from './ways-in.ts';

export { findMachines } from './find-machines.ts';
export { toAgentDeployTargets, assertNoExistingAgents } from './install-missing.ts';

interface Parts {
  readonly flags: ConnectionFlags;
  readonly context: CommandContext;
  /** The connection to use if all the machines are workers. */
  readonly usual: () => Promise<ClusterConnection>;
}

/**
 * Reaches the cluster through root shells on these machines. Needs no agent, kubeconfig or access file. Other nodes with
 * an enrolled agent are reached on its port.
 * @throws {Failure} as `findMachines`.
 */
export async function connectToMachines(destinations: readonly string[], parts: Parts): Promise<ClusterConnection> {
  const { flags, context } = parts;
  const found = await findMachines(destinations, context);
  const { nodes, workers, unknown } = found;
  const remote = nodes.filter(({ login }) => login.isLocal !== true);
  const ssh = { nodes: remote.map(({ destination }) => destination), workers };
  const first = nodes.find(({ isEnrolled }) => isEnrolled) ?? nodes[0];
  if (first === undefined) return { ...(await parts.usual()), ssh };

  const machines = new Map(nodes.map((machine) => [machine.node, machine]));
  const byPort = await connectThroughAgent(first.agent.state, first.agent.open, context.signal, [...machines.keys()]);
  const cluster = first.isEnrolled
    ? byPort.cluster
    : {
        name: defaultClusterName(chooseApiServerToRecord(first.apiServer, flags, context)?.clusterName, undefined),
        uid: undefined,
      };
  for (const { node, destination, login } of nodes)
    if (login.isLocal !== true) rememberWorkingDestination(node, destination);
  const connection: ClusterConnection = {
    cluster,
    nodes: nodesOf(found, first.isEnrolled ? byPort.nodes : []),
    ssh,
    ...omitUndefined({ fromNode: nodes.find(({ login }) => login.isLocal === true)?.node }),
    open: async (node, signal) => {
      const unseen = unknown.find(({ name }) => name === node.name);
      if (unseen !== undefined) throw notLoggedIn(unseen, found);
      return await (machines.get(node.name)?.agent.open() ?? byPort.open(node, signal));
    },
    sharedSession: (node) => machines.get(node.name)?.agent.shared(),
  };
  const lacking = nodes.filter(({ isEnrolled }) => !isEnrolled).map(({ node }) => node);
  if (lacking.length === 0) return connection;
  const temporary = nodes.flatMap((machine) => (machine.temporary === undefined ? [] : [machine.node]));
  if (temporary.length > 0)
    MachineConnections.of(context).noteOnce(`No agent is installed on ${temporary.join(', ')}; using a temporary one`);
  const install = once(() => installMissingAgents(found, { connection, flags, context }));
  const text = await connectionFlagsHint(found);
  const hint = () => (nodes.every(({ isEnrolled }) => isEnrolled) ? undefined : text);
  return { ...connection, toInstall: { nodes: lacking, install, hint } };
}

function nodesOf({ nodes, unknown }: FoundMachines, enrolled: readonly ClusterNodeInfo[]): ClusterNodeInfo[] {
  const viewOf = (name: string, addresses: readonly string[], ready: boolean) =>
    enrolled.some((each) => each.name === name)
      ? []
      : [{ name, addresses, agent: { pod: '', ready, isUnreachable: !ready } }];
  const sshToTry = [...nodes, ...unknown].map(({ destination }) => destination).join();
  return [
    ...enrolled,
    ...nodes.flatMap(({ node, login }) => viewOf(node, login.isLocal === true ? [] : [login.host], true)),
    ...unknown.flatMap(({ name, addresses, needsLogin }) =>
      viewOf(name, addresses, false).map((node) => (needsLogin === true ? { ...node, sshToTry } : node)),
    ),
  ];
}

function notLoggedIn({ name, why, needsLogin }: UnknownNode, found: FoundMachines): Failure {
  const step =
    needsLogin === true
      ? 'SSH answers there, so name a user who can log in and use sudo'
      : 'if the node is up, run this from a machine with SSH access to that node';
  return new Failure({
    reason: 'no-agent',
    what: "cannot log in over SSH, so the node's state is unknown",
    node: name,
    why,
    next: `${step}: kubectl etcd doctor ${suggestedSshFlag(found)}`,
  });
}
