import { Failure, catchFailure, refusalFailure } from '../../core/failure.ts';
import { nodeDetailsPath, nodeDetails } from '../../core/protocol/inspection.ts';
import { agentReport, membersReply } from '../../core/protocol/messages.ts';
import { membersFromAnyEndpointPath, agentApiPath } from '../../core/protocol/paths.ts';
import { quotedCommand } from '../../core/shell.ts';
import { hostAndPort, isLoopback } from '../../core/url.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, ClusterAccessFlags } from '../connect/context.ts';
import { connectToCluster } from '../connect/connect.ts';
import { guessSshDestination, guessSshDestinations } from '../connect/ssh/guess-destinations.ts';

/**
 * Finds the installation that these etcd machines must join. That is the installation in the kubeconfig's cluster, but
 * only if that cluster's API servers use the etcd on these machines, since the kubeconfig could point anywhere.
 * @param machines the new agents, which are not enrolled yet.
 * @throws {Failure} `other-agents` if that cluster's agents don't answer, or if its API server is down: the agents' CA
 * can be fetched only through the API server or SSH.
 */
export async function findInstallationToJoin(
  machines: ClusterConnection,
  {
    destinations,
    flags,
  }: { readonly destinations: readonly string[]; readonly flags: ClusterAccessFlags & { readonly name?: string } },
  context: CommandContext,
): Promise<ClusterConnection | undefined> {
  const { signal } = context;
  const reports = await askEachAgent(machines, { target: agentApiPath.agent, schema: agentReport }, signal);
  const served = answers(reports)
    .flatMap(({ etcd }) => etcd?.advertisedClientUrls ?? [])
    .filter((url) => !isLoopback(url));
  // Every agent must answer, or we might start a second installation in one cluster.
  const silent = [...reports.values()].find((report) => report instanceof Failure);
  if (served.length === 0 && silent !== undefined) throw silent;
  if (served.length === 0) return undefined;
  const connection = await catchFailure(connectToCluster(flags, context));
  if (connection instanceof Failure) return undefined;
  const isNew = ({ name }: { readonly name: string }) => machines.nodes.some((node) => node.name === name);
  // On an etcd machine, we may have reached the agent that we just started. It has no installation to join.
  if (connection.cluster.uid === undefined && connection.nodes.every(isNew)) return undefined;
  const [details, lists] = await Promise.all([
    askEachAgent(connection, { target: nodeDetailsPath, schema: nodeDetails }, signal).then(answers),
    askEachAgent(connection, { target: membersFromAnyEndpointPath, schema: membersReply }, signal).then(answers),
  ]);
  const used = [
    ...details.flatMap(({ apiServer }) => apiServer?.etcdServers ?? []),
    // Behind a load balancer, only the member list has the real addresses.
    ...lists.flatMap(({ members }) => members.flatMap(({ clientUrls }) => clientUrls)),
  ].flatMap((url) => (isLoopback(url) ? [] : [hostAndPort(url)]));
  const [unheard] = nodesWithAgent(connection).filter((node) => !isNew(node));
  const isAnother = flags.name !== undefined && flags.name !== connection.cluster.name;
  if (details.length === 0 && used.length === 0 && unheard !== undefined && !isAnother)
    throw refusalFailure({
      reason: 'other-agents',
      what: `cannot tell whether this etcd belongs to ${connection.cluster.name}`,
      why: "none of that cluster's agents answers",
      next: `if this etcd belongs to ${connection.cluster.name}, add a control-plane node to --ssh: ${quotedCommand`kubectl etcd install --ssh ${[guessSshDestinations([unheard]), ...destinations].join()}`}; if it belongs to another cluster, name that cluster with --name NAME`,
    });
  if (!served.some((each) => used.includes(hostAndPort(each)))) return undefined;
  if (connection.access === undefined) return connection;
  const other = connection.nodes.find(({ name }) => name === details[0]?.node);
  const all = [guessSshDestination(other?.addresses[0] ?? 'NODE'), ...destinations].join();
  throw refusalFailure({
    reason: 'other-agents',
    what: `this etcd belongs to ${connection.cluster.name}, and its machines must be enrolled with that cluster's agents`,
    why: `the agents' CA has to be fetched through the API server, ${connection.hasNoPods === true ? 'but the agents have no pods' : 'which does not answer'}`,
    next: `to fetch the CA over SSH instead, add a control-plane node to --ssh: ${quotedCommand`kubectl etcd install --ssh ${all}`}`,
  });
}

function answers<Answer>(all: ReadonlyMap<string, Answer | Failure>): Answer[] {
  return [...all.values()].filter((each): each is Answer => !(each instanceof Failure));
}
