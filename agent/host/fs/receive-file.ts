import { createHash } from 'node:crypto';
import { open, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { type FileGmac, GmacHasher } from '../../../core/database/gmac.ts';
import { Failure } from '../../../core/failure.ts';
import { SequentialFileWriter } from '../../../core/files/growing-file.ts';
import type { Digest } from '../../../core/protocol/values.ts';
import { fsyncPath } from './durable.ts';

/** Stores an incoming file. It gets its final name only if its length and its GMAC, or else its sha256, are as announced. */
export async function receiveFile(
  step: Digest & { readonly file: string; readonly gmac?: FileGmac | undefined },
  bytes: AsyncIterable<Buffer>,
  { folder, node }: { readonly folder: string; readonly node: string },
  onBytes: (doneBytes: number) => void,
): Promise<void> {
  const path = join(folder, step.file);
  const part = `${path}.part`;
  const hash = step.gmac === undefined ? createHash('sha256') : new GmacHasher(step.gmac.key);
  let arrivedBytes = 0;
  {
    await using handle = await open(part, 'w', 0o600);
    const written = new SequentialFileWriter(handle);
    for await (const piece of bytes) {
      arrivedBytes += piece.length;
      // An endless stream would fill the disk.
      if (arrivedBytes > step.sizeBytes) break;
      // Hash while another thread writes.
      const writing = written.write(piece);
      hash.update(piece);
      await writing;
      onBytes(arrivedBytes);
    }
    await written.sync();
  }
  if (arrivedBytes !== step.sizeBytes || hash.digest('hex') !== (step.gmac?.tag ?? step.sha256))
    throw new Failure({
      reason: 'stream-damaged',
      what: 'the received snapshot differs from the one in the plan',
      node,
      why: `its size or checksum does not match: received ${arrivedBytes} of ${step.sizeBytes} bytes`,
      next: 'run the command again',
    });
  await rename(part, path);
  await fsyncPath(folder);
}
