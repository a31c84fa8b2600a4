/** Reads zip archives, as k3s and RKE2 write them. Their index is at the end, so the archive is stored in an unnamed temporary file first. */
import type { FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { crc32 } from 'node:zlib';
import { fromFdPromise } from 'yauzl';
import { advise, Failure, messageOf } from '../../failure.ts';
import { diskCauseOf, isOutOfSpace } from '../../system-errors.ts';
import { openUnlinkedFile } from '../unlinked-file.ts';
import { archiveDamagedFailure, maxArchiveEntries, type TarEntry } from './read-tar.ts';

/** @param beginning the file's first four bytes. */
export function isZip(beginning: Buffer): boolean {
  return beginning.toString('latin1', 0, 4) === 'PK\x03\x04';
}

/**
 * Yields the archive's files. Read each one before requesting the next.
 * @param mostBytes limits the size of the archive, not of its unpacked files.
 * @throws {Failure} `archive-damaged`, `disk-full`.
 */
export async function* readZip(
  archive: AsyncIterable<Buffer>,
  { mostBytes }: { readonly mostBytes: number },
): AsyncGenerator<TarEntry, void, undefined> {
  await using file = await onDisk(archive, mostBytes);
  const asked = async <Value>(asking: Promise<Value>): Promise<Value> =>
    await asking.catch((thrown: unknown) => {
      throw archiveDamagedFailure(messageOf(thrown), thrown);
    });
  const zip = await asked(fromFdPromise(file.fd, { lazyEntries: true, autoClose: false }));
  if (zip.entryCount > maxArchiveEntries) throw archiveDamagedFailure(`it has more than ${maxArchiveEntries} entries`);
  const entries = zip.eachEntry()[Symbol.asyncIterator]();
  for (let next = await asked(entries.next()); next.done !== true; next = await asked(entries.next())) {
    const entry = next.value;
    if (entry.isEncrypted()) throw passwordProtected(entry.fileName);
    async function* bytes(): AsyncGenerator<Buffer, void, undefined> {
      const stream = await asked(zip.openReadStreamPromise(entry));
      let found = 0;
      try {
        for await (const piece of stream) {
          found = crc32(piece, found);
          yield piece;
        }
        if (found !== entry.crc32) throw new Error(`${entry.fileName} does not match its checksum`);
      } catch (thrown) {
        throw archiveDamagedFailure(messageOf(thrown), thrown);
      } finally {
        stream.destroy();
      }
    }
    yield {
      path: entry.fileName,
      kind: entry.fileName.endsWith('/') ? 'folder' : 'file',
      sizeBytes: entry.uncompressedSize,
      mode: (entry.externalFileAttributes >>> 16) & 0o7777,
      bytes: bytes(),
    };
  }
}

/**
 * Copies the archive to an unlinked file. The archive holds all of a cluster's Secrets, so no one else may open the
 * copy, and it must vanish no matter how the process ends.
 */
async function onDisk(archive: AsyncIterable<Buffer>, mostBytes: number): Promise<FileHandle> {
  let file: FileHandle | undefined;
  try {
    file = await openUnlinkedFile('zip');
    let sizeBytes = 0;
    for await (const piece of archive) {
      sizeBytes += piece.length;
      if (sizeBytes > mostBytes) throw archiveDamagedFailure(`it is larger than ${mostBytes} bytes`);
      for (let at = 0; at < piece.length;) at += (await file.write(piece, at)).bytesWritten;
    }
    return file;
  } catch (thrown) {
    await file?.close();
    if (!isOutOfSpace(diskCauseOf(thrown))) throw thrown;
    throw new Failure({
      reason: 'disk-full',
      what: `not enough space for the archive in ${tmpdir()}`,
      next: 'free up space there, or choose another directory with TMPDIR=DIR before the command',
      cause: thrown,
    });
  }
}

function passwordProtected(path: string): Failure {
  return new Failure({
    reason: 'archive-damaged',
    what: 'the archive is protected by a password',
    why: `${path} is encrypted`,
    next: advise`unpack it first, and use the unpacked file: $ unzip FILE`,
  });
}
