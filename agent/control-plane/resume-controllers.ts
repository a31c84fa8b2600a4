/**
 * Brings the controller-manager and the scheduler back after their API server was away. They exit when they can't renew
 * their leases, and the kubelet then waits up to five minutes before it starts them again.
 */
import { Failure } from '../../core/base/errors/failure.ts';
import { hasLostApiServer, type Leader, leaderRoles } from '../../core/base/protocol/kubernetes-health.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { createKubernetesClient } from '../api-server/kubernetes-client.ts';
import { startsWithoutBackOff } from '../runtime/back-off.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findLeaders } from './kubernetes-health.ts';
import { type ControlPlaneContext, observeComponents, probeLocalApiServer } from './observe.ts';

/**
 * Ends the back-off of the controllers that have exited for lack of an API server. Stops nothing, and leaves alone a
 * controller that has any other error, or that an operation or a fence keeps stopped.
 * @returns the controllers' leases. Empty unless this node has controllers and a ready API server.
 */
export async function resumeControllers(host: ControlPlaneContext, signal: AbortSignal): Promise<Leader[]> {
  const { root, node } = host;
  const controllers = await observeComponents(host, leaderRoles);
  const server = controllers.length === 0 ? undefined : await findApiServer(await readManifests(root), host);
  if (server === undefined || (await probeLocalApiServer(host))?.state !== 'ready') return [];
  const pods = controllers.filter(hasLostApiServer).flatMap(({ runsAs }) => (runsAs.by === 'static-pod' ? runsAs : []));
  await Promise.all(pods.map((pod) => startsWithoutBackOff(pod, { root, signal })));
  const createFailure = (what: string) => new Failure({ reason: 'api-server-not-ready', what, node });
  return await findLeaders(createKubernetesClient(server.endpoint, { root, signal }, createFailure), controllers, root);
}
