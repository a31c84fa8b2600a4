import { open } from 'node:fs/promises';
import { Failure } from '../../../core/failure.ts';
import { GrowingFile } from '../../../core/files/growing-file.ts';

/** A sealed file may unfold to anything: more than so much above what was announced is not taken. */
const surplusShare = 1.5;
const surplusBytes = 64 * 1024 ** 2;

/** Writes the database to the node's disk, little by little: all at once at the end, etcd's own writes would wait for a gigabyte of ours. */
export async function writeDatabase(options: {
  readonly plain: AsyncIterable<Buffer>;
  readonly expectedBytes: number;
  readonly place: { readonly node: string };
  readonly file: string;
  readonly signal: AbortSignal;
  readonly tell: Tell;
}): Promise<void> {
  const { plain, expectedBytes, place, file, signal, tell } = options;
  await using handle = await open(file, 'wx', 0o600);
  const written = new GrowingFile(handle);
  let takenBytes = 0;
  for await (const piece of plain) {
    signal.throwIfAborted();
    takenBytes += piece.length;
    if (takenBytes > expectedBytes * surplusShare + surplusBytes)
      throw new Failure({
        reason: 'snapshot-damaged',
        what: 'the snapshot is much larger than announced',
        node: place.node,
        why: `received more than ${takenBytes} bytes; ${expectedBytes} were announced`,
        next: 'to inspect it: kubectl etcd snapshot verify',
      });
    await written.write(piece);
    tell(takenBytes, Math.max(expectedBytes, takenBytes));
  }
  await written.sync();
}

export type Tell = (doneBytes: number, totalBytes: number) => void;
