/** Tests whether the agents can reach each other. Fences, schedules and revocations travel that way. */
import { setTimeout as sleep } from 'node:timers/promises';
import { activeNodeRecords } from '../../core/cluster/access/register.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { isUnreachable } from '../../core/api/coordination/agents.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { forwardedTo } from '../../core/api/routes/forwarding.ts';
import { advise, catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import { askAgent } from '../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName, openShortRequestSession } from '../connect/agent/connection.ts';

const timeoutMs = 4_000;
const retryDelayMs = scaledDelayMs(1_000);

/** The agent on `from` can't reach the one on `to`, although both are running. */
export interface BrokenLink {
  readonly from: string;
  readonly to: string;
  /** Where the agent on `to` listens. */
  readonly addresses: readonly string[];
  readonly port: number;
  readonly why: string;
}

/**
 * Has each agent call the others.
 * @param nodes those whose agents have just answered this machine, so that a node that is off raises no alarm.
 */
export async function findBrokenLinks(
  connection: ClusterConnection,
  nodes: readonly string[],
  signal: AbortSignal,
): Promise<BrokenLink[]> {
  if (nodes.length < 2) return [];
  const results = await Promise.all(nodes.map((from) => catchFailure(testLinksFrom(from, nodes, connection, signal))));
  signal.throwIfAborted();
  // If we lose our own connection to an agent, the state of its links is unknown.
  return results.flatMap((links) => (links instanceof Failure ? [] : links));
}

async function testLinksFrom(
  from: string,
  nodes: readonly string[],
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<BrokenLink[]> {
  using session = await openShortRequestSession(connection, getNodeByName(connection, from), signal);
  const request = accessApi.state.request();
  const { register } = await session.ask(request, { timeoutMs, signal });
  const call = (to: string) => catchFailure(session.ask(forwardedTo(to, request), { timeoutMs, signal }));
  const peers = activeNodeRecords(register).filter(({ name }) => name !== from && nodes.includes(name));
  const results = await Promise.all(
    peers.map(async ({ name: to, addresses, port }) => {
      if (!isUnreachable(await call(to))) return [];
      // An agent restarts when its pod first reaches the node. That is no fault of the link.
      const ownCall = askAgent(connection, getNodeByName(connection, to), { ...request, timeoutMs }, signal);
      if ((await catchFailure(ownCall)) instanceof Failure) return [];
      // The other agent may be busy, or may not be listening yet.
      await sleep(retryDelayMs, undefined, { signal });
      const reply = await call(to);
      return isUnreachable(reply) ? [{ from, to, addresses, port, why: reply.why ?? reply.what }] : [];
    }),
  );
  const links = results.flat();
  if (links.length > 0) await session.ask(request, { timeoutMs, signal });
  return links;
}

/** Summarizes the broken links. Undefined if there are none. */
export function describeBrokenLinks(
  links: readonly BrokenLink[],
): { readonly what: string; readonly evidence: string[]; readonly next: Message } | undefined {
  if (links.length === 0) return undefined;
  const listOf = (values: readonly (string | number)[]) => [...new Set(values)].sort().join(', ');
  const linksByTarget = [...Map.groupBy(links, ({ to }) => to)];
  return {
    what: `not every agent can reach ${listOf(links.map(({ to }) => to))}, so fences, schedules and revocations may not arrive there`,
    evidence: linksByTarget.map(
      ([to, targetLinks]) =>
        `from ${listOf(targetLinks.map(({ from }) => from))} to ${to} (${targetLinks[0]?.addresses.join(', ') || 'no known address'}): ${targetLinks[0]?.why}`,
    ),
    next: advise`open TCP port ${listOf(links.map(({ port }) => port))} between the nodes, on the network that etcd uses; if it is open, update the agents and their addresses: $ kubectl etcd install`,
  };
}
