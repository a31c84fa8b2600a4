import * as v from 'valibot';
/**
 * The access requests. All are served on the node's socket, and some, as noted, also on the agent's port. On the port,
 * the certificate identifies the caller: another agent, or a user with an access file.
 */
export const accessApiPaths = {
  /** GET, also on the port: the agent's state and its register. */
  state: '/v1/access',
  /** GET and PUT, socket only: the CA with its key, and the initial register. */
  authority: '/v1/access/authority',
  /**
   * PUT, also on the port but only for agents: merges the given register into this agent's register and returns the
   * result.
   */
  register: '/v1/access/register',
  /** POST, also on the port: issues a certificate for a public key. */
  certificates: '/v1/access/certificates',
  /** POST, socket only: issues root on the node a certificate for a single command. */
  pass: '/v1/access/pass',
  /** POST, also on the port: adds the new addresses of nodes to the register. */
  moved: '/v1/access/moved',
  /** POST, also on the port: revokes certificates. */
  revocations: '/v1/access/revocations',
} as const;

/** Followed by a node's name and a request path. The agent forwards the request to that node's agent. */
export const nodeForwardingPathPrefix = '/v1/nodes/';
/** Followed by the path of a GET that returns JSON. The agent queries all agents and lists those that don't respond. */
export const allNodesPathPrefix = '/v1/all/';

/** The path that makes any agent forward `target` to the agent of `node`. */
export function forwardedPath(node: string, target: string): string {
  return `${nodeForwardingPathPrefix}${encodeURIComponent(node)}${target}`;
}

// Where a firewall separates the agents, the plugin carries their connections to each other. It sees only TLS between
// the two agents. Only administrators may relay.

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
