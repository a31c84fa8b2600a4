/** Stops input that unpacks to more than the database in it declares, before it fills a disk. */
import { refusalFailure, type Failure } from '../../base/errors/failure.ts';
import { formatSize } from '../../base/files/format-size.ts';
import { maxPageBytes } from '../../data/bbolt/format.ts';
import { minMetaPageBytes, readMetaPages } from '../../data/bbolt/meta.ts';
import { formatProbeBytes, guessFileFormat } from '../../data/database/guess-format.ts';

export interface DeclaredSizeOptions {
  /** Let input through that has no valid meta page, and therefore declares no size. */
  readonly acceptsAnyContent?: boolean | undefined;
  /** Called with the disk space that the database needs, whenever that figure grows. Throws if there is too little. */
  readonly requireRoom?: ((neededBytes: number) => void) | undefined;
}

/** Both meta pages are within this many bytes, whatever the page size. */
const headBytes = maxPageBytes + minMetaPageBytes;
/** A member's own file is longer than its database, because bbolt grows it 16 MiB ahead. */
const slackBytes = 32 * 1024 ** 2;

/**
 * Passes the chunks on unchanged. Input that is too short to have both meta pages is left to the reader's own checks.
 * @throws {Failure} `not-a-database`, `import-too-large`; exit code 5.
 */
export async function* limitToDeclaredSize(
  bytes: AsyncIterable<Buffer>,
  { acceptsAnyContent = false, requireRoom }: DeclaredSizeOptions = {},
): AsyncGenerator<Buffer, void, undefined> {
  const head = Buffer.alloc(headBytes);
  let sizeBytes = 0;
  let declaredBytes: number | undefined;
  for await (const chunk of bytes) {
    if (sizeBytes < headBytes && sizeBytes + chunk.copy(head, sizeBytes) === headBytes) {
      declaredBytes = await readDeclaredSize(head);
      if (declaredBytes === undefined && !acceptsAnyContent) throw notADatabaseFailure(head);
    }
    sizeBytes += chunk.length;
    if (declaredBytes !== undefined && sizeBytes > declaredBytes + slackBytes) throw tooLargeFailure(declaredBytes);
    // Input of unknown size may take half of the free space, because etcd may be on the same disk.
    requireRoom?.(declaredBytes === undefined ? 2 * sizeBytes : Math.max(declaredBytes, sizeBytes));
    yield chunk;
  }
}

async function readDeclaredSize(head: Buffer): Promise<number | undefined> {
  const read = (offset: number, lengthBytes: number) => Promise.resolve(head.subarray(offset, offset + lengthBytes));
  const { current } = await readMetaPages({ sizeBytes: head.length, read });
  return current && current.pageCount * current.pageBytes;
}

function notADatabaseFailure(head: Buffer): Failure {
  const format = guessFileFormat(head.subarray(0, formatProbeBytes));
  return refusalFailure({
    reason: 'not-a-database',
    what: 'it is not a bbolt database',
    why: format === undefined ? 'neither of its meta pages is valid' : `it looks like ${format}`,
    next: 'check the file name; if it used to be a snapshot, salvage can read what is left of it',
  });
}

function tooLargeFailure(declaredBytes: number): Failure {
  return refusalFailure({
    reason: 'import-too-large',
    what: 'it unpacks to more than the database in it',
    why: `its first page declares ${formatSize(declaredBytes)}, but over ${formatSize(slackBytes)} more follow`,
    next: 'use another copy of it; if you trust this one, unpack it yourself on a disk with room, and give the result',
  });
}
