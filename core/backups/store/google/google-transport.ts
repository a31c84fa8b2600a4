/** Gives Google's library a store's connection, credentials and retry policy. */
import { Readable } from 'node:stream';
import { Storage, type Bucket } from '@google-cloud/storage';
import { PassThroughClient, type gaxios } from 'google-auth-library';
import * as v from 'valibot';
import { isConnectionError } from '../../../base/errors/system-errors.ts';
import { isServerBusyStatus } from '../objects/refusal.ts';
import type { RetryPolicy } from '../retry-policy.ts';
import type { GoogleSession } from './google-session.ts';

/** An error response from Google. Status 308 means that it has stored only the start of an upload's chunk. */
export class GoogleErrorResponse extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** The library sends every request through its auth client, and has no other way to take an HTTP agent or a signal. */
export class GoogleTransport extends PassThroughClient {
  readonly #session: GoogleSession;
  readonly #retryPolicy: RetryPolicy;
  readonly #signal: AbortSignal;

  constructor(session: GoogleSession, retryPolicy: RetryPolicy, signal: AbortSignal) {
    super();
    this.#session = session;
    this.#retryPolicy = retryPolicy;
    this.#signal = signal;
  }

  /** The store's bucket. Its methods throw {GoogleErrorResponse}, a connection's error, or the signal's reason. */
  openBucket(): Bucket {
    return new Storage({
      apiEndpoint: this.#session.endpoint,
      authClient: this,
      useAuthWithCustomEndpoint: true,
      // Objects need no project or universe, but the library would look for them, for example by running gcloud.
      projectId: 'unused',
      universeDomain: 'googleapis.com',
      // The library counts retries and time for a whole upload, so a long one would give up at a short outage.
      retryOptions: { autoRetry: false, retryableErrorFn: () => false },
    }).bucket(this.#session.bucket);
  }

  /** A retry sends an upload's whole chunk again. Google ignores the bytes that it already has. */
  override async request<Data>(options: gaxios.GaxiosOptions): gaxios.GaxiosPromise<Data> {
    const chunk = options.body instanceof Readable ? await options.body.toArray() : undefined;
    const send = () => this.requestOnce<Data>({ ...options, ...(chunk && { body: Readable.from(chunk) }) });
    const response = await this.#retryPolicy.run(send, isTransient, this.#signal);
    // The library keeps every response until the upload ends, and a response refers to its request. Without this, the
    // whole backup would pile up in memory.
    chunk?.splice(0);
    return response;
  }

  async requestOnce<Data>(options: gaxios.GaxiosOptions): gaxios.GaxiosPromise<Data> {
    const { endpoint, agent, authorization } = this.#session;
    const headers = new Headers(options.headers);
    headers.set('authorization', await authorization());
    // The library would prefer STORAGE_EMULATOR_HOST to the store's endpoint.
    const { pathname, search } = new URL(options.url ?? '');
    const url = `${endpoint}${pathname}${search}`;
    const validateStatus = (status: number) => status < 300 || status === 308;
    const response = await super
      .request<Data>({ ...options, url, headers, agent, validateStatus, redirect: 'manual', signal: this.#signal })
      .catch((error: unknown) => Promise.reject(toSafeError(error)));
    const lastByteOf = (range: string | null) => /-(\d+)/.exec(range ?? '')?.[1];
    if (
      response.status === 308 &&
      lastByteOf(response.headers.get('range')) !== lastByteOf(headers.get('content-range'))
    ) {
      throw new GoogleErrorResponse(308, 'it stored only a part of the data');
    }
    return response;
  }
}

function isTransient(error: unknown): boolean {
  if (error instanceof GoogleErrorResponse) return error.status === 308 || isServerBusyStatus(error.status);
  return isConnectionError(error);
}

const requestErrorSchema = v.object({
  message: v.string(),
  code: v.optional(v.unknown()),
  status: v.optional(v.number()),
});

/** The library's errors contain the request, and an upload's URL grants write access. So keep only their words. */
function toSafeError(error: unknown): Error {
  const { message, code, status } = v.parse(requestErrorSchema, error);
  if (status !== undefined) return new GoogleErrorResponse(status, message.slice(0, 1000));
  return Object.assign(new Error(message.replace(/^.*https?:\/\/\S+(?: failed, reason)?: /, '')), { code });
}
