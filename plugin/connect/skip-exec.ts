import * as v from 'valibot';
import type { NetworkAccessFile } from './agent/access-file-format.ts';
import { abortable, dialAddress } from './agent/dial-place.ts';
import { PreopenedAgentConnections } from './agent/first-dials.ts';
import type { ClusterConnection } from './agent/connection.ts';
import type { KubeConfig } from './kubeconfig/client-node.ts';
import { agentNamespace } from './kubeconfig/cluster.ts';
import { requestJson } from './kubeconfig/request-json.ts';

/** How long the agents may take beyond the API server's answer. A firewall may never answer. */
const graceMs = 100;

const review = v.object({ status: v.object({ allowed: v.boolean() }) });

/**
 * Dials the agents and asks for the user's permission, both while the cluster is being discovered.
 * @returns a wrapper for the exec route, which uses the direct connections if the user is allowed to exec.
 */
export function preconnectToAgents(
  config: KubeConfig,
  access: NetworkAccessFile,
  signal: AbortSignal,
): (exec: ClusterConnection['open']) => ClusterConnection['open'] {
  const places = new Map(access.nodes.map((place) => [place.name, place]));
  const dials = new PreopenedAgentConnections([...places.keys()], (name) =>
    dialAddress(places.get(name), access, signal),
  );
  const isLetIn = canExecIntoAgentPods(config, signal).catch(() => false);
  const openDirect = async (name: string, wanted: AbortSignal) => {
    const [mayExec] = await abortable(Promise.all([isLetIn, dials.ready(name)]), AbortSignal.timeout(graceMs));
    return mayExec ? ((await dials.take(name)) ?? (await dialAddress(places.get(name), access, wanted))) : undefined;
  };
  return (exec) => async (node, wanted) =>
    (await openDirect(node.name, wanted).catch(() => undefined)) ?? (await exec(node, wanted));
}

/** Whether the API server would let the user exec into the agents' pods. */
export async function canExecIntoAgentPods(config: KubeConfig, signal: AbortSignal): Promise<boolean> {
  const resourceAttributes = { namespace: agentNamespace, verb: 'create', resource: 'pods', subresource: 'exec' };
  const body = Buffer.from(
    JSON.stringify({
      apiVersion: 'authorization.k8s.io/v1',
      kind: 'SelfSubjectAccessReview',
      spec: { resourceAttributes },
    }),
  );
  const send = { method: 'POST', type: 'application/json', body } as const;
  const answer = await requestJson(config, '/apis/authorization.k8s.io/v1/selfsubjectaccessreviews', { signal, send });
  return v.parse(review, answer).status.allowed;
}
