/** The cluster's name as its agents know it. A restore replaces the name in Kubernetes, but not the name on the nodes. */
import { readAuthorityOrigin } from '../../core/cluster/access/read-certificate.ts';
import { emptyRegistry, mergeRegistries, defaultClusterName } from '../../core/cluster/access/register.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { askEachAgent } from './agent/ask-agents.ts';
import type { ClusterConnection } from './agent/connection.ts';

/**
 * Returns the cluster name under which the agents are enrolled. Undefined if no agent answers, or if another name takes
 * precedence.
 * @param daemonSetName the cluster name on the agents' DaemonSet or pods, which may have come from another cluster's
 * snapshot.
 * @param defaultSince the DaemonSet's creation time. Pass it only if `daemonSetName` is just the default name that
 * `install` picked.
 */
export async function fetchEnrolledName(
  connection: ClusterConnection,
  daemonSetName: string | undefined,
  signal: AbortSignal,
  defaultSince?: string,
): Promise<string | undefined> {
  const agentConnection = { ...connection, nodes: connection.nodes.filter(({ agent }) => agent !== undefined) };
  const states = await askEachAgent(agentConnection, accessApi.state.request(), signal);
  const { cluster } = [...states.values()].reduce(
    (registry, state) => (state instanceof Failure ? registry : mergeRegistries(registry, state.register)),
    emptyRegistry,
  );
  // A DaemonSet that is newer than the agents' CA comes from an interrupted `install`, not from a restore, so its
  // default cluster name is only a guess.
  const isDaemonSetNameGuessed =
    defaultSince !== undefined &&
    [...states.values()].some(
      (state) =>
        !(state instanceof Failure) &&
        state.authority !== undefined &&
        readAuthorityOrigin(state.authority.certificate).createdMs < Date.parse(defaultSince),
    );
  // If the agents have only the default name, as after an installation during an outage, the name on the restored
  // DaemonSet takes precedence.
  if (daemonSetName !== undefined) {
    return !isDaemonSetNameGuessed && cluster?.name === defaultClusterName ? undefined : cluster?.name;
  }
  // There is no DaemonSet. If the agents have a different cluster UID, they are left over from an earlier cluster on
  // these machines, so ignore their name.
  return cluster?.uid === undefined || cluster.uid === connection.cluster.uid ? cluster?.name : undefined;
}

/**
 * Gives a connection through the API server the agents' name for the cluster. Asks them only if in doubt.
 * @param names.ofPods the name on the agents' pods. Plain manifests have none, and a restore may bring back an old one.
 * @param names.known the name in this machine's access file, or that of the agent on this node.
 */
export async function withEnrolledName<Connection extends ClusterConnection>(
  connection: Connection,
  names: { readonly ofPods: string | undefined; readonly known?: Partial<ClusterConnection['cluster']> | undefined },
  signal: AbortSignal,
): Promise<Connection> {
  const { cluster, nodes } = connection;
  const { ofPods, known } = names;
  if (nodes.every(({ agent }) => agent === undefined)) return connection;
  if (ofPods !== undefined && ofPods === (known?.name ?? ofPods)) return connection;
  const name =
    ofPods === undefined && known !== undefined && known.uid === cluster.uid
      ? known.name
      : await fetchEnrolledName(connection, cluster.name, signal);
  return { ...connection, cluster: { ...cluster, name: name ?? cluster.name } };
}
