import { createHash } from 'node:crypto';
import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  PutObjectCommand,
  UploadPartCommand,
  type CompletedPart,
} from '@aws-sdk/client-s3';
import { messageOf } from '../../../base/errors/failure.ts';
import { uploadInParts, type UploadPart } from '../send-in-parts.ts';
import { storeFullFailure } from '../store-failure.ts';
import type { WriteOptions } from '../store.ts';
import { withAbortGracePeriod } from '../../../base/async/abort.ts';
import type { S3Session } from './s3-client.ts';
import { parseS3Error } from './s3-failure.ts';

const bufferCount = 3;
const cleanupTimeoutMs = 30_000;
/** After an abort, wait this long for the upload id. Without it the upload can't be cleaned up. */
const uploadIdGraceMs = 5_000;

/** The parameters of one upload. */
export interface S3Upload {
  readonly session: S3Session;
  readonly key: string;
  /** A unique id for this write, saved in the object's metadata. */
  readonly writeId: string;
  readonly partBytes: number;
  readonly signal: AbortSignal;
}

/** The header that prevents overwriting, if the server supports it. */
export type NoOverwriteCondition = { readonly IfNoneMatch: '*' } | Record<string, never>;

/** Uploaded but uncommitted data. `finish` makes the object visible; `abort` deletes the parts. */
export interface PendingUpload {
  readonly sizeBytes: number;
  /** The server verified each part's sha256. Always false for single-part uploads. */
  readonly isChecksumVerified: boolean;
  /** Commits the upload. If the server rejects the condition, this may be called again with a different condition. */
  finish(condition: NoOverwriteCondition): Promise<void>;
  abort(): Promise<void>;
}

/**
 * Uploads the data in equal parts, several at once, or buffers it if it fits in one part. On failure, uploaded parts
 * are deleted.
 * @throws errors from `bytes` or the SDK; the signal's reason.
 */
export async function uploadWithoutCompleting(upload: S3Upload, bytes: AsyncIterable<Buffer>): Promise<PendingUpload> {
  const { partBytes, signal } = upload;
  const multipart = new MultipartUpload(upload);
  try {
    const { sizeBytes, singlePart } = await uploadInParts(bytes, {
      partBytes,
      bufferCount,
      signal,
      send: multipart.send,
    });
    if (singlePart !== undefined) return singlePartUpload(upload, singlePart);
    const { uploadId, completedParts, isChecksumVerified } = await multipart.result();
    return {
      sizeBytes,
      isChecksumVerified,
      finish: (condition) => completeMultipartUpload(upload, { uploadId, completedParts, condition }),
      abort: () => multipart.abort(),
    };
  } catch (error) {
    await multipart.abort();
    throw error;
  }
}

function singlePartUpload(upload: S3Upload, body: Buffer): PendingUpload {
  const { session, key, writeId, signal } = upload;
  return {
    sizeBytes: body.length,
    isChecksumVerified: false,
    finish: async (condition) => {
      const request = {
        Bucket: session.bucket,
        Key: key,
        Body: body,
        ...condition,
        ...objectOptions(session, writeId),
      };
      await sendWithChecksum(session, body, (checksum) =>
        session.client.send(new PutObjectCommand({ ...request, ...checksum }), { abortSignal: signal }),
      );
    },
    abort: () => Promise.resolve(),
  };
}

async function completeMultipartUpload(
  { session, key, signal }: S3Upload,
  upload: {
    readonly uploadId: string;
    readonly completedParts: CompletedPart[];
    readonly condition: NoOverwriteCondition;
  },
): Promise<void> {
  await session.client.send(
    new CompleteMultipartUploadCommand({
      Bucket: session.bucket,
      Key: key,
      UploadId: upload.uploadId,
      MultipartUpload: { Parts: upload.completedParts },
      ...upload.condition,
    }),
    { abortSignal: signal },
  );
}

/** A multipart upload, created when the first part is sent. */
class MultipartUpload {
  readonly #upload: S3Upload;
  #uploadId: Promise<string> | undefined;
  readonly #completedParts: CompletedPart[] = [];
  #isChecksumVerified = false;

  constructor(upload: S3Upload) {
    this.#upload = upload;
  }

  readonly send = async ({ number, body }: UploadPart, abortSignal: AbortSignal): Promise<void> => {
    const { session, key } = this.#upload;
    if (number > maxParts) throw storeFullFailure(session.url, `the upload exceeds the limit of ${maxParts} parts`);
    const UploadId = await (this.#uploadId ??= this.#begin());
    const request = { Bucket: session.bucket, Key: key, UploadId, PartNumber: number, Body: body };
    const response = await sendWithChecksum(session, body, (checksum) =>
      session.client.send(new UploadPartCommand({ ...request, ...checksum }), { abortSignal }),
    );
    this.#completedParts[number - 1] = {
      PartNumber: number,
      ETag: response.ETag,
      ...(response.ChecksumCRC32 === undefined ? {} : { ChecksumCRC32: response.ChecksumCRC32 }),
    };
  };

  async result(): Promise<{ uploadId: string; completedParts: CompletedPart[]; isChecksumVerified: boolean }> {
    return {
      uploadId: (await this.#uploadId) ?? '',
      completedParts: this.#completedParts,
      isChecksumVerified: this.#isChecksumVerified,
    };
  }

  /** Deletes the uploaded parts. Never rejects, because `sweep` later removes anything that can't be deleted now. */
  async abort(): Promise<void> {
    const { session, key } = this.#upload;
    try {
      const id = await this.#uploadId;
      if (id === undefined) return;
      await session.client.send(new AbortMultipartUploadCommand({ Bucket: session.bucket, Key: key, UploadId: id }), {
        abortSignal: AbortSignal.timeout(cleanupTimeoutMs),
      });
    } catch {
      // Ignore the error. Either the upload never started, or the server is down.
    }
  }

  async #begin(): Promise<string> {
    const { session, key, writeId, signal } = this.#upload;
    const request = { Bucket: session.bucket, Key: key, ...objectOptions(session, writeId) };
    const algorithm = session.checksums === 'supported' ? ({ ChecksumAlgorithm: 'CRC32' } as const) : {};
    using gracePeriod = withAbortGracePeriod(signal, uploadIdGraceMs);
    const response = await session.client.send(new CreateMultipartUploadCommand({ ...request, ...algorithm }), {
      abortSignal: gracePeriod.signal,
    });
    if (response.UploadId === undefined) throw new Error('the server started an upload but returned no upload ID');
    this.#isChecksumVerified = await this.#rejectsWrongChecksum(response.UploadId);
    return response.UploadId;
  }

  /**
   * Sends a part with a wrong checksum to test whether the server verifies checksums, since some accept anything. If
   * the server accepts that part, the real first part replaces it.
   */
  async #rejectsWrongChecksum(UploadId: string): Promise<boolean> {
    const { session, key, signal } = this.#upload;
    const body = Buffer.from('x');
    const request = { Bucket: session.bucket, Key: key, UploadId, PartNumber: 1, Body: body };
    const probe = sendWithChecksum(session, body, (checksum) => {
      const command = new UploadPartCommand({ ...request, ...checksum });
      command.middlewareStack.add(
        (next) => (args) => {
          (args.request as { headers: Record<string, string> }).headers['x-amz-content-sha256'] = '0'.repeat(64);
          return next(args);
        },
        { step: 'build', name: 'wrongSum' },
      );
      return session.client.send(command, { abortSignal: signal });
    });
    return await probe.then(() => false, isChecksumMismatch);
  }
}

function objectOptions({ storageClass, serverSideEncryption }: S3Session, writeId: string) {
  const [, algorithm, kmsKeyId] = /^(AES256|aws:kms):?(.*)$/.exec(serverSideEncryption ?? '') ?? [];
  return {
    ContentType: 'application/octet-stream',
    Metadata: { [writeIdMetadataKey]: writeId },
    ...(storageClass === undefined ? {} : { StorageClass: storageClass as 'STANDARD' }),
    ...(algorithm === undefined ? {} : { ServerSideEncryption: algorithm as 'aws:kms' }),
    ...(kmsKeyId ? { SSEKMSKeyId: kmsKeyId } : {}),
  };
}

/** Set as x-amz-meta-... on every object that we write. */
export const writeIdMetadataKey = 'kubectl-etcd-write';

/**
 * Sends a request body, adding Content-MD5 only once the server has demanded it, because MD5 costs more CPU than the
 * rest of the upload. The signature already covers the body's sha256, but buckets with object lock require a second
 * checksum, and every server supports MD5. With `supported` checksums, the SDK adds a CRC32 instead.
 */
async function sendWithChecksum<Result>(
  session: S3Session,
  body: Buffer,
  send: (checksum: { readonly ContentMD5?: string }) => Promise<Result>,
): Promise<Result> {
  if (!session.wantsMd5) {
    try {
      return await send({});
    } catch (error) {
      if (session.checksums === 'supported' || !asksForMd5(error)) throw error;
      session.wantsMd5 = true;
    }
  }
  return await send({ ContentMD5: createHash('md5').update(body).digest().toString('base64') });
}

/** Whether the server reported a checksum mismatch: XAmzContentSHA256Mismatch or BadDigest. */
function isChecksumMismatch(error: unknown): boolean {
  return /sha256|digest/i.test(parseS3Error(error)?.code ?? '');
}

/**
 * Whether the server demands Content-MD5. Amazon returns InvalidRequest and names the header in the message; other
 * servers name it in the error code.
 */
function asksForMd5(error: unknown): boolean {
  const s3Error = parseS3Error(error);
  return (
    s3Error?.status === 400 && !isChecksumMismatch(error) && /content-?md5/i.test(`${s3Error.code} ${messageOf(error)}`)
  );
}

const mebibyte = 1024 * 1024;
/**
 * The number of parts to plan for. Amazon allows 10,000, but Swift only 1,000 by default. We stay a tenth below Swift's
 * limit, in case the file is larger than expected.
 */
const plannedPartCount = 900;
/** Our smallest part size. It exceeds the minimum that Amazon requires for every part except the last. */
const minPartBytes = 8 * mebibyte;
/** For files of unknown size: allows 16 GB on Swift and 160 GB on Amazon. */
const fallbackPartBytes = 16 * mebibyte;
const maxParts = 10_000;

/** Chooses one size for all parts except the last, because some servers, such as R2, require equal parts. */
export function choosePartSizeBytes({ expectedBytes }: WriteOptions): number {
  if (expectedBytes === undefined) return fallbackPartBytes;
  const bytes = Math.ceil(expectedBytes / plannedPartCount);
  return Math.max(minPartBytes, Math.ceil(bytes / mebibyte) * mebibyte);
}
