import { once } from 'node:events';
import type { Writable } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { File, GetFilesOptions, GetFilesResponse } from '@google-cloud/storage';
import * as v from 'valibot';
import { raceAbort } from '../../../base/async/abort.ts';
import { Failure } from '../../../base/errors/failure.ts';
import { tryCreateMd5Hash } from '../md5.ts';
import { noResponseFailure } from '../connection-failure.ts';
import type { BeginUploadOptions, ObjectMetadata, ObjectService, ObjectUpload } from '../objects/object-store.ts';
import { serviceFailure } from '../objects/refusal.ts';
import type { RangeReadResponse, RangeReadRequest } from '../read-with-resume.ts';
import { RetryPolicy } from '../retry-policy.ts';
import type { UploadPart, MultipartResult } from '../send-in-parts.ts';
import { unclassifiedStoreFailure, storeInterruptedFailure } from '../store-failure.ts';
import type { NameRange, StoredFile } from '../store.ts';
import type { GoogleSession } from './google-session.ts';
import { GoogleErrorResponse, GoogleTransport } from './google-transport.ts';

const sizeSchema = v.pipe(v.string(), v.digits(), v.transform(Number));
const timestampSchema = v.pipe(
  v.string(),
  v.transform((timestamp) => new Date(timestamp)),
);
const objectResponseSchema = v.object({
  name: v.string(),
  size: sizeSchema,
  timeCreated: timestampSchema,
  metadata: v.optional(v.record(v.string(), v.string()), {}),
});
const downloadResponseSchema = v.object({ 'content-length': sizeSchema, 'x-goog-generation': v.string() });

const cleanupTimeoutMs = 10_000;

/** The metadata key that holds an object's write id. */
const writeIdMetadataKey = 'kubectl-etcd-write';

/** Objects under a prefix of a bucket. */
export class GoogleObjectService implements ObjectService {
  readonly url: string;
  readonly #session: GoogleSession;
  readonly #retryPolicy = new RetryPolicy();

  constructor(session: GoogleSession) {
    this.#session = session;
    this.url = session.url;
  }

  async *list(signal: AbortSignal, range?: NameRange): AsyncGenerator<StoredFile> {
    const { prefix } = this.#session;
    const bucket = this.#transport(signal).openBucket();
    let query: GetFilesOptions | null = {
      autoPaginate: false,
      delimiter: '/',
      prefix,
      fields: 'items(name,size,timeCreated),nextPageToken',
      ...(range && { startOffset: `${prefix}${range.from}`, endOffset: `${prefix}${range.before}` }),
    };
    while (query !== null) {
      const page: GetFilesResponse = await bucket.getFiles(query);
      for (const { name, size, timeCreated } of v.parse(v.array(objectResponseSchema), page[0])) {
        yield { name: name.slice(prefix.length), sizeBytes: size, modifiedAt: timeCreated };
      }
      // The library's type omits the null that follows the last page.
      query = page[1] as GetFilesOptions | null;
    }
  }

  async inspect(name: string, signal: AbortSignal): Promise<ObjectMetadata | undefined> {
    try {
      const [object] = await this.#file(name, signal).getMetadata();
      const { size, timeCreated, metadata } = v.parse(objectResponseSchema, object);
      return { name, sizeBytes: size, modifiedAt: timeCreated, writeId: metadata[writeIdMetadataKey] };
    } catch (error) {
      if (isObjectMissing(error)) return undefined;
      throw error;
    }
  }

  async get(
    name: string,
    { offset, endBytes, version }: RangeReadRequest,
    signal: AbortSignal,
  ): Promise<RangeReadResponse | 'nothing'> {
    const range = { ...(offset > 0 && { start: offset }), ...(endBytes !== undefined && { end: endBytes - 1 }) };
    try {
      const file = this.#file(name, signal, version);
      // A backup has a checksum of its own, and the library's is computed in slow JavaScript.
      const body = file.createReadStream({ ...range, validation: false, decompress: false });
      // The request starts with the first read. The reader still gets an error that comes before it is ready.
      body.on('error', () => undefined).read(0);
      const [response] = (await once(body, 'response')) as [Response];
      const headers = v.parse(downloadResponseSchema, Object.fromEntries(response.headers));
      return { version: headers['x-goog-generation'], sizeBytes: headers['content-length'], body };
    } catch (error) {
      // 416: the range starts past the end of the file.
      if (this.statusOf(error) === 416) return 'nothing';
      throw error;
    }
  }

  beginUpload(name: string, options: BeginUploadOptions): ObjectUpload {
    return new ResumableUpload({
      ...options,
      url: this.url,
      openFile: (signal) => this.#file(name, signal),
      // The library has no method for this.
      discard: (url) => this.#transport(AbortSignal.timeout(cleanupTimeoutMs)).requestOnce({ method: 'DELETE', url }),
    });
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    try {
      await this.#file(name, signal).delete();
    } catch (error) {
      if (!isObjectMissing(error)) throw error;
    }
  }

  statusOf(error: unknown): number | undefined {
    return error instanceof GoogleErrorResponse ? error.status : undefined;
  }

  explain(action: string, error: unknown): Failure {
    if (error instanceof Failure) return error;
    if (!(error instanceof GoogleErrorResponse)) return noResponseFailure(this.#session, action, error);
    const { status, message } = error;
    return serviceFailure(
      this.#session,
      action,
      { status, code: '', message },
      { requiredPermissions: 'the role Storage Object User on the bucket (roles/storage.objectUser)', cause: error },
    );
  }

  close(): void {
    this.#session.agent.destroy();
  }

  #transport(signal: AbortSignal): GoogleTransport {
    return new GoogleTransport(this.#session, this.#retryPolicy, signal);
  }

  #file(name: string, signal: AbortSignal, generation?: string): File {
    const bucket = this.#transport(signal).openBucket();
    return bucket.file(`${this.#session.prefix}${name}`, generation === undefined ? {} : { generation });
  }
}

/** True if the object is missing, rather than the bucket. */
function isObjectMissing(error: unknown): boolean {
  return error instanceof GoogleErrorResponse && error.status === 404 && !/bucket does not exist/i.test(error.message);
}

/** The most bytes that one request sends, and that a retry repeats. Google requires a multiple of 256 KiB. */
const chunkBytes = 16 * 1024 ** 2;
const uploadResponseSchema = v.object({ size: v.number(), md5Hash: v.optional(v.string()) });

interface UploadOptions extends BeginUploadOptions {
  /** The store's URL, for messages. */
  readonly url: string;
  readonly openFile: (signal: AbortSignal) => File;
  readonly discard: (uploadUrl: string) => Promise<unknown>;
}

/** The object appears with the last chunk. Google discards unfinished uploads after a week. */
class ResumableUpload implements ObjectUpload {
  readonly partBytes = 4 * 1024 ** 2;
  readonly bufferCount = 2;
  readonly #options: UploadOptions;
  readonly #requests = new AbortController();
  readonly #file: File;
  readonly #md5 = tryCreateMd5Hash();
  #upload: { readonly stream: Writable; readonly done: Promise<void> } | undefined;
  /** The upload URL grants write access, so keep it out of errors. */
  #uploadUrl: string | undefined;

  constructor(options: UploadOptions) {
    this.#options = options;
    this.#file = options.openFile(this.#requests.signal);
  }

  async send({ body }: UploadPart, signal: AbortSignal): Promise<void> {
    const { stream, done } = (this.#upload ??= this.#begin({ chunkSize: chunkBytes }));
    this.#md5?.update(body);
    // Copy the part, because its buffer is reused while the library collects a chunk. The library keeps a chunk's last
    // write until the upload ends, so make that write tiny. A failure is reported by `done`.
    stream.write(Buffer.from(body.subarray(0, -1)));
    const lastByte = Buffer.from(body.subarray(-1));
    const written = new Promise<void>((resolve) => stream.write(lastByte, (error) => error ?? resolve()));
    await raceAbort(Promise.race([written, done]), signal);
  }

  async finish({ singlePart, sizeBytes }: MultipartResult): Promise<boolean> {
    const { url, signal } = this.#options;
    if (singlePart?.length) await this.send({ number: 1, body: singlePart, isLast: true }, signal);
    // With a chunk size, the library would send an invalid range for an empty file.
    const { stream, done } = (this.#upload ??= this.#begin({}));
    stream.end();
    await raceAbort(done, signal);
    const { size, md5Hash } = v.parse(uploadResponseSchema, this.#file.metadata);
    if (size !== sizeBytes) {
      throw unclassifiedStoreFailure(url, 'write to', new Error(`${sizeBytes} bytes were sent, and it has ${size}`));
    }
    return md5Hash !== undefined && this.#md5?.digest('base64') === md5Hash;
  }

  async abort(): Promise<void> {
    this.#requests.abort();
    this.#upload?.stream.destroy();
    if (this.#uploadUrl !== undefined) await this.#options.discard(this.#uploadUrl).catch(() => undefined);
  }

  #begin(chunking: { readonly chunkSize?: number }) {
    const { url, replace, writeId } = this.#options;
    const stream = this.#file.createWriteStream({
      ...chunking,
      // The library's checksums are slow, or fail where MD5 is disabled.
      validation: false,
      metadata: { contentType: 'application/octet-stream', metadata: { [writeIdMetadataKey]: writeId } },
      // Make the upload fail if the object exists. Google checks this again when the upload completes.
      preconditionOpts: replace === true ? {} : { ifGenerationMatch: 0 },
    });
    stream.on('uri', (uploadUrl: string) => (this.#uploadUrl = uploadUrl));
    const done = finished(stream).catch((error: unknown) => {
      const isGone = error instanceof GoogleErrorResponse && [404, 410].includes(error.status);
      if (!isGone || this.#uploadUrl === undefined) throw error;
      throw storeInterruptedFailure(url, `writing ${this.#file.name} to`, 'the service ended the upload');
    });
    return { stream, done };
  }
}
