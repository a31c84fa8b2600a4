/** The files of a tar archive, one after the other as they come: the parser is the package's, its streams are ours to bound and to end. */
import { once } from 'node:events';
import { Parser, type ReadEntry } from 'tar';
import { Failure, messageOf, systemCode } from '../../failure.ts';

export interface TarEntry {
  /** As it stands there: nothing in it can be relied on. */
  readonly path: string;
  readonly kind: 'file' | 'folder' | 'other';
  readonly sizeBytes: number;
  /** The permission bits. */
  readonly mode: number;
  /** To be read before the next entry is asked for; what is left then is passed over. */
  readonly bytes: AsyncIterable<Buffer>;
}

/** An archive of nothing but heads would go on for ever. */
export const mostEntries = 100_000;
/** A head that goes on (long names): what is held at once. */
const mostHeadBytes = 64 * 1024;

/** @throws {Failure} `archive-damaged`; what `archive` throws. */
export async function* readTar(archive: AsyncIterable<Buffer>): AsyncGenerator<TarEntry, void, undefined> {
  // What is compressed was unpacked before: an archive in here that says it is compressed is none.
  const parser = new Parser({ strict: true, maxMetaEntrySize: mostHeadBytes });
  const arrived: ReadEntry[] = [];
  const state: { over: boolean; failure?: Error } = { over: false };
  let wake: () => void = () => undefined;
  const fail = (thrown: unknown) => {
    state.failure ??= thrown instanceof Error ? thrown : new Error(String(thrown));
    state.over = true;
    current?.destroy(state.failure);
    wake();
  };
  let current: ReadEntry | undefined;
  parser.on('entry', (entry: ReadEntry) => {
    arrived.push(entry);
    wake();
  });
  parser.on('error', (thrown: Error) => fail(archiveDamaged(messageOf(thrown), thrown)));
  parser.on('end', () => {
    state.over = true;
    wake();
  });
  const left = new AbortController();
  const feeding = feed(parser, archive, left.signal).catch(fail);
  try {
    for (let entries = 0; ;) {
      current = arrived.shift();
      if (current !== undefined) {
        if (++entries > mostEntries) throw archiveDamaged(`it has more than ${mostEntries} entries`);
        yield entryOf(current);
        // What nobody has read goes by.
        if (!current.emittedEnd) current.resume();
        current = undefined;
        continue;
      }
      if (state.failure !== undefined) throw state.failure;
      if (state.over) return;
      await new Promise<void>((resolve) => (wake = resolve));
    }
  } finally {
    left.abort();
    await feeding;
  }
}

async function feed(parser: Parser, archive: AsyncIterable<Buffer>, signal: AbortSignal): Promise<void> {
  for await (const piece of archive) {
    if (signal.aborted) return;
    // The parser keeps what it has not passed on: a source may use its buffers again.
    if (parser.write(Buffer.from(piece))) continue;
    try {
      await once(parser, 'drain', { signal });
    } catch (thrown) {
      if (systemCode(thrown) === 'ABORT_ERR') return;
      throw thrown;
    }
  }
  parser.end();
}

function entryOf(entry: ReadEntry): TarEntry {
  const kinds: Readonly<Record<string, TarEntry['kind']>> = { File: 'file', OldFile: 'file', Directory: 'folder' };
  return {
    path: entry.path,
    kind: kinds[entry.type] ?? 'other',
    sizeBytes: entry.size,
    mode: (entry.mode ?? 0) & 0o7777,
    bytes: piecesOf(entry),
  };
}

async function* piecesOf(entry: ReadEntry): AsyncGenerator<Buffer, void, undefined> {
  for await (const piece of entry) yield piece;
}

export function archiveDamaged(why: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'archive-damaged',
    what: 'the archive is incomplete or damaged',
    why,
    next: 'use another copy of it',
    cause,
  });
}
