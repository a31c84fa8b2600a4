import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  AbortMultipartUploadCommand,
  DeleteObjectCommand,
  ListMultipartUploadsCommand,
  GetObjectCommand,
  HeadObjectCommand,
  InvalidObjectState,
  ListObjectsV2Command,
} from '@aws-sdk/client-s3';
import { advise, type Failure } from '../../../base/errors/failure.ts';
import { isValidStoredFileName, assertValidStoredFileName } from '../names.ts';
import { readWithResume, type RangeReadResponse, type RangeReadRequest } from '../read-with-resume.ts';
import {
  fileArchivedFailure,
  fileExistsRefusal,
  unclassifiedStoreFailure,
  storeInterruptedFailure,
  fileMissingFailure,
} from '../store-failure.ts';
import type { NameRange, ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { ErrorTrackingSource } from '../error-tracking-source.ts';
import type { S3Session } from './s3-client.ts';
import { callS3, parseS3Error, s3Failure } from './s3-failure.ts';
import { listFolders, listObjects } from './s3-list.ts';
import { choosePartSizeBytes, uploadWithoutCompleting, type PendingUpload, writeIdMetadataKey } from './s3-upload.ts';

/** How long to wait before rechecking a write, so that a concurrent writer of the same name has time to finish. */
const settleDelayMs = 500;

/** Objects under a prefix of a bucket, on any S3-compatible server. */
export class S3Store implements Store {
  readonly url: string;
  readonly locality = 'shared';
  readonly #session: S3Session;
  /** Send If-None-Match until the server rejects it as unsupported. */
  #sendsIfNoneMatch = true;
  /** Whether the server is known to enforce If-None-Match. */
  #enforcesIfNoneMatch: boolean;
  /** Whether the server has given one of our objects a version ID. */
  #isVersioned = false;

  constructor(session: S3Session) {
    this.#session = session;
    this.url = session.url;
    this.#enforcesIfNoneMatch = session.isAmazon;
  }

  list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    return listObjects(this.#session, signal);
  }

  listRange(range: NameRange, signal: AbortSignal): AsyncGenerator<StoredFile> {
    return listObjects(this.#session, signal, range);
  }

  async *subfolders(signal: AbortSignal): AsyncGenerator<Store> {
    for await (const name of listFolders(this.#session, signal)) {
      yield new S3Store({ ...this.#session, url: `${this.url}/${name}`, prefix: `${this.#key(name)}/` });
    }
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    const head = await headObject(this.#session, name, signal);
    if (head === undefined) throw await notFoundFailure(this.#session, name, signal);
    return { name, sizeBytes: head.sizeBytes, modifiedAt: head.modifiedAt };
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    assertValidStoredFileName(name);
    signal.throwIfAborted();
    if (range?.lengthBytes === 0) {
      await this.stat(name, signal);
      return;
    }
    try {
      yield* readObject(this.#session, { key: this.#key(name), name }, range, signal);
    } catch (error) {
      signal.throwIfAborted();
      const s3Error = parseS3Error(error);
      if (s3Error?.status === 404 && s3Error.code !== 'NoSuchBucket') {
        throw await notFoundFailure(this.#session, name, signal);
      }
      if (error instanceof InvalidObjectState) {
        const retrieve = advise`$ aws s3api restore-object --bucket ${this.#session.bucket} --key ${this.#key(name)} --restore-request ${error.AccessTier === undefined ? 'Days=7' : '{}'}`;
        throw fileArchivedFailure(this.url, name, {
          tier: error.AccessTier ?? error.StorageClass,
          retrieve,
          cause: error,
        });
      }
      throw s3Failure(this.#session, 'read from', error);
    }
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    const replace = options.replace === true;
    // Check the name now, to avoid failing after gigabytes have been uploaded.
    if (!replace && (await headObject(this.#session, name, signal)) !== undefined) {
      throw fileExistsRefusal(this.url, name);
    }
    const writeId = randomUUID();
    const key = this.#key(name);
    const source = new ErrorTrackingSource(bytes);
    let pendingUpload: PendingUpload | undefined;
    try {
      const partBytes = this.#session.requiredPartBytes ?? choosePartSizeBytes(options);
      pendingUpload = await uploadWithoutCompleting(
        { session: this.#session, key, writeId, partBytes, signal },
        source.bytes(),
      );
      // Check again just before committing, to narrow the race on servers that ignore If-None-Match.
      if (!replace && (await headObject(this.#session, name, signal)) !== undefined) {
        throw fileExistsRefusal(this.url, name);
      }
      await this.#finish(pendingUpload, { name, replace, writeId, signal });
      if (!replace && pendingUpload.isChecksumVerified) await this.#probeIfNoneMatch(pendingUpload);
      let checkedByStore = await this.#verifyObject(pendingUpload, { name, writeId, signal });
      const exclusive = this.#sendsIfNoneMatch && this.#enforcesIfNoneMatch ? 'by-store' : 'by-looking';
      if (checkedByStore && exclusive === 'by-looking') {
        // Wait and verify again, because another writer that found the name free just before our commit may still
        // overwrite our file. Don't throw on an abort, since the file is already committed. The caller's next step will
        // notice the abort.
        await sleep(settleDelayMs, undefined, { signal }).catch(() => undefined);
        checkedByStore = !signal.aborted && (await this.#verifyObject(pendingUpload, { name, writeId, signal }));
      }
      return {
        sizeBytes: pendingUpload.sizeBytes,
        exclusive,
        checkedByStore,
        ...(this.#isVersioned && { isVersioned: true }),
      };
    } catch (error) {
      await pendingUpload?.abort();
      signal.throwIfAborted();
      if (source.failure !== undefined) throw source.failure.cause;
      throw s3Failure(this.#session, 'write to', error);
    }
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    const { client, bucket } = this.#session;
    await callS3(this.#session, 'delete from', signal, async () => {
      try {
        await client.send(new DeleteObjectCommand({ Bucket: bucket, Key: this.#key(name) }), { abortSignal: signal });
      } catch (error) {
        // Amazon reports success for a missing object; other servers return 404.
        const s3Error = parseS3Error(error);
        if (s3Error?.status !== 404 || s3Error.code === 'NoSuchBucket') throw error;
      }
    });
  }

  async sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    const { client, bucket, prefix } = this.#session;
    let deletedCount = 0;
    for (let keyMarker: string | undefined, uploadIdMarker: string | undefined, hasMore = true; hasMore;) {
      const page = await callS3(this.#session, 'clean up', signal, () =>
        client.send(
          new ListMultipartUploadsCommand({
            Bucket: bucket,
            Prefix: prefix,
            KeyMarker: keyMarker,
            UploadIdMarker: uploadIdMarker,
          }),
          { abortSignal: signal },
        ),
      );
      for (const { Key = '', UploadId, Initiated } of page.Uploads ?? []) {
        const isOld = Initiated !== undefined && Date.now() - Initiated.getTime() >= olderThanMs;
        const name = Key.slice(prefix.length);
        if (!isOld || !isValidStoredFileName(name) || isOurs?.(name) === false) continue;
        await callS3(this.#session, 'clean up', signal, () => this.#abortUpload(Key, UploadId, signal));
        deletedCount += 1;
      }
      keyMarker = page.NextKeyMarker;
      uploadIdMarker = page.NextUploadIdMarker;
      hasMore = page.IsTruncated === true && keyMarker !== undefined;
    }
    return deletedCount;
  }

  close(): Promise<void> {
    this.#session.client.destroy();
    return Promise.resolve();
  }

  #key(name: string): string {
    return `${this.#session.prefix}${name}`;
  }

  async #abortUpload(key: string, uploadId: string | undefined, signal: AbortSignal): Promise<void> {
    const { client, bucket } = this.#session;
    try {
      await client.send(new AbortMultipartUploadCommand({ Bucket: bucket, Key: key, UploadId: uploadId }), {
        abortSignal: signal,
      });
    } catch (error) {
      // Ignore NoSuchUpload, which means that the upload has completed or that another process has already cleaned it
      // up.
      if (parseS3Error(error)?.code !== 'NoSuchUpload') throw error;
    }
  }

  /**
   * Commits the upload. If a response is lost, the retry may conflict with our own first request. We recognize this
   * case by the write ID on the stored object.
   */
  async #finish(
    pendingUpload: PendingUpload,
    write: { readonly name: string; readonly replace: boolean; readonly writeId: string; readonly signal: AbortSignal },
  ): Promise<void> {
    const { name, replace, writeId, signal } = write;
    const isConditional = !replace && this.#sendsIfNoneMatch;
    try {
      await pendingUpload.finish(isConditional ? { IfNoneMatch: '*' } : {});
    } catch (error) {
      const s3Error = parseS3Error(error);
      if (
        isConditional &&
        (s3Error?.status === 501 || s3Error?.code === 'InvalidArgument' || s3Error?.code === 'NotImplemented')
      ) {
        this.#sendsIfNoneMatch = false;
        await this.#finish(pendingUpload, write);
        return;
      }
      const isNameTaken = s3Error?.status === 412 || s3Error?.status === 409;
      if (!isNameTaken && s3Error?.code !== 'NoSuchUpload') throw error;
      if (isNameTaken && isConditional) this.#enforcesIfNoneMatch = true;
      const storedObject = await headObject(this.#session, name, signal);
      if (storedObject?.writeId === writeId) return;
      if (isNameTaken && storedObject !== undefined) throw fileExistsRefusal(this.url, name);
      throw storeInterruptedFailure(
        this.url,
        `writing ${name} to`,
        isNameTaken
          ? 'another process was writing or deleting that name'
          : 'the uploaded data was deleted in the meantime',
        error,
      );
    }
  }

  /**
   * Tests whether the server enforces If-None-Match by committing the same parts again. If it does, it returns 412.
   * Otherwise it reports that the upload no longer exists. Either way, nothing changes.
   */
  async #probeIfNoneMatch(pendingUpload: PendingUpload): Promise<void> {
    if (!this.#sendsIfNoneMatch || this.#enforcesIfNoneMatch) return;
    this.#enforcesIfNoneMatch = await pendingUpload.finish({ IfNoneMatch: '*' }).then(
      () => false,
      (error: unknown) => parseS3Error(error)?.status === 412,
    );
  }

  /** Checks that the server reports the object that we sent. @returns whether it confirmed the data by checksum. */
  async #verifyObject(
    { sizeBytes, isChecksumVerified }: PendingUpload,
    { name, writeId, signal }: { readonly name: string; readonly writeId: string; readonly signal: AbortSignal },
  ): Promise<boolean> {
    const storedObject = await headObject(this.#session, name, signal);
    this.#isVersioned ||= storedObject?.isVersioned === true;
    if (storedObject?.sizeBytes === sizeBytes) return isChecksumVerified && storedObject.writeId === writeId;
    // If another writer has replaced the object, report it as unconfirmed instead of failing. That writer verifies its
    // own data.
    if (storedObject !== undefined && storedObject.writeId !== undefined && storedObject.writeId !== writeId) {
      return false;
    }
    const storedText = storedObject === undefined ? 'nothing' : `${storedObject.sizeBytes} bytes`;
    throw unclassifiedStoreFailure(
      this.url,
      `write ${name} to`,
      new Error(`${sizeBytes} bytes were sent and acknowledged, but it has ${storedText}`),
    );
  }
}

/** @throws the SDK's errors for the first request; {Failure} `store-interrupted`. */
function readObject(
  session: S3Session,
  { key, name }: { readonly key: string; readonly name: string },
  range: ReadRange | undefined,
  signal: AbortSignal,
): AsyncGenerator<Buffer> {
  const { url } = session;
  const file = {
    url,
    name,
    get: (request: RangeReadRequest) => getObjectRange(session, key, request, signal),
    statusOf: (error: unknown) => parseS3Error(error)?.status,
    explain: (error: unknown) => s3Failure(session, 'read', error),
  };
  return readWithResume(file, range, signal);
}

async function getObjectRange(
  { client, bucket }: S3Session,
  key: string,
  { offset, endBytes, version }: RangeReadRequest,
  signal: AbortSignal,
): Promise<RangeReadResponse | 'nothing'> {
  const isPartial = offset > 0 || endBytes !== undefined;
  try {
    const response = await client.send(
      new GetObjectCommand({
        Bucket: bucket,
        Key: key,
        ...(isPartial ? { Range: `bytes=${offset}-${endBytes === undefined ? '' : endBytes - 1}` } : {}),
        ...(version === undefined ? {} : { IfMatch: version }),
      }),
      { abortSignal: signal },
    );
    if (response.Body === undefined || response.ContentLength === undefined) {
      throw new Error('the answer has no length, or no body');
    }
    return { version: response.ETag, sizeBytes: response.ContentLength, body: response.Body as AsyncIterable<Buffer> };
  } catch (error) {
    // 416: the range starts past the end of the file.
    if (parseS3Error(error)?.status === 416) return 'nothing';
    throw error;
  }
}

/** Reads an object's size, modification time and write ID. Returns undefined if the object doesn't exist. */
async function headObject(session: S3Session, name: string, signal: AbortSignal) {
  const { client, bucket, prefix } = session;
  return await callS3(session, 'look into', signal, async () => {
    try {
      const head = await client.send(new HeadObjectCommand({ Bucket: bucket, Key: `${prefix}${name}` }), {
        abortSignal: signal,
      });
      const { ContentLength = 0, LastModified = new Date(0), Metadata = {}, VersionId = 'null' } = head;
      const writeId = Metadata[writeIdMetadataKey];
      return { sizeBytes: ContentLength, modifiedAt: LastModified, writeId, isVersioned: VersionId !== 'null' };
    } catch (error) {
      if (parseS3Error(error)?.status === 404) return undefined;
      const detailedError = await explainHeadError(session, error, signal);
      // Credentials limited to a prefix get 403 for missing objects, so check the listing.
      if (parseS3Error(error)?.status === 403 && detailedError === error && !(await isListed(session, name, signal))) {
        return undefined;
      }
      throw detailedError;
    }
  });
}

/**
 * Builds the failure for a 404. Sends a list request, because HEAD can't distinguish a missing file from a missing
 * bucket or a server that isn't S3.
 */
async function notFoundFailure(session: S3Session, name: string, signal: AbortSignal): Promise<Failure> {
  const listError = await probeListError(session, signal);
  signal.throwIfAborted();
  if (listError === undefined || parseS3Error(listError)?.status === 403) return fileMissingFailure(session.url, name);
  return s3Failure(session, 'look into', listError);
}

/**
 * Gets a more specific error for a failed HEAD by sending a list request. HEAD returns a bare 403 or 400 whether the
 * cause is a wrong key, an expired token or a missing permission.
 */
async function explainHeadError(session: S3Session, headError: unknown, signal: AbortSignal): Promise<unknown> {
  const { status = 500 } = parseS3Error(headError) ?? {};
  return status >= 500 ? headError : ((await probeListError(session, signal)) ?? headError);
}

async function probeListError(session: S3Session, signal: AbortSignal): Promise<unknown> {
  const { client, bucket, prefix } = session;
  const request = new ListObjectsV2Command({ Bucket: bucket, Prefix: prefix, MaxKeys: 1 });
  return await client.send(request, { abortSignal: signal }).then(
    () => undefined,
    (error: unknown) => error,
  );
}

async function isListed(session: S3Session, name: string, signal: AbortSignal): Promise<boolean> {
  const { client, bucket, prefix } = session;
  const key = `${prefix}${name}`;
  const request = { Bucket: bucket, Prefix: key, MaxKeys: 1 };
  try {
    const { Contents = [] } = await client.send(new ListObjectsV2Command(request), { abortSignal: signal });
    return Contents.some(({ Key }) => Key === key);
  } catch (error) {
    if (parseS3Error(error)?.status !== 403) throw error;
  }
  // Fall back to listing the whole store, because the bucket's policy may allow listing only the store's exact prefix.
  for await (const file of listObjects(session, signal)) if (file.name === name) return true;
  return false;
}
