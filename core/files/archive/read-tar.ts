/** Streams the entries of a tar archive. The tar package parses it; this file adds limits and cleanup. */
import { once } from 'node:events';
import { Parser, type ReadEntry } from 'tar';
import { Failure, messageOf, systemErrorCode } from '../../failure.ts';

export interface TarEntry {
  /** Exactly as in the archive, and untrusted. */
  readonly path: string;
  readonly kind: 'file' | 'folder' | 'other';
  readonly sizeBytes: number;
  /** The permission bits. */
  readonly mode: number;
  readonly uid?: number | undefined;
  readonly gid?: number | undefined;
  readonly modifiedAt?: Date | undefined;
  /** The entry's content. Read it before requesting the next entry; unread bytes are skipped. */
  readonly bytes: AsyncIterable<Buffer>;
}

/** Limits the number of entries, so that an endless archive of empty entries is rejected. */
export const maxArchiveEntries = 100_000;
/** Limits extended headers (long names), which are held in memory. */
const mostHeadBytes = 64 * 1024;

/** @throws {Failure} `archive-damaged`, or the error of `archive`. */
export async function* readTar(archive: AsyncIterable<Buffer>): AsyncGenerator<TarEntry, void, undefined> {
  // The caller has already decompressed the input, so we expect plain tar.
  const parser = new Parser({ strict: true, maxMetaEntrySize: mostHeadBytes });
  const arrived: ReadEntry[] = [];
  const state: { over: boolean; failure?: Error } = { over: false };
  let wake: () => void = () => undefined;
  const fail = (thrown: unknown) => {
    state.failure ??= thrown instanceof Error ? thrown : new Error(String(thrown));
    state.over = true;
    // The entries before the damage stay readable.
    const last = arrived.at(-1) ?? current;
    if (last !== undefined && last.blockRemain > 0) last.destroy(state.failure);
    wake();
  };
  let current: ReadEntry | undefined;
  parser.on('entry', (entry: ReadEntry) => {
    // The loop below throws the error, even if nobody is reading this entry.
    entry.on('error', () => undefined);
    arrived.push(entry);
    wake();
  });
  parser.on('error', (thrown: Error) => fail(archiveDamagedFailure(messageOf(thrown), thrown)));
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
        if (++entries > maxArchiveEntries) throw archiveDamagedFailure(`it has more than ${maxArchiveEntries} entries`);
        yield entryOf(current, state);
        // Skip any unread content.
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
    // Copy, because the parser holds on to chunks and the source may reuse its buffers.
    if (parser.write(Buffer.from(piece))) continue;
    try {
      await once(parser, 'drain', { signal });
    } catch (thrown) {
      if (systemErrorCode(thrown) === 'ABORT_ERR') return;
      throw thrown;
    }
  }
  parser.end();
}

function entryOf(entry: ReadEntry, state: { readonly failure?: Error }): TarEntry {
  const kinds: Readonly<Record<string, TarEntry['kind']>> = { File: 'file', OldFile: 'file', Directory: 'folder' };
  return {
    path: entry.path,
    kind: kinds[entry.type] ?? 'other',
    sizeBytes: entry.size,
    mode: (entry.mode ?? 0) & 0o7777,
    uid: entry.uid,
    gid: entry.gid,
    modifiedAt: entry.mtime,
    bytes: piecesOf(entry, state),
  };
}

async function* piecesOf(
  entry: ReadEntry,
  state: { readonly failure?: Error },
): AsyncGenerator<Buffer, void, undefined> {
  for await (const piece of entry) yield piece;
  // An entry that is destroyed between two reads just ends.
  if (state.failure !== undefined && entry.destroyed) throw state.failure;
}

export function archiveDamagedFailure(why: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'archive-damaged',
    what: 'the archive is incomplete or damaged',
    why,
    next: 'use another copy of it',
    cause,
  });
}
