import { clientTlsContext } from '../../core/base/network/tls-context.ts';
import { Agent } from 'node:https';
import { advise, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { requestText } from '../../core/base/network/http.ts';
import { tryParseJson } from '../../core/base/protocol/decode.ts';
import { getStringAtPath } from '../../core/data/kubernetes/fields.ts';
import type { ApiServerEndpoint } from '../../core/cluster/operation/plan.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import type { HostNode } from '../host/fs/root.ts';
import { adminKeyPairs, type ClientKeyPair } from './admin-key-pairs.ts';

const readyTimeoutMs = 180_000;
const requestTimeoutMs = 5_000;
const pollIntervalMs = 150;
const maxRefusalMs = 10_000;

interface WaitContext extends HostNode {
  readonly progress: (text: string) => void;
  readonly signal: AbortSignal;
}

export interface ApiResponse {
  readonly status: number;
  readonly body: string;
}

const usualStartMs = 45_000;

/** Waits until the API server of this node is ready. @throws {Failure} `api-server-not-ready`, with its failed checks. */
export async function waitForApiServerReady(
  endpoint: ApiServerEndpoint,
  { root, node, progress, signal }: WaitContext,
): Promise<void> {
  progress('waiting for the API server');
  const startMs = performance.now();
  let refusedSinceMs: number | undefined;
  await pollUntil({ timeoutMs: readyTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    const response = await checkReadiness(endpoint, { root, signal }).catch((error: unknown) => ({
      status: 0,
      body: messageOf(error),
    }));
    if (response.status === 200) return undefined;
    // An API server that keeps rejecting our credentials counts as up, but only after a while: it also rejects everyone
    // during startup.
    refusedSinceMs = [401, 403].includes(response.status) ? (refusedSinceMs ?? performance.now()) : undefined;
    if (refusedSinceMs !== undefined && performance.now() - refusedSinceMs > maxRefusalMs) return undefined;
    if (hasTimedOut()) {
      throw new Failure({
        reason: 'api-server-not-ready',
        what: `the API server is not ready after ${readyTimeoutMs / 1000} s`,
        node,
        why: extractFailedHealthChecks(response.body),
        next: advise`on the node: $ crictl ps -a --name kube-apiserver; read the newest container's log: $ crictl logs ID; then resume the operation`,
      });
    }
    // Every API server fails its checks and refuses requests while it starts.
    if (performance.now() - startMs > usualStartMs) {
      progress(`waiting for the API server: ${extractFailedHealthChecks(response.body)}`);
    }
    return keepPolling;
  });
}

/**
 * Checks `/readyz`, then `/livez`, because OpenShift and its derivatives omit etcd from `/readyz`. Returns the first
 * response that isn't 200.
 */
export async function checkReadiness(
  endpoint: ApiServerEndpoint,
  context: Pick<WaitContext, 'root' | 'signal'>,
): Promise<ApiResponse> {
  const readiness = await sendApiServerRequest(endpoint, { path: '/readyz' }, context);
  return readiness.status === 200 ? await sendApiServerRequest(endpoint, { path: '/livez' }, context) : readiness;
}

export interface ApiRequest {
  readonly path: string;
  readonly method?: string;
  readonly json?: unknown;
  /** The content type of `json`; set it for a patch. */
  readonly contentType?: string;
  readonly accept?: string;
  /**
   * Set if the request stores nothing, so it is safe to retry if a reused connection closes. True by default for GET.
   */
  readonly isRead?: boolean;
  readonly timeoutMs?: number;
}

/**
 * Sends one request to the API server of this node, as an administrator if possible. Does not check the server's
 * certificate: the certificate may not cover this address, and the request contains no secret.
 */
export async function sendApiServerRequest(
  endpoint: ApiServerEndpoint,
  request: ApiRequest,
  { root, signal }: Pick<WaitContext, 'root' | 'signal'>,
): Promise<ApiResponse> {
  let response: ApiResponse | undefined;
  for await (const keyPair of adminKeyPairs(endpoint, root)) {
    response = await sendWithKeyPair(keyPair, endpoint.url, request, signal);
    // Try the next pair if this one is expired, from another CA or not authorized.
    if (response.status !== 401 && response.status !== 403) break;
  }
  return response ?? (await sendWithKeyPair(undefined, endpoint.url, request, signal));
}

/**
 * Each TLS context gets its own HTTPS agent. A shared agent would reuse a connection for requests with different
 * credentials.
 */
const httpsAgents = new WeakMap<object, Agent>();

/**
 * Returns the HTTPS agent for a TLS context. It keeps idle connections open for a second. Reusing them is safe, because
 * the API server checks our certificate on every request.
 */
function httpsAgentFor(tlsContext: object): Agent {
  const agent = httpsAgents.get(tlsContext) ?? new Agent({ keepAlive: true, timeout: 1_000, maxCachedSessions: 0 });
  httpsAgents.set(tlsContext, agent);
  return agent;
}

async function sendWithKeyPair(
  keyPair: ClientKeyPair | undefined,
  url: string,
  {
    path,
    method = 'GET',
    json,
    contentType = 'application/json',
    accept,
    isRead = method === 'GET',
    timeoutMs = requestTimeoutMs,
  }: ApiRequest,
  signal: AbortSignal,
): Promise<ApiResponse> {
  const headers = {
    ...(json !== undefined && { 'content-type': contentType }),
    ...(accept !== undefined && { accept }),
  };
  const body = json === undefined ? undefined : JSON.stringify(json);
  const secureContext = clientTlsContext({ ...keyPair });
  const agent = isRead && url.startsWith('https:') && httpsAgentFor(secureContext);
  const connectionOptions = {
    agent,
    retriesStaleConnection: isRead,
    timeout: timeoutMs,
    rejectUnauthorized: false,
    secureContext,
  };
  const { status, text } = await requestText(new URL(path, url), {
    ...connectionOptions,
    method,
    headers,
    body,
    signal,
  });
  return { status, body: text };
}

/** Extracts the failed checks from a response, such as `[-]etcd failed: reason withheld`, or a refusal's message. */
export function extractFailedHealthChecks(body: string): string {
  const failedChecks = body.split('\n').filter((line) => line.startsWith('[-]'));
  const message = getStringAtPath(tryParseJson(body), 'message') ?? body.trim();
  return (failedChecks.length > 0 ? failedChecks.join(', ') : message).slice(0, 200);
}
