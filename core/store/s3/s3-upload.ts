import { createHash } from 'node:crypto';
import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  PutObjectCommand,
  UploadPartCommand,
  type CompletedPart,
} from '@aws-sdk/client-s3';
import { messageOf } from '../../failure.ts';
import { uploadInParts, type UploadPart } from '../send-in-parts.ts';
import { storeFullFailure } from '../store-failure.ts';
import type { WriteOptions } from '../store.ts';
import { withAbortGracePeriod } from '../until-aborted.ts';
import type { S3Session } from './s3-client.ts';
import { parseS3Error } from './s3-failure.ts';

const buffers = 3;
const tidyMs = 30_000;
/** After an abort, wait this long for the upload id. Without it the upload can't be cleaned up. */
const nameWithinMs = 5_000;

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

/** Uploaded but uncommitted data. `finish` makes the object visible; `giveUp` deletes the parts. */
export interface PendingUpload {
  readonly sizeBytes: number;
  /** The server verified each part's sha256. Always false for single-part uploads. */
  readonly isCompared: boolean;
  /** May be called again with another condition if the server rejects the first. */
  finish(condition: NoOverwriteCondition): Promise<void>;
  giveUp(): Promise<void>;
}

/**
 * Uploads the data in equal parts, several at once, or buffers it if it fits in one part. On failure, uploaded parts
 * are deleted.
 * @throws errors from `bytes` or the SDK; the signal's reason.
 */
export async function uploadWithoutCompleting(upload: S3Upload, bytes: AsyncIterable<Buffer>): Promise<PendingUpload> {
  const { partBytes, signal } = upload;
  const parts = new UploadInParts(upload);
  try {
    const { sizeBytes, only } = await uploadInParts(bytes, { partBytes, buffers, signal, send: parts.send });
    if (only !== undefined) return whole(upload, only);
    const { uploadId, completed, isCompared } = await parts.all();
    return {
      sizeBytes,
      isCompared,
      finish: (condition) => complete(upload, { uploadId, completed, condition }),
      giveUp: () => parts.giveUp(),
    };
  } catch (thrown) {
    await parts.giveUp();
    throw thrown;
  }
}

function whole(upload: S3Upload, body: Buffer): PendingUpload {
  const { session, key, writeId, signal } = upload;
  return {
    sizeBytes: body.length,
    isCompared: false,
    finish: async (condition) => {
      const request = {
        Bucket: session.bucket,
        Key: key,
        Body: body,
        ...condition,
        ...objectOptions(session, writeId),
      };
      await sendChecked(session, body, (checksum) =>
        session.client.send(new PutObjectCommand({ ...request, ...checksum }), { abortSignal: signal }),
      );
    },
    giveUp: () => Promise.resolve(),
  };
}

async function complete(
  { session, key, signal }: S3Upload,
  upload: { readonly uploadId: string; readonly completed: CompletedPart[]; readonly condition: NoOverwriteCondition },
): Promise<void> {
  await session.client.send(
    new CompleteMultipartUploadCommand({
      Bucket: session.bucket,
      Key: key,
      UploadId: upload.uploadId,
      MultipartUpload: { Parts: upload.completed },
      ...upload.condition,
    }),
    { abortSignal: signal },
  );
}

/** A multipart upload, created when the first part is sent. */
class UploadInParts {
  readonly #upload: S3Upload;
  #id: Promise<string> | undefined;
  readonly #completed: CompletedPart[] = [];
  #isCompared = false;

  constructor(upload: S3Upload) {
    this.#upload = upload;
  }

  readonly send = async ({ number, body }: UploadPart, abortSignal: AbortSignal): Promise<void> => {
    const { session, key } = this.#upload;
    if (number > maxParts) throw storeFullFailure(session.url, `the upload exceeds the limit of ${maxParts} parts`);
    const UploadId = await (this.#id ??= this.#begin());
    const request = { Bucket: session.bucket, Key: key, UploadId, PartNumber: number, Body: body };
    const answer = await sendChecked(session, body, (checksum) =>
      session.client.send(new UploadPartCommand({ ...request, ...checksum }), { abortSignal }),
    );
    this.#completed[number - 1] = {
      PartNumber: number,
      ETag: answer.ETag,
      ...(answer.ChecksumCRC32 === undefined ? {} : { ChecksumCRC32: answer.ChecksumCRC32 }),
    };
  };

  async all(): Promise<{ uploadId: string; completed: CompletedPart[]; isCompared: boolean }> {
    return { uploadId: (await this.#id) ?? '', completed: this.#completed, isCompared: this.#isCompared };
  }

  /** Never rejects: `sweep` removes whatever can't be deleted now. */
  async giveUp(): Promise<void> {
    const { session, key } = this.#upload;
    try {
      const id = await this.#id;
      if (id === undefined) return;
      await session.client.send(new AbortMultipartUploadCommand({ Bucket: session.bucket, Key: key, UploadId: id }), {
        abortSignal: AbortSignal.timeout(tidyMs),
      });
    } catch {
      // The upload never started, or the server is down.
    }
  }

  async #begin(): Promise<string> {
    const { session, key, writeId, signal } = this.#upload;
    const request = { Bucket: session.bucket, Key: key, ...objectOptions(session, writeId) };
    const algorithm = session.checksums === 'supported' ? ({ ChecksumAlgorithm: 'CRC32' } as const) : {};
    using patient = withAbortGracePeriod(signal, nameWithinMs);
    const begun = await session.client.send(new CreateMultipartUploadCommand({ ...request, ...algorithm }), {
      abortSignal: patient.signal,
    });
    if (begun.UploadId === undefined) throw new Error('the server started an upload but returned no upload ID');
    this.#isCompared = await this.#refusesWrongSum(begun.UploadId);
    return begun.UploadId;
  }

  /**
   * Sends a part with a wrong checksum to test whether the server verifies checksums, since some accept anything. If
   * the server accepts that part, the real first part replaces it.
   */
  async #refusesWrongSum(UploadId: string): Promise<boolean> {
    const { session, key, signal } = this.#upload;
    const body = Buffer.from('x');
    const request = { Bucket: session.bucket, Key: key, UploadId, PartNumber: 1, Body: body };
    const sent = sendChecked(session, body, (checksum) => {
      const part = new UploadPartCommand({ ...request, ...checksum });
      part.middlewareStack.add(
        (next) => (args) => {
          (args.request as { headers: Record<string, string> }).headers['x-amz-content-sha256'] = '0'.repeat(64);
          return next(args);
        },
        { step: 'build', name: 'wrongSum' },
      );
      return session.client.send(part, { abortSignal: signal });
    });
    return await sent.then(() => false, saysWrongSum);
  }
}

function objectOptions({ storageClass, serverSideEncryption }: S3Session, writeId: string) {
  const [, how, key] = /^(AES256|aws:kms):?(.*)$/.exec(serverSideEncryption ?? '') ?? [];
  return {
    ContentType: 'application/octet-stream',
    Metadata: { [writeIdMetadataKey]: writeId },
    ...(storageClass === undefined ? {} : { StorageClass: storageClass as 'STANDARD' }),
    ...(how === undefined ? {} : { ServerSideEncryption: how as 'aws:kms' }),
    ...(key ? { SSEKMSKeyId: key } : {}),
  };
}

/** Set as x-amz-meta-... on every object that we write. */
export const writeIdMetadataKey = 'kubectl-etcd-write';

/**
 * Sends a body, whose sha256 is part of the request's signature. Buckets with object lock require another checksum too,
 * and every server supports MD5. MD5 costs more CPU than the rest of the upload, so it is sent only after the server
 * asks for it. With `supported` checksums the SDK adds a CRC32 instead.
 */
async function sendChecked<Answer>(
  session: S3Session,
  body: Buffer,
  send: (checksum: { readonly ContentMD5?: string }) => Promise<Answer>,
): Promise<Answer> {
  if (!session.wantsMd5)
    try {
      return await send({});
    } catch (thrown) {
      if (session.checksums === 'supported' || !asksForMd5(thrown)) throw thrown;
      session.wantsMd5 = true;
    }
  return await send({ ContentMD5: createHash('md5').update(body).digest().toString('base64') });
}

/** Whether the server reported a checksum mismatch: XAmzContentSHA256Mismatch or BadDigest. */
function saysWrongSum(thrown: unknown): boolean {
  return /sha256|digest/i.test(parseS3Error(thrown)?.code ?? '');
}

/**
 * Whether the server demands Content-MD5. Amazon returns InvalidRequest and names the header in the message; other
 * servers name it in the error code.
 */
function asksForMd5(thrown: unknown): boolean {
  const error = parseS3Error(thrown);
  return error?.status === 400 && !saysWrongSum(thrown) && /content-?md5/i.test(`${error.code} ${messageOf(thrown)}`);
}

const mebibyte = 1024 * 1024;
/**
 * Amazon allows 10,000 parts, and Swift 1,000 by default. Leave a tenth of Swift's limit spare, in case the file is
 * larger than expected.
 */
const plannedParts = 900;
/** Above Amazon's minimum, which applies to all parts but the last. */
const smallestPartBytes = 8 * mebibyte;
/** For files of unknown size: allows 16 GB on Swift and 160 GB on Amazon. */
const unknownPartBytes = 16 * mebibyte;
const maxParts = 10_000;

/** All parts but the last have this size: some servers (R2) want them equal. */
export function choosePartSizeBytes({ expectedBytes }: WriteOptions): number {
  if (expectedBytes === undefined) return unknownPartBytes;
  const bytes = Math.ceil(expectedBytes / plannedParts);
  return Math.max(smallestPartBytes, Math.ceil(bytes / mebibyte) * mebibyte);
}
