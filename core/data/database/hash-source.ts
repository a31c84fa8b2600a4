/**
 * Computes a snapshot's sha256, either inline or in a worker thread while the pages are checked. Hashing is the slowest
 * part of verification.
 */
import { on } from 'node:events';
import { Worker } from 'node:worker_threads';
import type { RandomAccessSource, ProgressOptions } from '../../base/files/source.ts';
import { fileHashes, SnapshotHasher, checksumTrailerBytes, type FileHashes } from './checksum.ts';

const chunkBytes = 1024 * 1024;

/**
 * Hashes a whole source, reading ahead by one chunk.
 * @throws any error from `source.read`, or the signal's abort reason.
 */
export async function hashSource(
  options: ProgressOptions & { readonly source: RandomAccessSource },
): Promise<FileHashes> {
  const { source, onProgress, signal } = options;
  const hash = new SnapshotHasher();
  // Double buffering: one buffer is hashed while the other is filled.
  const buffers = [Buffer.allocUnsafeSlow(chunkBytes), Buffer.allocUnsafeSlow(chunkBytes)];
  const readAt = (offset: number) => {
    buffers.reverse();
    return source.read(offset, Math.min(chunkBytes, source.sizeBytes - offset), buffers[0]);
  };
  let nextChunk = readAt(0);
  while (hash.sizeBytes < source.sizeBytes) {
    const chunk = await nextChunk;
    signal?.throwIfAborted();
    nextChunk = readAt(hash.sizeBytes + chunk.length);
    // Prevent an unhandled rejection. This read is awaited only in the next iteration, or never if hashing fails.
    nextChunk.catch(() => undefined);
    hash.update(chunk);
    onProgress?.(hash.sizeBytes, source.sizeBytes);
  }
  await nextChunk;
  return hash.finish();
}

/**
 * Starting a thread costs about 30 ms and 15 MB. A file smaller than this can be hashed before the thread would be
 * ready.
 */
export const hashInThreadMinBytes = 64 * 1024 * 1024;
/** The thread reports progress after this many bytes. */
const progressIntervalBytes = 4 * 1024 * 1024;

/**
 * The thread's code, as a string so that it needs no file. Posts progress as numbers, then the hashes and the last 32
 * bytes. Posts no result if a read fails.
 */
const workerScript = `
const { createHash } = require('node:crypto');
const { readSync } = require('node:fs');
const { parentPort, workerData } = require('node:worker_threads');
const { descriptor, sizeBytes, tailBytes, chunkBytes, progressIntervalBytes } = workerData;
const buffer = Buffer.allocUnsafeSlow(chunkBytes);
const hash = createHash('sha256');
let offset = 0;
function read(lengthBytes) {
  const bytesRead = readSync(descriptor, buffer, 0, lengthBytes, offset);
  if (bytesRead === 0) throw new Error('it ends at ' + offset);
  offset += bytesRead;
  return buffer.subarray(0, bytesRead);
}
for (let nextReportBytes = progressIntervalBytes; offset < sizeBytes - tailBytes; ) {
  hash.update(read(Math.min(chunkBytes, sizeBytes - tailBytes - offset)));
  if (offset < nextReportBytes) continue;
  parentPort.postMessage(offset);
  nextReportBytes += progressIntervalBytes;
}
const content = hash.copy().digest();
const tail = [];
while (offset < sizeBytes) tail.push(Buffer.from(read(sizeBytes - offset)));
for (const bytes of tail) hash.update(bytes);
parentPort.postMessage({ content, all: hash.digest(), tail: Buffer.concat(tail) });
`;

/** A message from the thread. */
type WorkerMessage = number | { readonly content: Uint8Array; readonly all: Uint8Array; readonly tail: Uint8Array };

/**
 * Hashes an open file in a thread. Keep the file open until this settles.
 * @returns undefined if the thread failed; reading the file again reveals why.
 * @throws the signal's reason.
 */
export async function hashInThread(options: {
  readonly descriptor: number;
  /** At least 32. */
  readonly sizeBytes: number;
  readonly onProgress: (doneBytes: number) => void;
  readonly signal: AbortSignal;
}): Promise<FileHashes | undefined> {
  const { descriptor, sizeBytes, onProgress, signal } = options;
  let worker: Worker | undefined;
  try {
    worker = startThread({ descriptor, sizeBytes, tailBytes: checksumTrailerBytes, chunkBytes, progressIntervalBytes });
    const messages = on(worker, 'message', { signal, close: ['exit'] }) as AsyncIterable<[WorkerMessage]>;
    for await (const [message] of messages) {
      if (typeof message === 'number') onProgress(message);
      else return fileHashes({ sizeBytes, ...message });
    }
  } catch {
    // Ignore the error: returning undefined tells the caller that the thread failed.
  } finally {
    await worker?.terminate();
  }
  signal.throwIfAborted();
  return undefined;
}

function startThread(workerData: Readonly<Record<string, number>>): Worker {
  return new Worker(workerScript, {
    eval: true,
    workerData,
    name: 'sha256',
    // Don't inherit this process's options: V8 flags would be rejected, and preloaded modules would run twice.
    execArgv: [],
    env: {},
    resourceLimits: { maxOldGenerationSizeMb: 16, maxYoungGenerationSizeMb: 2, codeRangeSizeMb: 8, stackSizeMb: 1 },
  });
}
