import { freeBuffer } from '../../base/protocol/block-buffers.ts';
import { streamUntilAborted } from '../../base/async/abort.ts';

export interface UploadPart {
  /** Starts at 1. */
  readonly number: number;
  readonly body: Buffer;
  readonly isLast: boolean;
}

export interface MultipartResult {
  readonly sizeBytes: number;
  /** All the data, if it fits in one part. In that case nothing has been sent yet. */
  readonly singlePart: Buffer | undefined;
}

/**
 * Sends data in equal parts, several at once. Reads from `bytes` only when a buffer is free.
 * @param options.bufferCount one buffer fills while the others are in flight.
 * @param options.send sends one part; its signal aborts when another part fails. All parts are still awaited, because a
 * part that reached the server after cleanup would be left there.
 * @throws errors from `bytes`; the first failed part's error; the signal's reason.
 */
export async function uploadInParts(
  bytes: AsyncIterable<Buffer>,
  options: {
    readonly partBytes: number;
    readonly bufferCount: number;
    readonly signal: AbortSignal;
    readonly send: (part: UploadPart, signal: AbortSignal) => Promise<unknown>;
  },
): Promise<MultipartResult> {
  const { partBytes, signal, send } = options;
  const abortController = new AbortController();
  const combinedSignal = AbortSignal.any([signal, abortController.signal]);
  const uploads: Promise<unknown>[] = [];
  const freeBuffers: Promise<Buffer>[] = [];
  let takenBufferCount = 0;
  const takeBuffer = async () => {
    takenBufferCount += 1;
    const reusedBuffer = takenBufferCount > options.bufferCount ? freeBuffers.shift() : undefined;
    return (await reusedBuffer) ?? Buffer.allocUnsafeSlow(partBytes);
  };
  const startPart = (body: Buffer, isLast: boolean) => {
    const partUpload = send({ number: uploads.length + 1, body, isLast }, combinedSignal);
    const releasedBuffer = partUpload.then(() => body);
    releasedBuffer.catch((error: unknown) => {
      abortController.abort(error);
    });
    uploads.push(partUpload);
    freeBuffers.push(releasedBuffer);
  };
  try {
    let buffer = await takeBuffer();
    let filledBytes = 0;
    let sizeBytes = 0;
    // If a part fails, stop waiting for the source.
    for await (const chunk of streamUntilAborted(bytes, combinedSignal)) {
      for (let offset = 0; offset < chunk.length;) {
        if (filledBytes === partBytes) {
          startPart(buffer, false);
          buffer = await takeBuffer();
          filledBytes = 0;
        }
        const copiedBytes = chunk.copy(buffer, filledBytes, offset);
        offset += copiedBytes;
        filledBytes += copiedBytes;
        sizeBytes += copiedBytes;
      }
    }
    const lastPart = buffer.subarray(0, filledBytes);
    if (uploads.length === 0) return { sizeBytes, singlePart: lastPart };
    startPart(lastPart, true);
    await Promise.all(uploads);
    for (const pendingBuffer of freeBuffers) freeBuffer(await pendingBuffer);
    return { sizeBytes, singlePart: undefined };
  } catch (error) {
    // Report the first failure. The other parts only report that they were aborted.
    const cause: unknown = abortController.signal.aborted ? abortController.signal.reason : error;
    abortController.abort(cause);
    await Promise.allSettled(uploads);
    signal.throwIfAborted();
    throw cause;
  }
}
