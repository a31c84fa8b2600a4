/** Connects read-only commands to a cluster whose API server works, but that has no agents. */
import { advise, Failure, catchFailure, asFailure } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { fetchMembers, queryNodeAgent } from '../../cluster/ask-agent.ts';
import { isMemberListConclusive, localMemberOfAgent } from '../../cluster/inspect-cluster.ts';
import { getNodeByName, type ClusterConnection, type ConnectionBy } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { readApiServerView } from '../../connect/kubeconfig/api-server-view.ts';
import { KubernetesClusterClient, type NodePlatform } from '../../connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../connect/kubeconfig/connection.ts';
import { askLine } from '../../report/ask.ts';
import type { Machine } from '../machines/machine.ts';
import { MachineConnections } from '../machines/machines.ts';
import { podNamespace } from './pod-objects.ts';
import { keepPodRunning, TemporaryPods } from './temporary-pods.ts';

/** `none` only reads what the API server shows. */
export type PodUse = WantedNodes | 'none';

interface Parts {
  readonly wanted: PodUse;
  readonly flags: ConnectionFlags & { readonly temporaryPods?: boolean };
  readonly context: CommandContext;
}

/** `doctor` and `status --watch` connect many times, but must ask and start pods only once. */
const outcomes = new WeakMap<object, Promise<ClusterConnection | Failure | undefined>>();

/** Uses temporary pods if the user and the cluster allow them. Otherwise returns `listed` with the API server's view. */
export async function connectBeforeInstall(
  listed: ConnectionBy<'api-server'>,
  parts: Parts,
): Promise<ClusterConnection> {
  const { wanted, flags, context } = parts;
  if (typeof wanted === 'object') getNodeByName(listed, wanted.node);
  const api = new KubernetesClusterClient(loadKubeConfig(flags, context), context.signal);
  const connect = async () =>
    wanted !== 'none' && (flags.temporaryPods ?? (await askForPods(listed, wanted, context)))
      ? await catchFailure(connectThroughPods(listed, { wanted, api, context }))
      : undefined;
  const program = context.held ?? context;
  if (!outcomes.has(program)) outcomes.set(program, connect());
  const outcome = await outcomes.get(program);
  context.signal.throwIfAborted();
  if (outcome !== undefined && !(outcome instanceof Failure)) return outcome;
  const view = await readApiServerView(api, context.signal);
  return { ...listed, apiServerView: { ...view, whyNoPods: outcome?.why ?? outcome?.what ?? null } };
}

async function askForPods(listed: ClusterConnection, wanted: WantedNodes, context: CommandContext): Promise<boolean> {
  const names = typeof wanted === 'object' ? [wanted.node] : listed.nodes.map(({ name }) => name);
  const question = [
    `No agent is installed in ${listed.cluster.name}. This command can use temporary pods instead.`,
    `They run in ${podNamespace} with root access to their node, and are deleted when it ends.`,
    `Start a pod on ${wanted === 'any' ? 'one control-plane node, or on all if its member is unhealthy' : names.join(', ')}? [y/N] `,
  ];
  return /^y(es)?$/i.test((await askLine(question.join('\n'), context)) ?? '');
}

/** Where a command needs agents: on all nodes, on any node with a healthy member, or on the one that the user named. */
type WantedNodes = 'all' | 'any' | { readonly node: string };

interface PodOptions {
  readonly wanted: WantedNodes;
  readonly api: KubernetesClusterClient;
  readonly context: CommandContext;
}

/**
 * Reaches the nodes that the API server lists through temporary pods, which last until the program ends.
 * @throws {Failure} if no pod gets an agent.
 */
async function connectThroughPods(listed: ClusterConnection, parts: PodOptions): Promise<ClusterConnection> {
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
  return localMemberOfAgent(reply)?.status?.readMs !== undefined;
}

function connectionTo(
  listed: ClusterConnection,
  opened: ReadonlyMap<string, Machine | Failure>,
): ConnectionBy<'temporary-pods'> {
  const machineOf = (name: string) => {
    const machine = opened.get(name);
    return machine instanceof Failure ? undefined : machine;
  };
  const machines = listed.nodes.flatMap(({ name }) => machineOf(name) ?? []);
  // Agents that were installed over SSH have no pods, but they know the cluster's name.
  const name = machines.find(({ isEnrolled }) => isEnrolled)?.agent.state.register.cluster?.name;
  return {
    route: 'temporary-pods',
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
  const details = { reason: 'no-pod', what: 'cannot use a temporary pod', node } as const;
  const { why, what } = asFailure(thrown, details);
  return new Failure({ ...details, why: why ?? what, cause: thrown });
}

function notInstalled(): Failure {
  return new Failure({
    reason: 'no-agent',
    what: 'this needs an installed agent',
    next: advise`$ kubectl etcd install`,
  });
}
