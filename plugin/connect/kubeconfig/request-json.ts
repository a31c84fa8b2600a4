import type { OutgoingHttpHeaders } from 'node:http';
import type { RequestOptions } from 'node:https';
import { text } from 'node:stream/consumers';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { sendRequest } from '../../../core/base/network/http.ts';
import { ApiStatusError } from '../../../core/data/kubernetes/api-status.ts';
import { parseLosslessJson } from '../../../core/data/kubernetes/exact-json.ts';
import type { KubeConfig } from './client-node.ts';

/** Requests normally take milliseconds. If etcd is down, the API server itself gives up after 7 s. */
export const requestTimeoutMs = 10_000;

export interface ApiRequestBody {
  readonly method: 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  readonly type?: string;
  readonly body?: Buffer;
}

/**
 * Sends one request to the API server with the kubeconfig's credentials. client-node's generated API isn't used because
 * it drops fields it doesn't know.
 * @returns the parsed JSON response.
 * @throws {ApiStatusError}
 */
export async function requestJson(
  config: KubeConfig,
  path: string,
  { signal, send: requestBody }: { readonly signal: AbortSignal; readonly send?: ApiRequestBody | undefined },
): Promise<unknown> {
  const server = config.getCurrentCluster()?.server ?? '';
  const options: RequestOptions & { keepAlive: true } = { keepAlive: true };
  await config.applyToHTTPSOptions(options);
  options.method = requestBody?.method ?? 'GET';
  using deadline = new Deadline(requestTimeoutMs, signal);
  options.signal = deadline.signal;
  options.headers = {
    ...(options.headers as OutgoingHttpHeaders | undefined),
    ...(requestBody?.body === undefined
      ? {}
      : { 'content-type': requestBody.type, 'content-length': requestBody.body.length }),
    accept: 'application/json',
  };
  // Retrying on a stale connection is safe even for writes. Each of our writes sets fields to given values, or creates
  // or deletes an object by name, so none can take effect twice.
  const response = await sendRequest(`${server.replace(/\/$/, '')}${path}`, {
    ...options,
    body: requestBody?.body,
    retriesStaleConnection: true,
  });
  const body = await text(response);
  const { statusCode = 0 } = response;
  if (statusCode < 200 || statusCode > 299) throw new ApiStatusError(statusCode, body);
  return parseLosslessJson(body);
}
