import { clientTlsContext } from '../../core/tls-context.ts';
import { Agent } from 'node:https';
import { advise, Failure, messageOf } from '../../core/failure.ts';
import { requestText } from '../../core/http.ts';
import type { ApiServerEndpoint } from '../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../core/poll.ts';
import type { HostNode } from '../host/fs/root.ts';
import { adminKeyPairs, type ClientKeyPair } from './administrators.ts';

const readyWithinMs = 180_000;
const answerWithinMs = 5_000;
const pollEveryMs = 150;
const refusedForMs = 10_000;

interface Waiting extends HostNode {
  readonly progress: (text: string) => void;
  readonly signal: AbortSignal;
}

export interface ApiResponse {
  readonly status: number;
  readonly body: string;
}

/** Waits until the API server of this node is ready. @throws {Failure} `api-server-not-ready`, with its failed checks. */
export async function waitForApiServerReady(
  place: ApiServerEndpoint,
  { root, node, progress, signal }: Waiting,
): Promise<void> {
  progress('waiting for the API server');
  let refusedSinceMs: number | undefined;
  await pollUntil({ timeoutMs: readyWithinMs, intervalMs: pollEveryMs, signal }, async (hasTimedOut) => {
    const answer = await checkReadiness(place, { root, signal }).catch((thrown: unknown) => ({
      status: 0,
      body: messageOf(thrown),
    }));
    if (answer.status === 200) return undefined;
    // An API server that keeps rejecting our credentials counts as up, but only after a while: it also rejects everyone
    // during startup.
    refusedSinceMs = [401, 403].includes(answer.status) ? (refusedSinceMs ?? performance.now()) : undefined;
    if (refusedSinceMs !== undefined && performance.now() - refusedSinceMs > refusedForMs) return undefined;
    if (hasTimedOut())
      throw new Failure({
        reason: 'api-server-not-ready',
        what: `the API server is not ready after ${readyWithinMs / 1000} s`,
        node,
        why: extractFailedHealthChecks(answer.body),
        next: advise`on the node: $ crictl ps -a --name kube-apiserver; read the newest container's log: $ crictl logs ID; then resume the operation`,
      });
    return keepPolling;
  });
}

/**
 * Checks `/readyz`, then `/livez`, because OpenShift and its derivatives omit etcd from `/readyz`. Returns the first
 * response that isn't 200.
 */
export async function checkReadiness(
  place: ApiServerEndpoint,
  context: Pick<Waiting, 'root' | 'signal'>,
): Promise<ApiResponse> {
  const ready = await sendApiServerRequest(place, { path: '/readyz' }, context);
  return ready.status === 200 ? await sendApiServerRequest(place, { path: '/livez' }, context) : ready;
}

export interface Asked {
  readonly path: string;
  readonly method?: string;
  readonly json?: unknown;
  /** The content type of `json`; set it for a patch. */
  readonly contentType?: string;
  readonly accept?: string;
  /** Set if the request stores nothing, so it may use a kept connection that is about to close. The default for GET. */
  readonly isRead?: boolean;
  readonly withinMs?: number;
}

/**
 * Sends one request to the API server of this node, as an administrator if possible. Does not check the server's
 * certificate: the certificate may not cover this address, and the request contains no secret.
 */
export async function sendApiServerRequest(
  place: ApiServerEndpoint,
  asked: Asked,
  { root, signal }: Pick<Waiting, 'root' | 'signal'>,
): Promise<ApiResponse> {
  let answer: ApiResponse | undefined;
  for await (const pair of adminKeyPairs(place, root)) {
    answer = await askAs(pair, place.url, asked, signal);
    // Try the next pair if this one is expired, from another CA or not authorized.
    if (answer.status !== 401 && answer.status !== 403) break;
  }
  return answer ?? (await askAs(undefined, place.url, asked, signal));
}

/** One for each login, because an agent doesn't tell its connections apart by their TLS contexts. */
const agents = new WeakMap<object, Agent>();

/** Keeps connections for a second. The API server checks our certificate again for every request. */
function agentFor(login: object): Agent {
  const agent = agents.get(login) ?? new Agent({ keepAlive: true, timeout: 1_000, maxCachedSessions: 0 });
  agents.set(login, agent);
  return agent;
}

async function askAs(
  pair: ClientKeyPair | undefined,
  url: string,
  {
    path,
    method = 'GET',
    json,
    contentType = 'application/json',
    accept,
    isRead = method === 'GET',
    withinMs = answerWithinMs,
  }: Asked,
  signal: AbortSignal,
): Promise<ApiResponse> {
  const headers = {
    ...(json !== undefined && { 'content-type': contentType }),
    ...(accept !== undefined && { accept }),
  };
  const body = json === undefined ? undefined : JSON.stringify(json);
  const secureContext = clientTlsContext({ ...pair });
  const agent = isRead && url.startsWith('https:') && agentFor(secureContext);
  const connection = {
    agent,
    retriesStaleConnection: isRead,
    timeout: withinMs,
    rejectUnauthorized: false,
    secureContext,
  };
  const { status, text } = await requestText(new URL(path, url), { ...connection, method, headers, body, signal });
  return { status, body: text };
}

/** Extracts the failed checks from a response, such as `[-]etcd failed: reason withheld`. */
export function extractFailedHealthChecks(body: string): string {
  const failed = body.split('\n').filter((line) => line.startsWith('[-]'));
  return (failed.length > 0 ? failed.join(', ') : body.trim()).slice(0, 200);
}
