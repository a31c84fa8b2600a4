/**
 * Describes the writes that are missing if a member's write-ahead log isn't replayed. A member's database lags behind
 * its log.
 */
import { readdir } from 'node:fs/promises';
import { join, posix } from 'node:path';
import type { Message } from '../../core/base/errors/advice.ts';
import { readFileSummary } from '../../core/data/database/summary.ts';
import { advise, Failure, catchFailure } from '../../core/base/errors/failure.ts';
import type { TarEntry } from '../../core/base/files/archive/read-tar.ts';
import { openFile } from '../../core/base/files/source.ts';
import { readWal } from '../../core/data/wal/read-wal.ts';
import { sortedSegments } from '../../core/data/wal/segments.ts';
import { createPartFile } from './create-part-file.ts';
import type { PrivateTempDirectory } from './private-folder.ts';

/** The size limit for a log segment. A segment is normally 64 MB, but may exceed that by one large request. */
const maxSegmentBytes = 256 * 1024 ** 2;

export async function describeIgnoredWal({
  title,
  database,
  logFolder,
}: {
  readonly title: string;
  readonly database: string;
  readonly logFolder: string;
}): Promise<{ readonly text: Message; readonly lacksWrites: boolean }> {
  const unappliedCount = await catchFailure(countUnappliedEntries(database, logFolder));
  const text = `${title} is a member's data, not a snapshot: its write-ahead log is ignored`;
  if (unappliedCount === 0) return { text: `${text}, but has no entries that the database lacks`, lacksWrites: false };
  const lossText =
    unappliedCount === undefined || unappliedCount instanceof Failure
      ? 'the latest writes may be missing'
      : `the log has ${unappliedCount} ${unappliedCount === 1 ? 'entry' : 'entries'} beyond the database, so the latest writes may be missing`;
  return {
    lacksWrites: true,
    text: advise`${text}\n  ${lossText}\n  to keep them while etcd runs: $ kubectl etcd snapshot save; if etcd is down: $ kubectl etcd salvage`,
  };
}

/** Counts the log entries that the database hasn't applied yet. @returns undefined if the count can't be determined. */
export async function countUnappliedEntries(database: string, folder: string): Promise<number | undefined> {
  const files = await readdir(folder).catch(() => []);
  const { last } = await readWal({ name: folder, files, open: (file) => openFile(join(folder, file)) }, { newest: 1 });
  // A new segment has no entries yet, but its name shows where the previous one ended.
  const lastIndex = Math.max(last.index, (sortedSegments(files).at(-1)?.firstIndex ?? 0) - 1);
  const { consistentIndex } = await readFileSummary(database);
  return consistentIndex === undefined || lastIndex < consistentIndex ? undefined : lastIndex - consistentIndex;
}

/** Saves the write-ahead log segments to a folder while an archive is streamed. */
export class WalSegmentCollector {
  readonly #folder: PrivateTempDirectory;
  hasSegments = false;
  sizeBytes = 0;

  constructor(folder: PrivateTempDirectory) {
    this.#folder = folder;
  }

  async collect({ path, bytes, sizeBytes }: TarEntry): Promise<void> {
    const [segment] = sortedSegments([posix.basename(path)]);
    if (segment === undefined) return;
    this.hasSegments = true;
    if (sizeBytes > maxSegmentBytes) return;
    this.sizeBytes += sizeBytes;
    // Nothing declares the size of a log, so it may take only half of the free space.
    this.#folder.requireRoom(2 * this.sizeBytes);
    await using partFile = await createPartFile(this.#folder.file(segment.file), { expectedBytes: 0, replace: true });
    for await (const chunk of bytes) await partFile.write(chunk);
    await partFile.commit({ replace: true });
  }
}
