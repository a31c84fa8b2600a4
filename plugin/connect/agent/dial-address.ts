import type { TLSSocket } from 'node:tls';
import { dialAgent, type DialCredentials } from '../../../core/cluster/access/dial.ts';
import type { NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import type { ClusterNodeInfo } from './connection.ts';

/** Agents answer in milliseconds, so a short timeout stops a dead node from delaying the others. */
const openTimeoutMs = 2_500;

/** Where the agent of a node listens. */
export interface AgentAddress extends NodeAddresses {
  readonly port: number;
}

export function clusterNodeFromAddress({ name, addresses }: AgentAddress): ClusterNodeInfo {
  return { name, addresses, agent: { pod: '', ready: true } };
}

/** @throws {Failure} `agent-unreachable` within 2.5 s; anything that dialAgent throws. */
export async function dialAddress(
  agentAddress: AgentAddress | undefined,
  credentials: DialCredentials,
  signal: AbortSignal,
): Promise<TLSSocket> {
  const { name: node = '', addresses = [], port = 0 } = agentAddress ?? {};
  using deadline = new Deadline(openTimeoutMs, signal);
  try {
    return await dialAgent({ node, addresses, port }, credentials, deadline.signal);
  } catch (error) {
    if (!deadline.hasPassed) throw error;
    const addressList = addresses.map((address) => (address.includes(':') ? `[${address}]` : address)).join(', ');
    throw new Failure({
      reason: 'agent-unreachable',
      what: 'the agent does not answer',
      node,
      why: `no answer from ${addressList} port ${port} within ${openTimeoutMs / 1000} s`,
      next: advise`check that the node is up, its agent is running, and no firewall blocks the port; see which nodes answer: $ kubectl etcd status`,
      cause: error,
    });
  }
}
