/**
 * The agent's port, on all of its node's addresses. Next to etcd's 2379 and 2380, and unassigned in the registries that
 * we know.
 */
export const defaultAgentPort = 2378;

/**
 * The server name in an agent's certificate. It is based on the node's name, not its address: if an address moves to
 * another node, the handshake must fail. The name is never looked up in DNS.
 */
export function agentServerName(node: string): string {
  return `${node}.agents.kubectl-etcd`;
}

/** `true` in the DaemonSet and the agents' environment turns on automatic enrollment. */
export const autoEnrollVariable = 'KUBECTL_ETCD_AUTO_ENROLL';

/** The annotation of the agents' pods that holds the name chosen at install. */
export const clusterNameAnnotation = 'kubectl-etcd.io/cluster-name';
