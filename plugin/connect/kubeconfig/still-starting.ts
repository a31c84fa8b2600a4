/** Tells an API server that has not loaded its RBAC roles yet from a user who lacks a permission. */
import { Failure } from '../../../core/failure.ts';
import type { KubeConfig } from './client-node.ts';
import { ApiStatusError, requestJson } from './request-json.ts';

const answerWithinMs = 4_000;

/**
 * Until it has read the roles from etcd, an API server denies everything to users outside system:masters, and that
 * includes kubeadm's administrator since Kubernetes 1.29. If etcd is down, it never gets any further. Every user may
 * normally read `/readyz`, so a denial there shows this state.
 * @returns undefined if the API server has started, or doesn't say.
 */
export async function stillStartingFailure(config: KubeConfig, signal: AbortSignal): Promise<Failure | undefined> {
  const within = AbortSignal.any([signal, AbortSignal.timeout(answerWithinMs)]);
  const thrown: unknown = await requestJson(config, '/readyz', { signal: within }).catch((error: unknown) => error);
  if (!(thrown instanceof ApiStatusError)) return undefined;
  const { code, body } = thrown;
  // A hardened cluster may close /readyz to anonymous users.
  const isDenied = code === 403 && body.includes('cannot get path') && !body.includes('system:anonymous');
  if (!isDenied && !/^\[-\](?:informer-sync|poststarthook\/rbac)/m.test(body)) return undefined;
  return new Failure({
    reason: 'api-starting',
    what: `API server ${config.getCurrentCluster()?.server ?? ''} is still starting`,
    why: 'it denies requests until it has read the RBAC roles from etcd',
    next: 'try again in a few seconds; if it stays like this, run on a control-plane node:\nsudo /usr/local/bin/kubectl-etcd doctor',
  });
}
