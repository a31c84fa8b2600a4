import type { IncomingMessage } from 'node:http';
import type { Asked } from './google-session.ts';

/** In an object's metadata. */
export const writeIdName = 'kubectl-etcd-write';

/** An error response from Google. */
export class Refused extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Sends requests to the JSON API of one bucket. */
export interface GoogleApi {
  readonly url: string;
  readonly bucketPath: string;
  /** Retries while Google is unavailable. @throws {Refused} for every status from 400 on. */
  readonly ask: (asked: Asked, signal: AbortSignal) => Promise<IncomingMessage>;
  readonly askOnce: (asked: Asked, signal: AbortSignal) => Promise<IncomingMessage>;
  readonly persistently: <Result>(request: () => Promise<Result>, signal: AbortSignal) => Promise<Result>;
}
