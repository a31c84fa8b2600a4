import { Failure } from '../../core/failure.ts';
import type { KubeConfig } from './kubeconfig/client-node.ts';
import { ApiRefusal, requestJson } from './kubeconfig/request-json.ts';

/** The API server's own check of etcd waits 2 s for it. */
const answerWithinMs = 4_000;

/** Whether the API server itself reports that it cannot reach etcd: in `livez`, as OpenShift's leave etcd out of `readyz`. False if it does not answer. */
export async function isEtcdFailing(config: KubeConfig, signal: AbortSignal): Promise<boolean> {
  const within = AbortSignal.any([signal, AbortSignal.timeout(answerWithinMs)]);
  return await requestJson(config, '/livez', { signal: within }).then(
    () => false,
    (thrown: unknown) => thrown instanceof ApiRefusal && /^\[-\]etcd\b/m.test(thrown.body),
  );
}

/**
 * The words in which an API server passes on that etcd did not answer it (etcd api/v3rpc/rpctypes/error.go), or, from Kubernetes 1.31 on with code 429, that it has not
 * read etcd since it started (ResilientWatchCacheInitialization).
 */
export function isEtcdsError(message: string): boolean {
  return /etcdserver: (?:request timed out|no leader|leader changed)|storage is \(re\)initializing/.test(message);
}

export function etcdDoesNotAnswer(server: string, why: string): Failure {
  return new Failure({
    reason: 'etcd-behind-api-silent',
    what: `API server ${server} answers, but its etcd does not`,
    why,
    next:
      'on each control-plane node, as root: crictl ps -a --name etcd; crictl logs ID shows why etcd is not running; ' +
      'the API server works again once more than half of the members do',
  });
}
