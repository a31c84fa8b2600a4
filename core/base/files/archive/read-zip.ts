/** Reads zip archives, as k3s and RKE2 write them. Their index is at the end, so the archive is stored in an unnamed temporary file first. */
import type { FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { crc32 } from 'node:zlib';
import { fromFdPromise } from 'yauzl';
import { advise, Failure, messageOf } from '../../errors/failure.ts';
import { diskCauseOf, isOutOfSpace } from '../../errors/system-errors.ts';
import { getFreeDiskSpace } from '../free-space.ts';
import { openUnlinkedFile } from '../unlinked-file.ts';
import { archiveDamagedFailure, maxArchiveEntries, type TarEntry } from './read-tar.ts';

/** @param firstBytes the file's first four bytes. */
export function isZip(firstBytes: Buffer): boolean {
  return firstBytes.toString('latin1', 0, 4) === 'PK\x03\x04';
}

/**
 * Yields the archive's files. Read each one before requesting the next.
 * @param maxBytes limits the size of the archive, not of its unpacked files.
 * @throws {Failure} `archive-damaged`, `disk-full`.
 */
export async function* readZip(
  archive: AsyncIterable<Buffer>,
  { maxBytes }: { readonly maxBytes: number },
): AsyncGenerator<TarEntry, void, undefined> {
  await using file = await spoolToDisk(archive, maxBytes);
  const withDamageFailure = async <Value>(promise: Promise<Value>): Promise<Value> =>
    await promise.catch((error: unknown) => {
      throw archiveDamagedFailure(messageOf(error), error);
    });
  const zip = await withDamageFailure(fromFdPromise(file.fd, { lazyEntries: true, autoClose: false }));
  if (zip.entryCount > maxArchiveEntries) throw archiveDamagedFailure(`it has more than ${maxArchiveEntries} entries`);
  const entries = zip.eachEntry()[Symbol.asyncIterator]();
  for (
    let next = await withDamageFailure(entries.next());
    next.done !== true;
    next = await withDamageFailure(entries.next())
  ) {
    const entry = next.value;
    if (entry.isEncrypted()) throw passwordProtectedFailure(entry.fileName);
    async function* readContent(): AsyncGenerator<Buffer, void, undefined> {
      const stream = await withDamageFailure(zip.openReadStreamPromise(entry));
      let actualCrc = 0;
      try {
        for await (const chunk of stream) {
          actualCrc = crc32(chunk, actualCrc);
          yield chunk;
        }
        if (actualCrc !== entry.crc32) throw new Error(`${entry.fileName} does not match its checksum`);
      } catch (error) {
        throw archiveDamagedFailure(messageOf(error), error);
      } finally {
        stream.destroy();
      }
    }
    yield {
      path: entry.fileName,
      kind: entry.fileName.endsWith('/') ? 'folder' : 'file',
      sizeBytes: entry.uncompressedSize,
      mode: (entry.externalFileAttributes >>> 16) & 0o7777,
      bytes: readContent(),
    };
  }
}

/**
 * Copies the archive to an unlinked file. The archive holds all of a cluster's Secrets, so no one else may open the
 * copy, and it must vanish no matter how the process ends.
 */
async function spoolToDisk(archive: AsyncIterable<Buffer>, maxBytes: number): Promise<FileHandle> {
  let file: FileHandle | undefined;
  try {
    file = await openUnlinkedFile('zip');
    // Use at most half of the free space, because the temporary folder may be on etcd's disk.
    const roomBytes = (await getFreeDiskSpace(tmpdir())).freeBytes / 2;
    let sizeBytes = 0;
    for await (const chunk of archive) {
      sizeBytes += chunk.length;
      if (sizeBytes > maxBytes) throw archiveDamagedFailure(`it is larger than ${maxBytes} bytes`);
      if (sizeBytes > roomBytes) throw noRoomFailure();
      for (let offset = 0; offset < chunk.length;) offset += (await file.write(chunk, offset)).bytesWritten;
    }
    return file;
  } catch (error) {
    await file?.close();
    throw isOutOfSpace(diskCauseOf(error)) ? noRoomFailure(error) : error;
  }
}

function noRoomFailure(cause?: unknown): Failure {
  return new Failure({
    reason: 'disk-full',
    what: `not enough space for the archive in ${tmpdir()}`,
    next: 'free up space there, or choose another directory with TMPDIR=DIR before the command',
    cause,
  });
}

function passwordProtectedFailure(path: string): Failure {
  return new Failure({
    reason: 'archive-damaged',
    what: 'the archive is protected by a password',
    why: `${path} is encrypted`,
    next: advise`unpack it first, and use the unpacked file: $ unzip FILE`,
  });
}
