/**
 * Where a firewall separates the agents, the plugin carries their connections to each other. It sees only TLS between
 * the two agents. Only administrators may relay.
 */
import * as v from 'valibot';

export const relayPath = {
  /** POST: offers to relay for as long as the response lasts, which streams a relayConnectRequest for each new connection. */
  offer: '/v1/relay',
  /** POST with `?call=ID`: the calling end of a connection. The two bodies carry its bytes. */
  caller: '/v1/relay/caller',
  /** POST: the other end, which leads to this agent's own port and nowhere else. */
  callee: '/v1/relay/callee',
} as const;

export const relayConnectRequest = v.object({ id: v.string(), node: v.string() });
export type RelayConnectRequest = v.InferOutput<typeof relayConnectRequest>;
