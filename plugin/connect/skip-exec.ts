import * as v from 'valibot';
import { raceAbort } from '../../core/base/async/abort.ts';
import type { NetworkAccessFile } from './agent/access-file-format.ts';
import { dialAddress } from './agent/dial-address.ts';
import { PreopenedAgentConnections } from './agent/preopened-connections.ts';
import type { ClusterConnection } from './agent/connection.ts';
import type { KubeConfig } from './kubeconfig/client-node.ts';
import { agentNamespace } from './kubeconfig/cluster.ts';
import { requestJson } from './kubeconfig/request-json.ts';

/**
 * How much longer to wait for a direct connection once the API server has answered. A port behind a firewall may never
 * answer.
 */
const graceMs = 100;

const accessReviewSchema = v.object({ status: v.object({ allowed: v.boolean() }) });

/**
 * Dials the agents, and asks the API server whether the user may exec into their pods. Both happen while the cluster is
 * being discovered.
 * @returns a wrapper for the exec route, which uses the direct connections if the user is allowed to exec.
 */
export function preconnectToAgents(
  config: KubeConfig,
  access: NetworkAccessFile,
  signal: AbortSignal,
): (exec: ClusterConnection['open']) => ClusterConnection['open'] {
  const agentAddresses = new Map(access.nodes.map((agentAddress) => [agentAddress.name, agentAddress]));
  const preopenedConnections = new PreopenedAgentConnections([...agentAddresses.keys()], (name) =>
    dialAddress(agentAddresses.get(name), access, signal),
  );
  const isAuthorized = canExecIntoAgentPods(config, signal).catch(() => false);
  const openDirect = async (name: string, openSignal: AbortSignal) => {
    const [mayExec] = await raceAbort(
      Promise.all([isAuthorized, preopenedConnections.ready(name)]),
      AbortSignal.timeout(graceMs),
    );
    return mayExec
      ? ((await preopenedConnections.take(name)) ?? (await dialAddress(agentAddresses.get(name), access, openSignal)))
      : undefined;
  };
  return (openExec) => async (node, openSignal) =>
    (await openDirect(node.name, openSignal).catch(() => undefined)) ?? (await openExec(node, openSignal));
}

/** Whether the API server would let the user exec into the agents' pods. */
async function canExecIntoAgentPods(config: KubeConfig, signal: AbortSignal): Promise<boolean> {
  const resourceAttributes = { namespace: agentNamespace, verb: 'create', resource: 'pods', subresource: 'exec' };
  const body = Buffer.from(
    JSON.stringify({
      apiVersion: 'authorization.k8s.io/v1',
      kind: 'SelfSubjectAccessReview',
      spec: { resourceAttributes },
    }),
  );
  const requestBody = { method: 'POST', type: 'application/json', body } as const;
  const reply = await requestJson(config, '/apis/authorization.k8s.io/v1/selfsubjectaccessreviews', {
    signal,
    send: requestBody,
  });
  return v.parse(accessReviewSchema, reply).status.allowed;
}
