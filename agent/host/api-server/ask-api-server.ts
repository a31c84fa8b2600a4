import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, messageOf } from '../../../core/failure.ts';
import { requestText } from '../../../core/http.ts';
import type { ApiServerPlace } from '../../../core/operation/places.ts';
import type { HostNode } from '../fs/root.ts';
import { administratorPairs, type ClientPair } from './administrators.ts';

const readyWithinMs = 180_000;
const answerWithinMs = 5_000;
const lookEveryMs = 150;
const refusedForMs = 10_000;

interface Waiting extends HostNode {
  readonly progress: (text: string) => void;
  readonly signal: AbortSignal;
}

export interface ApiAnswer {
  readonly status: number;
  readonly body: string;
}

/** Waits until the API server of this node is ready. @throws {Failure} `api-server-not-ready`, with its failed checks. */
export async function waitUntilReady(place: ApiServerPlace, { root, node, progress, signal }: Waiting): Promise<void> {
  const endMs = performance.now() + readyWithinMs;
  progress('waiting for the API server');
  let refusedSinceMs: number | undefined;
  for (;;) {
    const answer = await askIfReady(place, { root, signal }).catch((thrown: unknown) => ({
      status: 0,
      body: messageOf(thrown),
    }));
    if (answer.status === 200) return;
    // One that lets nobody in whom it does not know is up; but while it starts it does not know anybody yet.
    refusedSinceMs = [401, 403].includes(answer.status) ? (refusedSinceMs ?? performance.now()) : undefined;
    if (refusedSinceMs !== undefined && performance.now() - refusedSinceMs > refusedForMs) return;
    if (performance.now() > endMs)
      throw new Failure({
        reason: 'api-server-not-ready',
        what: `the API server is not ready after ${readyWithinMs / 1000} s`,
        node,
        why: failedChecks(answer.body),
        next: 'on the node: crictl ps -a --name kube-apiserver, and crictl logs of the newest; then resume',
      });
    await sleep(lookEveryMs, undefined, { signal });
  }
}

/** `/livez` too: the API servers of OpenShift and of what is built from it leave etcd out of `/readyz`. The first answer that is not 200 counts. */
export async function askIfReady(place: ApiServerPlace, context: Pick<Waiting, 'root' | 'signal'>): Promise<ApiAnswer> {
  const ready = await askApiServer(place, { path: '/readyz' }, context);
  return ready.status === 200 ? await askApiServer(place, { path: '/livez' }, context) : ready;
}

interface Asked {
  readonly path: string;
  readonly method?: string;
  readonly json?: unknown;
  /** Of `json`, where it is no whole object. */
  readonly contentType?: string;
}

/**
 * Sends one request to the API server of this node, as an administrator if possible. Does not check the server's certificate: it may not name this
 * address, and receives no secret.
 */
export async function askApiServer(
  place: ApiServerPlace,
  asked: Asked,
  { root, signal }: Pick<Waiting, 'root' | 'signal'>,
): Promise<ApiAnswer> {
  const [first, ...others] = await administratorPairs(place, root);
  let answer = await askAs(first, place.url, asked, signal);
  for (const pair of others) {
    // Expired, of another authority, or without the right to do this.
    if (answer.status !== 401 && answer.status !== 403) break;
    answer = await askAs(pair, place.url, asked, signal);
  }
  return answer;
}

async function askAs(
  pair: ClientPair | undefined,
  url: string,
  { path, method = 'GET', json, contentType = 'application/json' }: Asked,
  signal: AbortSignal,
): Promise<ApiAnswer> {
  const headers = json === undefined ? {} : { 'content-type': contentType };
  const body = json === undefined ? undefined : JSON.stringify(json);
  const connection = { agent: false, timeout: answerWithinMs, rejectUnauthorized: false, ...pair };
  const { status, text } = await requestText(new URL(path, url), { ...connection, method, headers, body, signal });
  return { status, body: text };
}

/** Of what an API server says when it is not ready: `[-]etcd failed: reason withheld`. */
export function failedChecks(body: string): string {
  const failed = body.split('\n').filter((line) => line.startsWith('[-]'));
  return (failed.length > 0 ? failed.join(', ') : body.trim()).slice(0, 200);
}
