import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { Failure } from '../../failure.ts';
import { isConnectionError } from '../../system-errors.ts';
import { tryCreateMd5Hash } from '../md5.ts';
import { noResponseFailure } from '../not-answered.ts';
import type { BeginUploadOptions, ObjectMetadata, ObjectService, ObjectUpload } from '../objects/object-store.ts';
import { isServerBusyStatus, serviceFailure } from '../objects/refusal.ts';
import type { RangeReadResponse, RangeReadRequest } from '../read-with-resume.ts';
import { RetryPolicy } from '../retry-policy.ts';
import type { UploadPart, MultipartResult } from '../send-in-parts.ts';
import { unclassifiedStoreFailure, storeInterruptedFailure } from '../store-failure.ts';
import type { NameRange, StoredFile } from '../store.ts';
import { sendGoogleRequest, type GoogleRequest, type GoogleSession } from './google-session.ts';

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

const tidyMs = 10_000;
const madeReply = v.object({ size: v.string(), md5Hash: v.optional(v.string()) });

/**
 * Sends parts sequentially, as Google requires, while the next is being filled:
 * https://cloud.google.com/storage/docs/performing-resumable-uploads. The object appears with the last part. Google
 * discards unfinished uploads after a week.
 */
class ResumableUpload implements ObjectUpload {
  /** A multiple of 256 KiB. */
  readonly partBytes = 16 * 1024 ** 2;
  readonly buffers = 2;
  readonly #objects: GoogleApi;
  readonly #key: string;
  readonly #options: BeginUploadOptions;
  readonly #md5 = tryCreateMd5Hash();
  #before: Promise<void> = Promise.resolve();
  /** The upload URL grants write access, so keep it out of errors. */
  #address: string | undefined;
  #isChecked = false;

  constructor(objects: GoogleApi, key: string, options: BeginUploadOptions) {
    this.#objects = objects;
    this.#key = key;
    this.#options = options;
  }

  send(part: UploadPart, signal: AbortSignal): Promise<void> {
    // Unlike in a SerialQueue, a failed part must fail all later ones: they would leave a gap in the object.
    this.#before = this.#before.then(() => this.#sendNow(part, signal));
    return this.#before;
  }

  async finish({ only }: MultipartResult): Promise<boolean> {
    if (only !== undefined) await this.#sendNow({ number: 1, body: only, isLast: true }, this.#options.signal);
    return this.#isChecked;
  }

  async giveUp(): Promise<void> {
    if (this.#address === undefined) return;
    const signal = AbortSignal.timeout(tidyMs);
    await this.#objects.askOnce({ method: 'DELETE', url: this.#address }, signal).catch(() => undefined);
  }

  async #sendNow({ number, body, isLast }: UploadPart, signal: AbortSignal): Promise<void> {
    this.#address ??= await this.#begin(signal);
    this.#md5?.update(body);
    const beginBytes = (number - 1) * this.partBytes;
    const endBytes = beginBytes + body.length;
    const total = isLast ? String(endBytes) : '*';
    let at = beginBytes;
    /** False after a lost response: we must then ask Google how much it received. */
    let isKnown = true;
    while (at < endBytes || isLast) {
      const reply = await this.#objects.persistently(async () => {
        const rest = isKnown ? body.subarray(at - beginBytes) : undefined;
        isKnown = false;
        const answer = await this.#put(rest, rest?.length ? `${at}-${endBytes - 1}/${total}` : `*/${total}`, signal);
        isKnown = true;
        return answer;
      }, signal);
      if (reply.statusCode !== 308) {
        await this.#requireWhole(reply, endBytes);
        return;
      }
      reply.resume();
      at = Number(/-(\d+)$/.exec(reply.headers.range ?? '')?.[1] ?? -1) + 1;
      if (at < beginBytes) throw this.#lost('the service lost what it had acknowledged');
    }
  }

  async #begin(signal: AbortSignal): Promise<string> {
    const { replace, writeId } = this.#options;
    const query = new URLSearchParams({
      uploadType: 'resumable',
      name: this.#key,
      // Fail if the object exists, checked again when the upload completes.
      ...(replace === true ? {} : { ifGenerationMatch: '0' }),
    });
    const about = { contentType: 'application/octet-stream', metadata: { [writeIdMetadataKey]: writeId } };
    const url = `/upload${this.#objects.bucketPath}/o?${query.toString()}`;
    const headers = { 'content-type': 'application/json' };
    const begun = await this.#objects.ask(
      { method: 'POST', url, headers, body: Buffer.from(JSON.stringify(about)) },
      signal,
    );
    begun.resume();
    if (begun.headers.location === undefined)
      throw new Error('the service started an upload but returned no upload URL');
    return begun.headers.location;
  }

  async #put(body: Buffer | undefined, range: string, signal: AbortSignal): Promise<IncomingMessage> {
    const asked = { method: 'PUT', url: this.#address ?? '', headers: { 'content-range': `bytes ${range}` }, body };
    try {
      return await this.#objects.askOnce(asked, signal);
    } catch (thrown) {
      if (thrown instanceof GoogleErrorResponse && [404, 410].includes(thrown.status))
        throw this.#lost('the service ended the upload');
      throw thrown;
    }
  }

  async #requireWhole(reply: IncomingMessage, sentBytes: number): Promise<void> {
    const { size, md5Hash } = v.parse(madeReply, JSON.parse(await text(reply)));
    if (Number(size) !== sentBytes)
      throw unclassifiedStoreFailure(
        this.#objects.url,
        'write to',
        new Error(`${sentBytes} bytes were sent, and it has ${size}`),
      );
    this.#isChecked = md5Hash !== undefined && this.#md5?.digest('base64') === md5Hash;
  }

  #lost(why: string): Error {
    return storeInterruptedFailure(this.#objects.url, `writing ${this.#key} to`, why);
  }
}

/** The metadata key that holds an object's write id. */
const writeIdMetadataKey = 'kubectl-etcd-write';

/** An error response from Google. */
class GoogleErrorResponse extends Error {
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** Sends requests to the JSON API of one bucket. */
interface GoogleApi {
  readonly url: string;
  readonly bucketPath: string;
  /** Retries while Google is unavailable. @throws {Refused} for status 400 and above. */
  readonly ask: (asked: GoogleRequest, signal: AbortSignal) => Promise<IncomingMessage>;
  readonly askOnce: (asked: GoogleRequest, signal: AbortSignal) => Promise<IncomingMessage>;
  readonly persistently: <Result>(request: () => Promise<Result>, signal: AbortSignal) => Promise<Result>;
}
