import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { Failure } from '../../failure.ts';
import { isConnectionError } from '../../system-errors.ts';
import { noResponseFailure } from '../not-answered.ts';
import type { BeginUploadOptions, ObjectMetadata, ObjectService, ObjectUpload } from '../objects/object-store.ts';
import { isServerBusyStatus, serviceFailure } from '../objects/refusal.ts';
import type { RangeReadResponse, RangeReadRequest } from '../read-with-resume.ts';
import { RetryPolicy } from '../retry-policy.ts';
import type { NameRange, StoredFile } from '../store.ts';
import { GoogleErrorResponse, writeIdMetadataKey, type GoogleApi } from './google-api.ts';
import { sendGoogleRequest, type GoogleRequest, type GoogleSession } from './google-session.ts';
import { ResumableUpload } from './resumable-upload.ts';

const size = v.pipe(v.string(), v.digits(), v.transform(Number));
const time = v.pipe(
  v.string(),
  v.transform((given) => new Date(given)),
);
const objectReply = v.object({
  name: v.string(),
  size,
  timeCreated: time,
  metadata: v.optional(v.record(v.string(), v.string()), {}),
});
const listReply = v.object({ items: v.optional(v.array(objectReply), []), nextPageToken: v.optional(v.string()) });
const errorReply = v.object({ error: v.object({ message: v.string() }) });

/** Objects under a prefix of a bucket, through the JSON API: https://cloud.google.com/storage/docs/json_api/v1. */
export class GoogleObjectService implements ObjectService, GoogleApi {
  readonly url: string;
  readonly #session: GoogleSession;
  readonly #patience = new RetryPolicy();

  constructor(session: GoogleSession) {
    this.#session = session;
    this.url = session.url;
  }

  async *list(signal: AbortSignal, range?: NameRange): AsyncGenerator<StoredFile> {
    const { prefix } = this.#session;
    const fields = 'items(name,size,timeCreated),nextPageToken';
    for (let pageToken: string | undefined = ''; pageToken !== undefined;) {
      const query: URLSearchParams = new URLSearchParams({
        delimiter: '/',
        prefix,
        fields,
        ...(range && { startOffset: `${prefix}${range.from}`, endOffset: `${prefix}${range.before}` }),
        ...(pageToken === '' ? {} : { pageToken }),
      });
      const asked = { method: 'GET', url: `${this.bucketPath}/o?${query.toString()}` };
      const page: v.InferOutput<typeof listReply> = v.parse(
        listReply,
        JSON.parse(await text(await this.ask(asked, signal))),
      );
      for (const { name, size: sizeBytes, timeCreated: modifiedAt } of page.items)
        yield { name: name.slice(prefix.length), sizeBytes, modifiedAt };
      pageToken = page.nextPageToken;
    }
  }

  async inspect(name: string, signal: AbortSignal): Promise<ObjectMetadata | undefined> {
    try {
      const found = await this.ask({ method: 'GET', url: this.#path(name) }, signal);
      const {
        size: sizeBytes,
        timeCreated: modifiedAt,
        metadata,
      } = v.parse(objectReply, JSON.parse(await text(found)));
      return { name, sizeBytes, modifiedAt, writeId: metadata[writeIdMetadataKey] };
    } catch (thrown) {
      if (isMissing(thrown)) return undefined;
      throw thrown;
    }
  }

  async get(
    name: string,
    { at, endBytes, version }: RangeReadRequest,
    signal: AbortSignal,
  ): Promise<RangeReadResponse | 'nothing'> {
    const range =
      at > 0 || endBytes !== undefined ? { range: `bytes=${at}-${endBytes === undefined ? '' : endBytes - 1}` } : {};
    const generation = version === undefined ? '' : `&generation=${version}`;
    const url = `/download${this.#path(name)}?alt=media${generation}`;
    try {
      const body = await this.ask({ method: 'GET', url, headers: range }, signal);
      const { 'content-length': length, 'x-goog-generation': found } = body.headers;
      if (length === undefined) throw new Error('the answer has no length');
      return { version: String(found), sizeBytes: Number(length), body };
    } catch (thrown) {
      // 416: the range starts past the end of the file.
      if (this.statusOf(thrown) === 416) return 'nothing';
      throw thrown;
    }
  }

  begin(name: string, options: BeginUploadOptions): ObjectUpload {
    return new ResumableUpload(this, `${this.#session.prefix}${name}`, options);
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    try {
      (await this.ask({ method: 'DELETE', url: this.#path(name) }, signal)).resume();
    } catch (thrown) {
      if (!isMissing(thrown)) throw thrown;
    }
  }

  statusOf(thrown: unknown): number | undefined {
    return thrown instanceof GoogleErrorResponse ? thrown.status : undefined;
  }

  explain(doing: string, thrown: unknown): Failure {
    if (thrown instanceof Failure) return thrown;
    if (!(thrown instanceof GoogleErrorResponse)) return noResponseFailure(this.#session, doing, thrown);
    const { status, message } = thrown;
    return serviceFailure(
      this.#session,
      doing,
      { status, code: '', message },
      { needs: 'the role Storage Object User on the bucket (roles/storage.objectUser)', cause: thrown },
    );
  }

  close(): void {
    this.#session.agent.destroy();
  }

  get bucketPath(): string {
    return `/storage/v1/b/${encodeURIComponent(this.#session.bucket)}`;
  }

  /** Sends a request, retrying transient failures. @throws {Refused} for status 400 and above. */
  async ask(asked: GoogleRequest, signal: AbortSignal): Promise<IncomingMessage> {
    return await this.persistently(() => this.askOnce(asked, signal), signal);
  }

  async persistently<Result>(request: () => Promise<Result>, signal: AbortSignal): Promise<Result> {
    const isPassing = (thrown: unknown) => isConnectionError(thrown) || isServerBusyStatus(this.statusOf(thrown));
    return await this.#patience.ask(request, isPassing, signal);
  }

  async askOnce(asked: GoogleRequest, signal: AbortSignal): Promise<IncomingMessage> {
    const reply = await sendGoogleRequest(this.#session, asked, signal);
    const { statusCode = 0 } = reply;
    if (statusCode < 400) return reply;
    throw new GoogleErrorResponse(statusCode, messageIn(await text(reply)));
  }

  #path(name: string): string {
    return `${this.bucketPath}/o/${encodeURIComponent(`${this.#session.prefix}${name}`)}`;
  }
}

function messageIn(body: string): string {
  try {
    return v.parse(errorReply, JSON.parse(body)).error.message;
  } catch {
    return body.slice(0, 200);
  }
}

/** True if the object is missing, rather than the bucket. */
function isMissing(thrown: unknown): boolean {
  return (
    thrown instanceof GoogleErrorResponse && thrown.status === 404 && !/bucket does not exist/i.test(thrown.message)
  );
}
