import { fileBlocks } from '../../../core/protocol/file-blocks.ts';
import type { Progress } from '../../report/progress.ts';

/** A plain snapshot file as the body of a request, in compressed blocks. */
export function uploadOf(
  file: string,
  { sizeBytes, sha256 }: { readonly sizeBytes: number; readonly sha256: string },
  progress: Progress,
): AsyncIterable<Buffer> {
  return fileBlocks({ path: file, sizeBytes, sha256, onBytes: (doneBytes) => progress.bytes(doneBytes, sizeBytes) });
}
