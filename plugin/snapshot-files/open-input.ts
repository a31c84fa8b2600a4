/** Turns any input on this machine into a plain database file. Every command that reads a snapshot comes through here. */
import { open, realpath, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Failure } from '../../core/failure.ts';
import { streamFileChunks } from '../../core/files/file-bytes.ts';
import { readManifest } from '../../core/snapshot/manifest.ts';
import { isArchive, formatProbeLengthBytes } from '../../core/unpack/read-foreign.ts';
import { isCompressedOrEncrypted } from '../../core/unpack/unwrap.ts';
import { inputUnreadableFailure, type SnapshotInput } from './find-input.ts';
import { copyLiveDatabase, isLocked, wasWrittenLately } from './live-database.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { replayWalIfNeeded } from './salvaged.ts';
import { type PlainSnapshot, unpackSnapshotStream, type UnpackOptions } from './unpack.ts';

export interface InputOptions extends UnpackOptions {
  readonly signal: AbortSignal;
  readonly warn: (text: string) => void;
}

/** @throws {Failure} `snapshot-changed` for the data of a busy etcd; the errors of `unpack`. */
export async function openSnapshotInput(input: SnapshotInput, parts: InputOptions): Promise<PlainSnapshot> {
  if (input.kind === 'stream') {
    const { bytes, title, writtenAt } = input;
    const plain = await unpackSnapshotStream({ ...parts, bytes, title, name: title, manifest: undefined });
    return { ...plain, storedAt: writtenAt, isUndated: writtenAt === undefined };
  }
  const { file, entry } = input;
  const packed = await needsUnpacking(file);
  if (packed === undefined) return inPlace(file);
  if (packed || entry !== undefined) {
    const manifest = await readManifest(file);
    parts.progress.wait(`unpacking ${file}`);
    const bytes = streamFileChunks(file, parts.signal);
    return {
      ...(await unpackSnapshotStream({ ...parts, bytes, name: basename(file), title: file, manifest, entry })),
      writtenAs: file,
    };
  }
  const real = await realpath(file);
  if (basename(real) !== 'db' || basename(dirname(real)) !== 'snap') return inPlace(file);
  return await memberDatabase(file, join(real, '../../wal'), parts);
}

function inPlace(file: string): PlainSnapshot {
  return { file, title: file, writtenAs: file, [Symbol.asyncDispose]: () => Promise.resolve() };
}

async function memberDatabase(file: string, logFolder: string, parts: InputOptions): Promise<PlainSnapshot> {
  const { terminal, progress, signal } = parts;
  await using undo = new AsyncDisposableStack();
  const isRunning = await isLocked(file);
  let database = file;
  if (isRunning || (await wasWrittenLately(file))) {
    database = undo.use(await PrivateTempDirectory.create((await stat(file)).size)).file('snapshot.db');
    progress.wait(`copying ${file}`);
    await copyLiveDatabase(file, database, signal).catch((thrown: unknown) => {
      throw thrown instanceof Failure ? thrown : inputUnreadableFailure(file, thrown);
    });
  }
  if (isRunning) terminal.note(`warning: etcd is still running on ${file}: reading a copy of its last commit`);
  const member = { title: file, database, logFolder, snap: dirname(file) };
  database = await replayWalIfNeeded(member, undo, { ...parts, asStored: isRunning || parts.asStored });
  const kept = undo.move();
  return { file: database, title: file, writtenAs: file, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}

/**
 * Whether a file is compressed, encrypted or an archive.
 * @returns undefined if the file is unreadable; opening it later reports why.
 */
export async function needsUnpacking(file: string): Promise<boolean | undefined> {
  try {
    await using handle = await open(file, 'r');
    if (!(await handle.stat()).isFile()) return undefined;
    const { buffer, bytesRead } = await handle.read(Buffer.alloc(formatProbeLengthBytes), 0, formatProbeLengthBytes, 0);
    const beginning = buffer.subarray(0, bytesRead);
    return isCompressedOrEncrypted(beginning) || isArchive(beginning);
  } catch {
    return undefined;
  }
}
