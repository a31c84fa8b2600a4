import type { TLSSocket } from 'node:tls';
import { dialAgent, type DialCredentials } from '../../../core/access/dial.ts';
import type { NodeAddresses } from '../../../core/cluster-view/node-of-member.ts';
import { advise, Failure } from '../../../core/failure.ts';
import type { ClusterNodeInfo } from './connection.ts';

/** Agents answer in milliseconds, so a short timeout stops a dead node from delaying the others. */
const openWithinMs = 2_500;

/** Where the agent of a node listens. */
export interface AgentAddress extends NodeAddresses {
  readonly port: number;
}

export function clusterNodeFromAddress({ name, addresses }: AgentAddress): ClusterNodeInfo {
  return { name, addresses, agent: { pod: '', ready: true } };
}

/** @throws {Failure} `agent-unreachable` within 2.5 s; anything that dialAgent throws. */
export async function dialAddress(
  place: AgentAddress | undefined,
  credentials: DialCredentials,
  signal: AbortSignal,
): Promise<TLSSocket> {
  const { name: node = '', addresses = [], port = 0 } = place ?? {};
  const timeout = AbortSignal.timeout(openWithinMs);
  try {
    return await dialAgent({ node, addresses, port }, credentials, AbortSignal.any([signal, timeout]));
  } catch (thrown) {
    if (!timeout.aborted || signal.aborted) throw thrown;
    const where = addresses.map((address) => (address.includes(':') ? `[${address}]` : address)).join(', ');
    throw new Failure({
      reason: 'agent-unreachable',
      what: 'the agent does not answer',
      node,
      why: `no answer from ${where} port ${port} within ${openWithinMs / 1000} s`,
      next: advise`check that the node is up, its agent is running, and no firewall blocks the port; see which nodes answer: $ kubectl etcd status`,
      cause: thrown,
    });
  }
}

/** Stops waiting when `signal` aborts. The underlying work is not canceled. */
export function abortable<Value>(waited: Promise<Value>, signal: AbortSignal): Promise<Value> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason instanceof Error ? signal.reason : new Error('aborted'));
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort, { once: true });
    void waited.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}
