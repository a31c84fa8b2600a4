/** A tar archive as a stream, of files whose size is known: the heads are the package's. */
import { Header, Pax } from 'tar';

export interface FileToArchive {
  /** Relative, with `/` between folders. */
  readonly path: string;
  /** The permission bits. */
  readonly mode: number;
  readonly bytes: Buffer;
  /** Root where absent. */
  readonly uid?: number;
  readonly gid?: number;
}

const blockBytes = 512;

/** In the order given. */
export async function* writeTar(
  files: AsyncIterable<FileToArchive>,
  { modifiedAt }: { readonly modifiedAt: Date },
): AsyncGenerator<Buffer, void, undefined> {
  for await (const { bytes, ...file } of files) {
    yield headOf({ ...file, sizeBytes: bytes.length, modifiedAt });
    if (bytes.length > 0) yield bytes;
    yield fillerAfter(bytes.length);
  }
  yield Buffer.alloc(2 * blockBytes);
}

/** What stands before the content of a file. */
export function headOf(file: {
  readonly path: string;
  readonly mode: number;
  readonly sizeBytes: number;
  readonly modifiedAt: Date;
  readonly uid?: number;
  readonly gid?: number;
}): Buffer {
  const { path, mode, sizeBytes: size, modifiedAt: mtime, uid = 0, gid = 0 } = file;
  const head = new Header({ path, mode, uid, gid, size, mtime, type: 'File' });
  const block = Buffer.alloc(blockBytes);
  head.encode(block);
  return head.needPax ? Buffer.concat([new Pax({ path, size }).encode(), block]) : block;
}

/** What stands behind it: files begin at whole blocks. */
export function fillerAfter(sizeBytes: number): Buffer {
  return Buffer.alloc(-sizeBytes & (blockBytes - 1));
}
