import { Failure, asFailure } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { fetchMembers, queryNodeAgent } from '../../cluster/ask-agent.ts';
import { isMemberListConclusive, localMemberOfAgent } from '../../cluster/inspect-cluster.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { KubernetesClusterClient, NodePlatform } from '../../connect/kubeconfig/cluster.ts';
import type { Machine } from '../machines/machine.ts';
import { MachineConnections } from '../machines/machines.ts';
import { keepPodRunning } from './pod-shell.ts';
import { TemporaryPods } from './temporary-pods.ts';

/** Where a command needs agents: on all nodes, on any node with a healthy member, or on the one that the user named. */
export type WantedNodes = 'all' | 'any' | { readonly node: string };

interface Parts {
  readonly wanted: WantedNodes;
  readonly api: KubernetesClusterClient;
  readonly context: CommandContext;
}

/**
 * Reaches the nodes that the API server lists through temporary pods, which last until the program ends.
 * @throws {Failure} if no pod gets an agent.
 */
export async function connectThroughPods(listed: ClusterConnection, parts: Parts): Promise<ClusterConnection> {
  const { wanted, api, context } = parts;
  const machines = MachineConnections.of(context);
  const pods = machines.hold(new TemporaryPods(api.config, context));
  const platforms = await api.nodeKinds();
  const opened = new Map<string, Machine | Failure>();
  const open = async (node: NodePlatform) => {
    try {
      const [login] = await Promise.all([pods.logIn(node), machines.packAhead()]);
      const machine = await machines.open(node.name, login);
      if (machine.temporary === undefined) machines.hold(await keepPodRunning(login));
      opened.set(node.name, machine);
    } catch (thrown) {
      opened.set(node.name, noAgentOn(node.name, thrown));
    }
  };
  const add = async (nodes: readonly NodePlatform[]) => {
    await Promise.all(nodes.filter(({ name }) => !opened.has(name)).map(open));
    context.signal.throwIfAborted();
    return connectionTo(listed, opened);
  };
  const first = platforms.find(({ kubeletReports }) => kubeletReports);
  if (wanted === 'any' && first !== undefined) {
    const connection = await add([first]);
    if (await hasHealthyMember(connection, first.name, context.signal))
      return { ...connection, withAllNodes: once(() => add(platforms)) };
  }
  const connection = await add(platforms.filter(({ name }) => typeof wanted === 'string' || name === wanted.node));
  const failures = [...opened.values()].filter((each) => each instanceof Failure);
  if (failures[0] === undefined || failures.length < opened.size) return connection;
  await pods[Symbol.asyncDispose]();
  throw failures[0];
}

async function hasHealthyMember(connection: ClusterConnection, node: string, signal: AbortSignal): Promise<boolean> {
  const reply = await queryNodeAgent(connection, getNodeByName(connection, node), signal, fetchMembers);
  if (reply instanceof Failure || !isMemberListConclusive(reply, connection)) return false;
  return localMemberOfAgent({ reply })?.status?.readMs !== undefined;
}

function connectionTo(listed: ClusterConnection, opened: ReadonlyMap<string, Machine | Failure>): ClusterConnection {
  const machineOf = (name: string) => {
    const machine = opened.get(name);
    return machine instanceof Failure ? undefined : machine;
  };
  const machines = listed.nodes.flatMap(({ name }) => machineOf(name) ?? []);
  // Agents that were installed over SSH have no pods, but they know the cluster's name.
  const name = machines.find(({ isEnrolled }) => isEnrolled)?.agent.state.register.cluster?.name;
  return {
    cluster: { ...listed.cluster, name: name ?? listed.cluster.name },
    ...(listed.apiServer === undefined ? {} : { apiServer: listed.apiServer }),
    nodes: listed.nodes.map((node) => {
      const ready = machineOf(node.name) !== undefined;
      return opened.has(node.name) ? { ...node, agent: { pod: '', ready, isUnreachable: !ready } } : node;
    }),
    open: async (node) => {
      const machine = opened.get(node.name) ?? notInstalled();
      if (machine instanceof Failure) throw machine;
      return await machine.agent.open();
    },
    sharedSession: (node) => machineOf(node.name)?.agent.shared(),
    toInstall: {
      nodes: listed.nodes.map((node) => node.name).filter((node) => machineOf(node)?.isEnrolled !== true),
      install: () => Promise.reject(notInstalled()),
      hint: () =>
        'Temporary pods only diagnose, and save snapshots off the nodes. For anything else, add --ssh, or first run: kubectl etcd install',
    },
  };
}

/** Keeps only the cause, because the advice of exec failures is about the installed agents' pods. */
function noAgentOn(node: string, thrown: unknown): Failure {
  const details = { reason: 'no-pod', what: 'cannot use a temporary pod', node };
  const { why, what } = asFailure(thrown, details);
  return new Failure({ ...details, why: why ?? what, cause: thrown });
}

function notInstalled(): Failure {
  return new Failure({ reason: 'no-agent', what: 'this needs an installed agent', next: 'kubectl etcd install' });
}
