import { randomUUID } from 'node:crypto';
import type { Failure } from '../../failure.ts';
import { isValidStoredFileName, assertValidStoredFileName } from '../names.ts';
import { readWithResume, type RangeReadResponse, type RangeReadRequest } from '../read-with-resume.ts';
import { uploadInParts, type UploadPart, type MultipartResult } from '../send-in-parts.ts';
import type { NameRange, ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { fileExistsRefusal, fileMissingFailure } from '../store-failure.ts';
import { ErrorTrackingSource } from '../watched-source.ts';

/**
 * The operations of an object storage service. Objects are addressed by their file name in the store. `statusOf` and
 * `explain` interpret the service's errors.
 */
export interface ObjectService {
  readonly url: string;
  /** Everything directly below the prefix. With a range, may skip the objects outside it. */
  list(signal: AbortSignal, range?: NameRange): AsyncIterable<StoredFile>;
  /** @returns undefined if the bucket exists but the object doesn't. */
  inspect(name: string, signal: AbortSignal): Promise<ObjectMetadata | undefined>;
  get(name: string, from: RangeReadRequest, signal: AbortSignal): Promise<RangeReadResponse | 'nothing'>;
  /** Nothing is sent before the first part. */
  begin(name: string, options: BeginUploadOptions): ObjectUpload;
  /** Succeeds if the object is missing. */
  delete(name: string, signal: AbortSignal): Promise<void>;
  /** The HTTP status of an error; undefined if there was no response. */
  statusOf(thrown: unknown): number | undefined;
  explain(doing: string, thrown: unknown): Failure;
  close(): void;
}

export interface ObjectMetadata extends StoredFile {
  readonly writeId: string | undefined;
}

export interface BeginUploadOptions extends WriteOptions {
  /** A unique id for this write, saved in the object's metadata. */
  readonly writeId: string;
  readonly signal: AbortSignal;
}

/** An upload in progress. The object is invisible until `finish`. */
export interface ObjectUpload {
  readonly partBytes: number;
  readonly buffers: number;
  send(part: UploadPart, signal: AbortSignal): Promise<unknown>;
  /**
   * Commits the parts, or uploads `only` if the data fits in one part. Fails with 409 or 412 if the name is taken.
   * @returns whether the service confirmed the data by checksum.
   */
  finish(all: MultipartResult): Promise<boolean>;
  /** Never rejects. */
  giveUp(): Promise<void>;
}

/** A store on a service that itself prevents overwrites and discards unfinished uploads. */
export class ObjectStore implements Store {
  readonly url: string;
  readonly locality = 'shared';
  readonly #service: ObjectService;

  constructor(service: ObjectService) {
    this.#service = service;
    this.url = service.url;
  }

  listRange(range: NameRange, signal: AbortSignal): AsyncGenerator<StoredFile> {
    return this.list(signal, range);
  }

  async *list(signal: AbortSignal, range?: NameRange): AsyncGenerator<StoredFile> {
    signal.throwIfAborted();
    try {
      for await (const file of this.#service.list(signal, range)) {
        if (isValidStoredFileName(file.name)) yield file;
        signal.throwIfAborted();
      }
    } catch (thrown) {
      throw this.#told('list', thrown, signal);
    }
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    const found = await this.#inspect(name, signal);
    if (found === undefined) throw fileMissingFailure(this.url, name);
    const { sizeBytes, modifiedAt } = found;
    return { name, sizeBytes, modifiedAt };
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    assertValidStoredFileName(name);
    if (range?.lengthBytes === 0) {
      await this.stat(name, signal);
      return;
    }
    signal.throwIfAborted();
    const { url } = this;
    const service = this.#service;
    const file = {
      url,
      name,
      get: (from: RangeReadRequest) => service.get(name, from, signal),
      statusOf: (thrown: unknown) => service.statusOf(thrown),
      explain: (thrown: unknown) => service.explain('read from', thrown),
    };
    try {
      yield* readWithResume(file, range, signal);
    } catch (thrown) {
      // Use `stat` to distinguish a missing file from a missing bucket.
      if (this.#service.statusOf(thrown) === 404) await this.stat(name, signal);
      throw this.#told('read from', thrown, signal);
    }
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    // Fail early rather than after gigabytes.
    if (options.replace !== true && (await this.#inspect(name, signal)) !== undefined)
      throw fileExistsRefusal(this.url, name);
    const writeId = randomUUID();
    const source = new ErrorTrackingSource(bytes);
    const upload = this.#service.begin(name, { ...options, writeId, signal });
    const { partBytes, buffers } = upload;
    const send = (part: UploadPart, either: AbortSignal) => upload.send(part, either);
    try {
      const all = await uploadInParts(source.bytes(), { partBytes, buffers, signal, send });
      const checkedByStore = await upload.finish(all);
      return { sizeBytes: all.sizeBytes, exclusive: 'by-store', checkedByStore };
    } catch (thrown) {
      await upload.giveUp();
      signal.throwIfAborted();
      if (source.broken !== undefined) throw source.broken.cause;
      // 400: once one writer commits, Azure discards the other writers' blocks.
      if (![400, 409, 412].includes(this.#service.statusOf(thrown) ?? 0)) throw this.#told('write to', thrown, signal);
      const there = await this.#inspect(name, signal);
      // Our first request succeeded, but its response was lost and the retry was refused.
      if (there?.writeId === writeId) return { sizeBytes: there.sizeBytes, exclusive: 'by-store' };
      if (there !== undefined && options.replace !== true) throw fileExistsRefusal(this.url, name);
      throw this.#told('write to', thrown, signal);
    }
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    signal.throwIfAborted();
    try {
      await this.#service.delete(name, signal);
    } catch (thrown) {
      throw this.#told('delete from', thrown, signal);
    }
  }

  /** Does nothing: the service discards unfinished uploads after a week. */
  sweep(_olderThanMs: number, signal: AbortSignal): Promise<number> {
    return signal.aborted ? Promise.reject(signal.reason as Error) : Promise.resolve(0);
  }

  close(): Promise<void> {
    this.#service.close();
    return Promise.resolve();
  }

  async #inspect(name: string, signal: AbortSignal): Promise<ObjectMetadata | undefined> {
    signal.throwIfAborted();
    try {
      return await this.#service.inspect(name, signal);
    } catch (thrown) {
      throw this.#told('look into', thrown, signal);
    }
  }

  /** Converts an error for the caller, preferring the abort reason over the client library's error. */
  #told(doing: string, thrown: unknown, signal: AbortSignal): unknown {
    return signal.aborted ? signal.reason : this.#service.explain(doing, thrown);
  }
}
