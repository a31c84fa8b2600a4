import { piecesOf } from '../../../core/protocol/block-buffers.ts';
import { writeBlocks } from '../../../core/protocol/block-writer.ts';
import { failureToRecord } from '../../../core/protocol/failure-record.ts';
import type { Progress } from '../../report/progress.ts';

/** A plain snapshot file as the body of a request, in compressed blocks. */
export function uploadOf(
  file: string,
  { sizeBytes, sha256 }: { readonly sizeBytes: number; readonly sha256: string },
  progress: Progress,
): AsyncIterable<Buffer> {
  async function* read(): AsyncGenerator<Buffer, void, undefined> {
    let doneBytes = 0;
    for await (const piece of piecesOf(file)) {
      yield piece;
      progress.bytes((doneBytes += piece.length), sizeBytes);
    }
  }
  return writeBlocks(read(), {
    compression: 'zstd',
    end: () => ({ lengthBytes: sizeBytes, sha256 }),
    failure: (thrown) => failureToRecord(thrown, 'this machine'),
  });
}
