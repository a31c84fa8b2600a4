/** Turns any input on this machine into a plain database file. Every command that reads a snapshot comes through here. */
import { open, realpath, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Failure } from '../../core/base/errors/failure.ts';
import { streamFileChunks } from '../../core/base/files/file-bytes.ts';
import { readManifest } from '../../core/data/snapshot/manifest.ts';
import { isArchive, formatProbeLengthBytes } from '../../core/backups/unpack/read-foreign.ts';
import { isCompressedOrEncrypted } from '../../core/backups/unpack/unwrap.ts';
import { inputUnreadableFailure, type SnapshotInput } from './find-input.ts';
import { copyLiveDatabase, isLocked, wasWrittenRecently } from './live-database.ts';
import { checkManifestBeside } from './own-manifest.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { replayWalIfNeeded } from './salvaged.ts';
import { type Caveats, type PlainSnapshot, unpackSnapshotStream, type UnpackOptions } from './unpack.ts';

export interface InputOptions extends UnpackOptions, Caveats {
  readonly signal: AbortSignal;
}

/** @throws {Failure} `snapshot-changed` for the data of a busy etcd; the errors of `unpackSnapshotStream`. */
export async function openSnapshotInput(input: SnapshotInput, options: InputOptions): Promise<PlainSnapshot> {
  if (input.kind === 'stream') {
    const { bytes, title, writtenAt } = input;
    const plainSnapshot = await unpackSnapshotStream({ ...options, bytes, title, name: title, manifest: undefined });
    return { ...plainSnapshot, storedAt: writtenAt, isUndated: writtenAt === undefined };
  }
  const { file, entry } = input;
  const isPacked = await needsUnpacking(file);
  if (isPacked === undefined) return openInPlace(file);
  if (isPacked || entry !== undefined) {
    const manifest = await readManifest(file);
    options.progress.wait(`unpacking ${file}`);
    const bytes = streamFileChunks(file, options.signal);
    return {
      ...(await unpackSnapshotStream({ ...options, bytes, name: basename(file), title: file, manifest, entry })),
      timestampFile: file,
    };
  }
  const realPath = await realpath(file);
  if (basename(realPath) !== 'db' || basename(dirname(realPath)) !== 'snap') {
    return { ...openInPlace(file), ...(await checkManifestBeside(file, { ...options, warn: options.remark })) };
  }
  return await openMemberDatabase(file, join(realPath, '../../wal'), options);
}

function openInPlace(file: string): PlainSnapshot {
  return { file, title: file, timestampFile: file, [Symbol.asyncDispose]: () => Promise.resolve() };
}

async function openMemberDatabase(file: string, logFolder: string, options: InputOptions): Promise<PlainSnapshot> {
  const { terminal, progress, signal } = options;
  await using cleanup = new AsyncDisposableStack();
  const isRunning = await isLocked(file);
  let databasePath = file;
  if (isRunning || (await wasWrittenRecently(file))) {
    databasePath = cleanup.use(await PrivateTempDirectory.create((await stat(file)).size)).file('snapshot.db');
    progress.wait(`copying ${file}`);
    await copyLiveDatabase(file, databasePath, signal).catch((error: unknown) => {
      throw error instanceof Failure ? error : inputUnreadableFailure(file, error);
    });
  }
  if (isRunning) terminal.note(`etcd is still running on ${file}: reading a copy of its last commit`);
  const memberFiles = { title: file, database: databasePath, logFolder, snap: dirname(file) };
  databasePath = await replayWalIfNeeded(memberFiles, cleanup, { ...options, isRunning });
  const resources = cleanup.move();
  return {
    file: databasePath,
    title: file,
    timestampFile: file,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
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
    const header = buffer.subarray(0, bytesRead);
    return isCompressedOrEncrypted(header) || isArchive(header);
  } catch {
    return undefined;
  }
}
