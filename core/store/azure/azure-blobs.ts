import { RestError, type ContainerClient, type ContainerListBlobHierarchySegmentResponse } from '@azure/storage-blob';
import { advise, messageOf, type Failure } from '../../failure.ts';
import { isConnectionError } from '../../system-errors.ts';
import { md5Of } from '../md5.ts';
import { noResponseFailure } from '../not-answered.ts';
import type { BeginUploadOptions, ObjectMetadata, ObjectService, ObjectUpload } from '../objects/object-store.ts';
import { isServerBusyStatus, serviceFailure } from '../objects/refusal.ts';
import type { RangeReadResponse, RangeReadRequest } from '../read-with-resume.ts';
import { RetryPolicy } from '../retry-policy.ts';
import type { UploadPart, MultipartResult } from '../send-in-parts.ts';
import type { NameRange, StoredFile } from '../store.ts';
import { credentialsMissingFailure, unclassifiedStoreFailure } from '../store-failure.ts';
import type { AzureSession } from './azure-client.ts';

/** Azure's limit per blob. Allows 390 GB when the size is not known in advance. */
const mostBlocks = 50_000;
const smallestBlockBytes = 8 * 1024 ** 2;
/** Metadata key. Azure requires a valid C# identifier. */
const writeIdName = 'kubectl_etcd_write';

/** Blobs under a prefix of a container, on Azure or a compatible server. */
export class AzureBlobService implements ObjectService {
  readonly url: string;
  readonly #session: AzureSession;
  readonly #patience = new RetryPolicy();

  constructor(session: AzureSession) {
    this.#session = session;
    this.url = session.url;
  }

  async *list(abortSignal: AbortSignal, range?: NameRange): AsyncGenerator<StoredFile> {
    const { prefix } = this.#session;
    const narrowed = `${prefix}${range === undefined ? '' : commonPrefix(range)}`;
    for (let continuationToken: string | undefined, more = true; more; more = Boolean(continuationToken)) {
      const from = continuationToken === undefined ? {} : { continuationToken };
      const page: ContainerListBlobHierarchySegmentResponse | undefined = await this.ask(
        abortSignal,
        async (container) => {
          const pages = container.listBlobsByHierarchy('/', { prefix: narrowed, abortSignal }).byPage(from);
          for await (const first of pages) return first;
          return undefined;
        },
      );
      for (const { name, properties } of page?.segment.blobItems ?? []) {
        const { contentLength: sizeBytes = 0, lastModified: modifiedAt } = properties;
        yield { name: name.slice(prefix.length), sizeBytes, modifiedAt };
      }
      continuationToken = page?.continuationToken;
    }
  }

  async inspect(name: string, abortSignal: AbortSignal): Promise<ObjectMetadata | undefined> {
    try {
      const found = await this.ask(abortSignal, (container) =>
        container.getBlobClient(this.#key(name)).getProperties({ abortSignal }),
      );
      const { contentLength: sizeBytes = 0, lastModified: modifiedAt = new Date(0), metadata } = found;
      return { name, sizeBytes, modifiedAt, writeId: metadata?.[writeIdName] };
    } catch (thrown) {
      if (this.statusOf(thrown) === 404 && codeOf(thrown) !== 'ContainerNotFound') return undefined;
      throw thrown;
    }
  }

  async get(
    name: string,
    { at, endBytes, version }: RangeReadRequest,
    abortSignal: AbortSignal,
  ): Promise<RangeReadResponse | 'nothing'> {
    try {
      const count = endBytes === undefined ? undefined : endBytes - at;
      const conditions = version === undefined ? {} : { ifMatch: version };
      const answer = await this.ask(abortSignal, (container) =>
        container.getBlobClient(this.#key(name)).download(at, count, { abortSignal, conditions, maxRetryRequests: 0 }),
      );
      const { readableStreamBody: body, contentLength: sizeBytes } = answer;
      if (body === undefined || sizeBytes === undefined) throw new Error('the answer has no length, or no body');
      return { version: answer.etag, sizeBytes, body: body as AsyncIterable<unknown> as AsyncIterable<Buffer> };
    } catch (thrown) {
      // 416: the range starts past the end of the file.
      if (this.statusOf(thrown) === 416) return 'nothing';
      throw thrown;
    }
  }

  begin(name: string, options: BeginUploadOptions): ObjectUpload {
    return new BlobInBlocks(this, this.#key(name), options);
  }

  async delete(name: string, abortSignal: AbortSignal): Promise<void> {
    await this.ask(abortSignal, async (container) => {
      const deleted = container.getBlobClient(this.#key(name)).delete({ abortSignal, deleteSnapshots: 'include' });
      await deleted.catch((thrown: unknown) => {
        if (codeOf(thrown) !== 'BlobNotFound') throw thrown;
      });
    });
  }

  statusOf(thrown: unknown): number | undefined {
    return thrown instanceof RestError ? thrown.statusCode : undefined;
  }

  explain(doing: string, thrown: unknown): Failure {
    const session = this.#session;
    const status = this.statusOf(thrown);
    if (status !== undefined) {
      // Keep only the first line of the message. The rest holds only request ids.
      const refusal = { status, code: codeOf(thrown) ?? '', message: messageOf(thrown).split('\n')[0] ?? '' };
      return serviceFailure(session, doing, refusal, {
        needs: 'the role Storage Blob Data Contributor, or a SAS for rwdlc',
        cause: thrown,
      });
    }
    if (thrown instanceof Error && /Credential|Authentication/.test(thrown.name))
      return credentialsMissingFailure(
        session.url,
        messageOf(thrown).split('\n').slice(0, 3).join(' '),
        advise`set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or log in: $ az login; for the nodes, add the store with --credentials-file`,
        thrown,
      );
    return noResponseFailure(session, doing, thrown);
  }

  close(): void {
    this.#session.agent.destroy();
  }

  async ask<Result>(signal: AbortSignal, request: (container: ContainerClient) => Promise<Result>): Promise<Result> {
    const isPassing = (thrown: unknown) => isConnectionError(thrown) || isServerBusyStatus(this.statusOf(thrown));
    return await this.#patience.ask(async () => await request(await this.#session.container()), isPassing, signal);
  }

  #key(name: string): string {
    return `${this.#session.prefix}${name}`;
  }
}

/**
 * Uploads a blob in blocks, which are invisible until one request commits them. Azure discards uncommitted blocks after
 * a week.
 */
class BlobInBlocks implements ObjectUpload {
  readonly partBytes: number;
  readonly buffers = 3;
  readonly #blobs: AzureBlobService;
  readonly #key: string;
  readonly #options: BeginUploadOptions;
  readonly #ids: string[] = [];
  /** True while every block was sent with an MD5, which Azure verifies. */
  #isChecked = true;

  constructor(blobs: AzureBlobService, key: string, options: BeginUploadOptions) {
    this.#blobs = blobs;
    this.#key = key;
    this.#options = options;
    this.partBytes = Math.max(smallestBlockBytes, Math.ceil((options.expectedBytes ?? 0) / (mostBlocks / 2)));
  }

  async send({ number, body }: Pick<UploadPart, 'number' | 'body'>, abortSignal: AbortSignal): Promise<void> {
    if (number > mostBlocks)
      throw unclassifiedStoreFailure(
        this.#blobs.url,
        'write to',
        new Error(`the upload has more than ${mostBlocks} blocks`),
      );
    // Block ids must have equal length, and be unique in case another writer uses the same name.
    const id = Buffer.from(`${this.#options.writeId}-${String(number).padStart(5, '0')}`).toString('base64');
    const md5 = md5Of(body);
    const options = { abortSignal, ...(md5 === undefined ? {} : { transactionalContentMD5: md5 }) };
    await this.#blobs.ask(abortSignal, (container) =>
      container.getBlockBlobClient(this.#key).stageBlock(id, body, body.length, options),
    );
    this.#isChecked &&= md5 !== undefined;
    this.#ids[number - 1] = id;
  }

  async finish({ only }: MultipartResult): Promise<boolean> {
    const { replace, writeId, signal } = this.#options;
    if (only !== undefined && only.length > 0) await this.send({ number: 1, body: only }, signal);
    const options = {
      abortSignal: signal,
      conditions: replace === true ? {} : { ifNoneMatch: '*' },
      metadata: { [writeIdName]: writeId },
      blobHTTPHeaders: { blobContentType: 'application/octet-stream' },
    };
    await this.#blobs.ask(signal, (container) =>
      container.getBlockBlobClient(this.#key).commitBlockList(this.#ids, options),
    );
    return this.#isChecked;
  }

  giveUp(): Promise<void> {
    return Promise.resolve();
  }
}

/**
 * Azure's error code: https://learn.microsoft.com/rest/api/storageservices/blob-service-error-codes. HEAD responses
 * carry it in a header.
 */
function codeOf(thrown: unknown): string | undefined {
  if (!(thrown instanceof RestError)) return undefined;
  return thrown.code ?? thrown.response?.headers.get('x-ms-error-code');
}

/** The beginning that all names in the range share. We narrow Azure's listings only by prefix. */
function commonPrefix({ from, before }: NameRange): string {
  let length = 0;
  while (length < from.length && from[length] === before[length]) length += 1;
  return from.slice(0, length);
}
