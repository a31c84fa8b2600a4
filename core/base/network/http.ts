/** The HTTP/1 client for every service that has no SDK. Agents use HTTP/2 instead: see the plugin's agent session. */
import { request as requestPlain, type IncomingHttpHeaders, type IncomingMessage } from 'node:http';
import { request as requestTls, type RequestOptions } from 'node:https';

export interface HttpRequest extends RequestOptions {
  readonly body?: Buffer | string | undefined;
  /**
   * Sends the request again if a kept-alive connection turns out to be closed, as after a restart of the server. Only for
   * requests that are idempotent, or whose repetition the server refuses with HTTP 409.
   */
  readonly retriesStaleConnection?: boolean;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

export class ResponseTooLargeError extends Error {}

/**
 * The default size limit for a response. The largest responses that we expect are etcd's metrics, at 100 to 300 KiB.
 */
const defaultLimitBytes = 4 * 1024 * 1024;

/**
 * Sends a request and resolves when the headers have arrived, whatever the status. The caller must read or destroy the
 * response. `timeout` is how many milliseconds the connection may stay idle.
 * @throws the connection's error, or the signal's.
 */
export async function sendRequest(url: URL | string, httpRequest: HttpRequest): Promise<IncomingMessage> {
  const { body, retriesStaleConnection = false, ...options } = httpRequest;
  const target = new URL(url);
  const send = target.protocol === 'https:' ? requestTls : requestPlain;
  return await new Promise((resolve, reject) => {
    const request = send(target, options, resolve);
    const { timeout } = options;
    if (timeout !== undefined) {
      request.on('timeout', () => request.destroy(new Error(`no answer within ${timeout / 1000} s`)));
    }
    let mayRetry = retriesStaleConnection;
    request.once('response', () => (mayRetry = false));
    request.on('error', (error: NodeJS.ErrnoException) => {
      if (mayRetry && request.reusedSocket && ['ECONNRESET', 'EPIPE'].includes(error.code ?? '')) {
        resolve(retryRequest(url, httpRequest, error));
      } else reject(error);
      mayRetry = false;
    });
    request.end(body);
  });
}

/**
 * Resends a request that failed on a stale connection. This can't loop forever, because each failure discards one of
 * the kept-alive connections.
 */
async function retryRequest(url: URL | string, request: HttpRequest, firstError: Error): Promise<IncomingMessage> {
  const response = await sendRequest(url, request);
  if (response.statusCode !== 409) return response;
  // Throw the original error. The 409 conflict may have been caused by our own first attempt, so the outcome is
  // unknown.
  response.destroy();
  throw firstError;
}

/**
 * Sends a request and reads the whole response.
 * @throws any error from `sendRequest`; {ResponseTooLargeError} if the response exceeds `limitBytes`.
 */
export async function requestText(
  url: URL | string,
  { limitBytes = defaultLimitBytes, ...request }: HttpRequest & { readonly limitBytes?: number },
): Promise<HttpResponse> {
  const response = await sendRequest(url, request);
  const chunks: Buffer[] = [];
  let lengthBytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    lengthBytes += chunk.length;
    if (lengthBytes > limitBytes) throw new ResponseTooLargeError(`the answer is larger than ${limitBytes} bytes`);
    chunks.push(chunk);
  }
  return { status: response.statusCode ?? 0, headers: response.headers, text: Buffer.concat(chunks).toString() };
}
