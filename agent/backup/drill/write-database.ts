import { open } from 'node:fs/promises';
import { advise, Failure } from '../../../core/failure.ts';
import { SequentialFileWriter } from '../../../core/files/growing-file.ts';

/** A sealed file can decompress to any size, so limit how far it may exceed the announced size. */
const surplusShare = 1.5;
const surplusBytes = 64 * 1024 ** 2;

/**
 * Writes the database to the node's disk, flushing as it goes. One big flush at the end would stall etcd's own writes.
 */
export async function writeDatabase(options: {
  readonly plain: AsyncIterable<Buffer>;
  readonly expectedBytes: number;
  readonly place: { readonly node: string };
  readonly file: string;
  readonly signal: AbortSignal;
  readonly tell: ProgressCallback;
}): Promise<void> {
  const { plain, expectedBytes, place, file, signal, tell } = options;
  await using handle = await open(file, 'wx', 0o600);
  const written = new SequentialFileWriter(handle);
  let takenBytes = 0;
  for await (const piece of plain) {
    signal.throwIfAborted();
    takenBytes += piece.length;
    if (takenBytes > expectedBytes * surplusShare + surplusBytes)
      throw new Failure({
        reason: 'snapshot-damaged',
        what: 'the snapshot is much larger than expected',
        node: place.node,
        why: `received more than ${takenBytes} bytes; ${expectedBytes} were expected`,
        next: advise`to inspect it: $ kubectl etcd snapshot verify`,
      });
    await written.write(piece);
    tell(takenBytes, Math.max(expectedBytes, takenBytes));
  }
  await written.sync();
}

export type ProgressCallback = (doneBytes: number, totalBytes: number) => void;
