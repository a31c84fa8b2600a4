import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Digest } from '../../../core/base/protocol/values.ts';
import { AtomicFileWriter } from '../../../core/base/files/durable.ts';

/** Stores an incoming file, and gives it its final name only if its length and sha256 match `expected`. */
export async function receiveFile(
  expected: Digest & { readonly file: string },
  bytes: AsyncIterable<Buffer>,
  { folder, node }: { readonly folder: string; readonly node: string },
  onProgress: (doneBytes: number) => void,
): Promise<void> {
  const path = join(folder, expected.file);
  const hash = createHash('sha256');
  let receivedBytes = 0;
  await using writer = await AtomicFileWriter.create({ path, partPath: `${path}.part` });
  for await (const chunk of bytes) {
    receivedBytes += chunk.length;
    // Stop at the expected size, so that an endless stream can't fill the disk.
    if (receivedBytes > expected.sizeBytes) break;
    // Hash while another thread writes.
    const pendingWrite = writer.write(chunk);
    hash.update(chunk);
    await pendingWrite;
    onProgress(receivedBytes);
  }
  if (receivedBytes !== expected.sizeBytes || hash.digest('hex') !== expected.sha256) {
    throw new Failure({
      reason: 'stream-damaged',
      what: 'the received snapshot differs from the one in the plan',
      node,
      why: `its size or checksum does not match: received ${receivedBytes} of ${expected.sizeBytes} bytes`,
      next: 'run the command again',
    });
  }
  await writer.commit({ replace: true });
}
