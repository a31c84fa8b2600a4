/** Checks whether ETCDCTL_ENDPOINTS names the cluster that we have reached through its agents. */
import { lookup } from 'node:dns/promises';
import { networkInterfaces } from 'node:os';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { fetchAgentReports, fetchMembers } from '../cluster/ask-agent.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { openFirstRespondingSession } from '../connect/agent/first-answer.ts';
import type { CommandContext } from '../connect/context.ts';
import { connectToEndpoints } from '../connect/endpoints/connect-endpoints.ts';
import { endpointSettingsOf } from '../connect/endpoints/settings.ts';

/** Where a member takes requests. */
export interface MemberAddress {
  readonly hosts: readonly string[];
  /** Undefined if the node's agent doesn't answer. */
  readonly port: string | undefined;
}

/**
 * Compares addresses first, which works while etcd is down. Only then asks the endpoints, which may be a load balancer
 * or a tunnel.
 * @returns undefined if no agent knows of an etcd to compare with.
 */
export async function isNamedByVariable(
  connection: ClusterConnection,
  context: CommandContext,
): Promise<boolean | undefined> {
  const { signal } = context;
  // Leave out a user without a password, or we would have to ask for one.
  const { ETCDCTL_USER: user = '', ETCDCTL_PASSWORD: password } = context.environment;
  const environment = { ...context.environment, ...(password || user.includes(':') ? {} : { ETCDCTL_USER: '' }) };
  const { urls } = endpointSettingsOf({}, { ETCDCTL_ENDPOINTS: context.environment['ETCDCTL_ENDPOINTS'] });
  const agentNodes = connection.nodes.filter(({ agent }) => agent !== undefined);
  const reports = await fetchAgentReports(connection, agentNodes, signal);
  const addresses = connection.nodes.flatMap(({ name, addresses: nodeAddresses }): MemberAddress[] => {
    const [report, hosts] = [reports.get(name), [name, ...nodeAddresses]];
    if (report === undefined || report instanceof Failure || report.etcd === undefined) {
      return [{ hosts, port: undefined }];
    }
    return [report.etcd.clientUrl, ...report.etcd.advertisedClientUrls].flatMap((url) => {
      const { hostname = '', port } = URL.parse(url) ?? {};
      // The agent's loopback address is ours only if this machine is the node, which the node's addresses show.
      return { hosts: isLoopback(hostname) && nodeAddresses.length > 0 ? hosts : [...hosts, hostname], port };
    });
  });
  if (await areMemberUrls(urls, addresses)) return true;
  const [own, named] = await Promise.all([
    catchFailure(openFirstRespondingSession(connection, signal, fetchMembers)),
    catchFailure(connectToEndpoints({ isStandIn: true }, { ...context, environment })),
  ]);
  if (!(own instanceof Failure)) own.session[Symbol.dispose]();
  signal.throwIfAborted();
  if (own instanceof Failure) return addresses.some(({ port }) => port !== undefined) ? false : undefined;
  if (!(named instanceof Failure)) return named.etcdClusterId === own.answer.etcdClusterId;
  // The members of an external etcd may have no agents.
  const listedUrls = own.answer.members.flatMap(({ clientUrls }) => clientUrls.flatMap((url) => URL.parse(url) ?? []));
  return await areMemberUrls(urls, [
    ...addresses,
    ...listedUrls.map(({ hostname, port }) => ({ hosts: [hostname], port })),
  ]);
}

/** Whether every URL leads to a member. A node whose port is unknown is taken to use the same one as the others. */
export async function areMemberUrls(urls: readonly string[], members: readonly MemberAddress[]): Promise<boolean> {
  const knownPorts = members.flatMap(({ port }) => port ?? []);
  const usualPorts = knownPorts.length > 0 ? knownPorts : ['2379'];
  const matches = urls.map(async (url) => {
    const { hostname, port } = new URL(url);
    const aliases = await aliasesOf(withoutBrackets(hostname));
    return members.some(
      (member) =>
        (member.port === undefined ? usualPorts.includes(port) : member.port === port) &&
        member.hosts.some((host) => aliases.includes(withoutBrackets(host))),
    );
  });
  return (await Promise.all(matches)).every(Boolean);
}

/** The host's name and addresses. 127.0.0.1 stands for all addresses of this machine. */
async function aliasesOf(host: string): Promise<string[]> {
  const addresses = (await lookup(host, { all: true }).catch(() => [])).map(({ address }) => address);
  const isThisMachine = addresses.some((address) => address === '127.0.0.1' || address === '::1');
  const interfaces = isThisMachine ? Object.values(networkInterfaces()).flatMap((entries) => entries ?? []) : [];
  return [host, ...addresses, ...interfaces.map(({ address }) => address)];
}

function isLoopback(hostname: string): boolean {
  return ['127.0.0.1', '[::1]', 'localhost'].includes(hostname);
}

function withoutBrackets(host: string): string {
  return host.replace(/^\[|\]$/g, '');
}
