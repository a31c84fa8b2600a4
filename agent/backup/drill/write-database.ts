import { open } from 'node:fs/promises';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { SequentialFileWriter } from '../../../core/base/files/sequential-file-writer.ts';
import { BufferRing, joinChunks } from '../../../core/base/protocol/block-buffers.ts';

const blockBytes = 1024 ** 2;
/** A compressed file can expand to any size, so limit how far the database may exceed its expected size. */
const maxSizeFactor = 1.5;
const sizeMarginBytes = 64 * 1024 ** 2;

/**
 * Writes the database to the node's disk, flushing as it goes. One big flush at the end would stall etcd's own writes.
 */
export async function writeDatabase(options: {
  readonly plain: AsyncIterable<Buffer>;
  readonly expectedBytes: number;
  readonly host: { readonly node: string };
  readonly file: string;
  readonly signal: AbortSignal;
  readonly onProgress: ProgressCallback;
}): Promise<void> {
  const { plain, expectedBytes, host, file, signal, onProgress } = options;
  await using handle = await open(file, 'wx', 0o600);
  const writer = new SequentialFileWriter(handle);
  let receivedBytes = 0;
  // Another thread writes each block while the next one is decompressed and hashed.
  const blocks = joinChunks(plain, new BufferRing(2, blockBytes));
  // Don't wait for the source to close: if it has stalled, the file would keep a full disk full.
  using _closeSource = { [Symbol.dispose]: () => void blocks.return().catch(() => undefined) };
  for (let block = await blocks.next(); block.done !== true;) {
    signal.throwIfAborted();
    receivedBytes += block.value.length;
    if (receivedBytes > expectedBytes * maxSizeFactor + sizeMarginBytes) {
      throw new Failure({
        reason: 'snapshot-damaged',
        what: 'the snapshot is much larger than expected',
        node: host.node,
        why: `received more than ${receivedBytes} bytes; ${expectedBytes} were expected`,
        next: advise`to inspect it: $ kubectl etcd snapshot verify`,
      });
    }
    [block] = await Promise.all([blocks.next(), writer.write(block.value)]);
    onProgress(receivedBytes, Math.max(expectedBytes, receivedBytes));
  }
  await writer.sync();
}

export type ProgressCallback = (doneBytes: number, totalBytes: number) => void;
