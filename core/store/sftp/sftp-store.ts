import { posix } from 'node:path';
import { Failure } from '../../failure.ts';
import { requireFreeSpace, type FreeSpace } from '../../files/room.ts';
import { isValidStoredFileName, finalNameOfPartFile, assertValidStoredFileName, uniquePartFileName } from '../names.ts';
import { fileMissingFailure, storeInterruptedFailure, fileExistsRefusal, storeFullFailure } from '../store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { raceAbort, streamUntilAborted, withAbortGracePeriod } from '../until-aborted.ts';
import { ErrorTrackingSource } from '../watched-source.ts';
import { connectSftp, type SftpServer } from './connect-sftp.ts';
import {
  sftpNoSuchFileCode,
  sftpErrorCode,
  type SftpConnection,
  sftpFailure,
  sftpDirectoryMissingFailure,
} from './sftp-connection.ts';
import { EarlyEndError, readRange, writeAll } from './sftp-transfer.ts';

/** A directory on an SSH server. Uses one connection, opened lazily and reopened if it breaks. */
export class SftpStore implements Store {
  readonly url: string;
  readonly locality = 'shared';
  readonly #server: SftpServer;
  readonly #directory: string;
  /** The store whose connection a subfolder uses. */
  readonly #parent: SftpStore | undefined;
  #connection: Promise<SftpConnection> | undefined;

  constructor(server: SftpServer, parent?: SftpStore) {
    this.#parent = parent;
    this.#server = server;
    this.url = server.place.url;
    this.#directory = server.place.path;
  }

  async *list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    for await (const { name, isFile, sizeBytes, modifiedAt } of this.#entries(signal))
      if (isFile && isValidStoredFileName(name)) yield { name, sizeBytes, modifiedAt };
    signal.throwIfAborted();
  }

  async *subfolders(signal: AbortSignal): AsyncGenerator<Store> {
    for await (const { name, isFolder } of this.#entries(signal)) {
      if (!isFolder || !isValidStoredFileName(name)) continue;
      const place = { ...this.#server.place, url: `${this.url}/${name}`, path: this.#path(name) };
      yield new SftpStore({ ...this.#server, place }, this);
    }
  }

  async isThere(signal: AbortSignal): Promise<boolean> {
    return await this.#with('look into', signal, (connection) => connection.isThere(this.#directory));
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    return await this.#with('look into', signal, async (connection) => {
      const file = await connection.statIfThere(this.#path(name));
      if (file?.isFile !== true) throw fileMissingFailure(this.url, name);
      return { name, sizeBytes: file.sizeBytes, modifiedAt: file.modifiedAt };
    });
  }

  async *read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    const { sizeBytes } = await this.stat(name, signal);
    const fromBytes = range?.offsetBytes ?? 0;
    const toBytes = Math.min(sizeBytes, range?.lengthBytes === undefined ? sizeBytes : fromBytes + range.lengthBytes);
    if (fromBytes >= toBytes) return;
    const connection = await this.#connect(signal);
    const doing = `reading ${name} from`;
    let handle: Buffer | undefined;
    try {
      handle = await raceAbort(connection.openFile(this.#path(name), 'r'), signal);
      yield* streamUntilAborted(readRange(connection, handle, { fromBytes, toBytes }), signal);
    } catch (thrown) {
      signal.throwIfAborted();
      if (handle === undefined && sftpErrorCode(thrown) === sftpNoSuchFileCode)
        throw fileMissingFailure(this.url, name);
      if (thrown instanceof EarlyEndError) throw storeInterruptedFailure(this.url, doing, thrown.message, thrown);
      throw sftpFailure(this.url, doing, thrown, connection.open);
    } finally {
      if (handle !== undefined) void connection.closeFile(handle).catch(() => undefined);
    }
  }

  async write(
    name: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    assertValidStoredFileName(name);
    const connection = await this.#connect(signal);
    return await writeFile({ connection, url: this.url, directory: this.#directory, name }, bytes, options, signal);
  }

  async delete(name: string, signal: AbortSignal): Promise<void> {
    assertValidStoredFileName(name);
    await this.#with('delete from', signal, async (connection) => {
      await connection.delete(this.#path(name));
      await connection.syncDirectory(this.#directory);
    });
  }

  async sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    let gone = 0;
    for await (const { name, isFile, modifiedAt } of this.#entries(signal)) {
      const file = finalNameOfPartFile(name);
      if (!isFile || file === undefined || isOurs?.(file) === false) continue;
      if (Date.now() - modifiedAt.getTime() < olderThanMs) continue;
      await this.#with('clean up', signal, (connection) => connection.delete(this.#path(name)));
      gone += 1;
    }
    return gone;
  }

  async close(): Promise<void> {
    const connection = this.#connection;
    this.#connection = undefined;
    (await connection?.catch(() => undefined))?.end();
  }

  async *#entries(signal: AbortSignal) {
    const connection = await this.#connect(signal);
    let handle: Buffer | undefined;
    try {
      handle = await raceAbort(connection.openDirectory(this.#directory), signal);
      for (;;) {
        const page = await raceAbort(connection.readDirectory(handle), signal);
        if (page === undefined) return;
        yield* page;
        signal.throwIfAborted();
      }
    } catch (thrown) {
      signal.throwIfAborted();
      // A missing directory just means nothing was written yet. A missing parent means the path is wrong.
      if (
        handle === undefined &&
        sftpErrorCode(thrown) === sftpNoSuchFileCode &&
        (await raceAbort(connection.isThere(posix.dirname(this.#directory)), signal))
      )
        return;
      throw sftpFailure(this.url, 'list', thrown, connection.open);
    } finally {
      if (handle !== undefined) void connection.closeFile(handle).catch(() => undefined);
    }
  }

  #path(name: string): string {
    return posix.join(this.#directory, name);
  }

  async #connect(signal: AbortSignal): Promise<SftpConnection> {
    signal.throwIfAborted();
    if (this.#parent !== undefined) return await this.#parent.#connect(signal);
    // The pending connection is shared, so an abort ends only our wait for it.
    const known = await raceAbort(this.#connection?.catch(() => undefined) ?? Promise.resolve(undefined), signal);
    if (known?.open === true) return known;
    this.#connection = connectSftp(this.#server, signal);
    this.#connection.catch(() => undefined);
    return await this.#connection;
  }

  async #with<Result>(
    doing: string,
    signal: AbortSignal,
    act: (connection: SftpConnection) => Promise<Result>,
  ): Promise<Result> {
    const connection = await this.#connect(signal);
    try {
      return await raceAbort(act(connection), signal);
    } catch (thrown) {
      signal.throwIfAborted();
      throw sftpFailure(this.url, doing, thrown, connection.open);
    }
  }
}

/** SFTP's generic error status. */
const failure = 4;
const tidyMs = 10_000;
const nameWithinMs = 3_000;
/** Smaller files are faster to read back than to hash with a remote command. */
const worthAskingBytes = 16 * 1024 ** 2;
/** Don't wait for a server that hashes more slowly than this. */
const slowestBytesPerMs = 50_000;
/** Less free space than this counts as full: a few blocks always remain. */
const noRoomBytes = 1024 * 1024;

interface SftpWriteTarget {
  readonly connection: SftpConnection;
  /** The store's URL. */
  readonly url: string;
  readonly directory: string;
  readonly name: string;
}

/** Writes to a hidden, unique part file (0600), which gets its final name once it is complete and synced. */
async function writeFile(
  place: SftpWriteTarget,
  bytes: AsyncIterable<Buffer>,
  { replace = false, expectedBytes = 0 }: WriteOptions,
  signal: AbortSignal,
): Promise<WriteResult> {
  const { connection, url, directory, name } = place;
  const source = new ErrorTrackingSource(streamUntilAborted(bytes, signal));
  const path = posix.join(directory, name);
  const part = posix.join(directory, uniquePartFileName(name));
  let handle: Buffer | undefined;
  try {
    // Fail early rather than after gigabytes.
    if (!replace && (await raceAbort(connection.statIfThere(path), signal)) !== undefined)
      throw fileExistsRefusal(url, name);
    handle = await raceAbort(openPart(place, part), signal);
    requireFreeSpace(await raceAbort(roomOnServer(place), signal), { bytes: expectedBytes }, (why) =>
      storeFullFailure(place.url, why),
    );
    const sizeBytes = await raceAbort(writeAll(connection, handle, source.bytes()), signal);
    // Let the server hash the file while its disk syncs.
    // Cannot reject unobserved: it never rejects.
    const digesting =
      sizeBytes < worthAskingBytes ? undefined : digestThere(connection, { path: part, sizeBytes }, signal);
    await raceAbort(connection.sync(handle) ?? Promise.resolve(), signal);
    const sha256 = await digesting;
    await raceAbort(connection.closeFile(handle), signal);
    handle = undefined;
    signal.throwIfAborted();
    // After an abort, give the rename a moment to finish. Otherwise its outcome would be unknown.
    using patient = withAbortGracePeriod(signal, nameWithinMs);
    const naming = replace ? replaceBy(connection, part, path) : nameOnce(place, part, path);
    const exclusive = await raceAbort(naming, patient.signal);
    await raceAbort(connection.syncDirectory(directory), patient.signal);
    return { sizeBytes, exclusive, ...(sha256 === undefined ? {} : { sha256 }) };
  } catch (thrown) {
    // If the rename succeeded before the connection broke, the file stays and the part is already gone.
    const failed = await writeFailure(place, thrown);
    await takeAway(connection, handle, part);
    signal.throwIfAborted();
    if (source.broken !== undefined) throw source.broken.cause;
    throw failed;
  }
}

/** Creates the part file exclusively, and its directory if only that is missing. */
async function openPart({ connection, url, directory }: SftpWriteTarget, part: string): Promise<Buffer> {
  try {
    return await connection.openFile(part, 'wx');
  } catch (thrown) {
    if (sftpErrorCode(thrown) !== sftpNoSuchFileCode) throw thrown;
  }
  await connection.makeDirectory(directory).catch((thrown: unknown) => {
    if (sftpErrorCode(thrown) === sftpNoSuchFileCode) throw sftpDirectoryMissingFailure(url, thrown);
    // Another writer may have created it. The open below will tell.
    if (sftpErrorCode(thrown) !== failure) throw thrown;
  });
  return await connection.openFile(part, 'wx');
}

/** The server's free space. Unknown if the server lacks OpenSSH's statvfs extension. */
async function roomOnServer({ connection, directory }: SftpWriteTarget): Promise<FreeSpace> {
  return { freeBytes: await connection.freeBytes(directory)?.catch(() => undefined) };
}

/**
 * Has the server compute the sha256, which is three times faster than reading the file back. Returns undefined if the
 * server can't run the command, or if the path is not shell-safe.
 */
async function digestThere(
  connection: SftpConnection,
  { path, sizeBytes }: { readonly path: string; readonly sizeBytes: number },
  signal: AbortSignal,
): Promise<string | undefined> {
  const within = AbortSignal.any([signal, AbortSignal.timeout(10_000 + Math.ceil(sizeBytes / slowestBytesPerMs))]);
  if (!/^[\w./@+:-]+$/.test(path) || path.startsWith('-')) return undefined;
  const said = await raceAbort(connection.output(`openssl dgst -sha256 -r ${path}`), within).catch(() => '');
  return /^([0-9a-f]{64}) /.exec(said)?.[1];
}

async function replaceBy(connection: SftpConnection, part: string, path: string): Promise<WriteResult['exclusive']> {
  const replacing = connection.replace(part, path);
  if (replacing !== undefined) await replacing;
  else {
    // Without OpenSSH's extension there is no atomic replace, so the file is briefly missing.
    await connection.delete(path);
    await connection.rename(part, path);
  }
  return 'by-store';
}

/**
 * Gives the part file its final name without overwriting, preferably with a hard link. The fallback, a rename, checks
 * for an existing file first, because some servers overwrite even though the standard forbids it.
 */
async function nameOnce(
  { connection, url, name }: SftpWriteTarget,
  part: string,
  path: string,
): Promise<WriteResult['exclusive']> {
  const linked = await connection.hardLink(part, path)?.then(
    () => true,
    (thrown: unknown) => {
      if (sftpErrorCode(thrown) === undefined) throw thrown;
      return false;
    },
  );
  if (linked === true) {
    await connection.delete(part);
    return 'by-store';
  }
  if ((await connection.statIfThere(path)) !== undefined) throw fileExistsRefusal(url, name);
  await connection.rename(part, path);
  return 'by-looking';
}

/** Deletes the part file. Never rejects: if the connection is gone, `sweep` removes it later. */
async function takeAway(connection: SftpConnection, handle: Buffer | undefined, part: string): Promise<void> {
  if (!connection.open) return;
  const tidying = (async () => {
    if (handle !== undefined) await connection.closeFile(handle).catch(() => undefined);
    await connection.delete(part);
  })();
  await raceAbort(tidying, AbortSignal.timeout(tidyMs)).catch(() => undefined);
}

/** A full disk gives only the generic "Failure" status, so check the free space. */
async function writeFailure({ connection, url, directory, name }: SftpWriteTarget, thrown: unknown): Promise<Failure> {
  if (thrown instanceof Failure) return thrown;
  const doing = `writing ${name} to`;
  if (sftpErrorCode(thrown) === sftpNoSuchFileCode)
    return storeInterruptedFailure(url, doing, 'the partial file was deleted in the meantime', thrown);
  const asked = sftpErrorCode(thrown) === failure && connection.open ? connection.freeBytes(directory) : undefined;
  const freeBytes = asked && (await raceAbort(asked, AbortSignal.timeout(tidyMs)).catch(() => undefined));
  if (freeBytes !== undefined && freeBytes < noRoomBytes)
    return storeFullFailure(url, `${freeBytes} bytes are free`, thrown);
  return sftpFailure(url, doing, thrown, connection.open);
}
