/** The second round of `doctor`: everything that depends on which nodes answer, asked side by side. */
import type { Failure } from '../../../core/failure.ts';
import { fetchNodeData } from '../../cluster/ask-data.ts';
import { addControlPlaneReports } from '../../cluster/control-plane.ts';
import { reachableNodes } from '../../cluster/facts.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { inspectWorkers } from '../../cluster/inspect-workers.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { inspectUntilDataReadable } from '../../cluster/survivors/unread.ts';
import { isForbidden } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { shareConnections } from '../../connect/agent/share-connections.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { completedReaddressPlans } from '../../repairs/readdress/earlier-moves.ts';
import { mapOldAddressesToNew } from '../../repairs/readdress/worker-moves.ts';
import type { Progress } from '../../report/progress.ts';
import { fetchKubernetesHealth } from './kubernetes-health.ts';
import { findKubeconfigProblem } from './own-kubeconfig.ts';
import { withoutFormerNodes, withPublication } from './publication.ts';
import { fetchUnreadableObjects } from './unreadable-objects.ts';

interface Options {
  readonly flags: ConnectionFlags;
  readonly context: CommandContext;
  readonly progress: Progress;
}

/** If etcd has just started, its files are read only once they have been idle for three seconds. */
const readWithinMs = 5_000;

export async function inspectInDepth(
  first: Inspection,
  unshared: ClusterConnection,
  options: Options,
): Promise<Inspection> {
  const { signal } = options.context;
  using connection = shareConnections(unshared, signal);
  const [inspection, kubernetes, unreadable, onDisks, workers] = await Promise.all([
    withControlPlane(first, connection, options),
    fetchKubernetesHealth(first, connection, signal),
    fetchUnreadableObjects(first, connection, signal),
    readStatesAndData(first, connection, options),
    inspectSshWorkers(connection, signal),
  ]);
  const nodes = inspection.nodes.map((node) => ({ ...node, ...onDisks.get(node.name) }));
  return withoutFormerNodes({ ...inspection, ...workers, nodes, kubernetes, unreadable });
}

/** Adds the components' reports, and the checks that need an API server that they show to work. */
async function withControlPlane(
  first: Inspection,
  connection: ClusterConnection,
  { flags, context }: Options,
): Promise<Inspection> {
  const inspection = await addControlPlaneReports(first, connection, context.signal);
  const [published, ownKubeconfig] = await Promise.all([
    withPublication(inspection, connection, context.signal),
    findKubeconfigProblem(inspection, { flags, context, isOnNode: connection.fromNode !== undefined }),
  ]);
  return { ...published, ownKubeconfig };
}

/** What the planners see, by node. This includes the files of members that are down. */
async function readStatesAndData(
  first: Inspection,
  connection: ClusterConnection,
  { context: { signal }, progress }: Options,
) {
  const names = connection.etcd === undefined ? reachableNodes(first).map(({ name }) => name) : [];
  const asked = { ...connection, nodes: connection.nodes.filter(({ name }) => names.includes(name)) };
  const waiting = (nodes: readonly string[]) => progress.wait(`reading the data on ${nodes.join(', ')}`);
  const retries = { withinMs: readWithinMs, signal, waiting };
  const unread = new Map<string, Failure>();
  const [{ nodeStates }, onDisks] = await Promise.all([
    inspectUntilDataReadable(() => inspectForOperation(asked, signal), retries).catch((thrown: unknown) => {
      // Only administrators may ask for this, but doctor works with every role.
      if (isForbidden(thrown)) return { nodeStates: [] };
      throw thrown;
    }),
    fetchNodeData(asked, signal, { tryWrite: true, onUnread: (node, failure) => unread.set(node, failure) }),
  ]);
  return new Map(
    names.map((name) => {
      const [state, data] = [nodeStates.find(({ node }) => node === name), onDisks.get(name)];
      return [name, { data, noData: unread.get(name), state: state && { ...state, data } }];
    }),
  );
}

async function inspectSshWorkers(connection: ClusterConnection, signal: AbortSignal): Promise<Pick<Inspection, 'ssh'>> {
  if (connection.ssh === undefined || connection.ssh.workers.length === 0) return {};
  const [workers, plans] = await Promise.all([inspectWorkers(connection), completedReaddressPlans(connection, signal)]);
  return { ssh: { nodes: connection.ssh.nodes, workers, abandonedAddresses: mapOldAddressesToNew(plans) } };
}
