import { posix } from 'node:path';
import { Deadline } from '../../../base/time/deadline.ts';
import { Failure } from '../../../base/errors/failure.ts';
import { requireFreeSpace, type FreeSpace } from '../../../base/files/free-space.ts';
import { isValidStoredFileName, finalNameOfPartFile, assertValidStoredFileName, uniquePartFileName } from '../names.ts';
import { fileMissingFailure, storeInterruptedFailure, fileExistsRefusal, storeFullFailure } from '../store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { raceAbort, streamUntilAborted, withAbortGracePeriod } from '../../../base/async/abort.ts';
import { ErrorTrackingSource } from '../error-tracking-source.ts';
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
  /** Set if this store is a subfolder, which shares its parent's connection. */
  readonly #parent: SftpStore | undefined;
  #connection: SftpConnection | undefined;
  /** The login in progress, which concurrent calls share. */
  #login: Promise<SftpConnection> | undefined;
  readonly #closing = new AbortController();

  constructor(server: SftpServer, parent?: SftpStore) {
    this.#parent = parent;
    this.#server = server;
    this.url = server.storeUrl.url;
    this.#directory = server.storeUrl.path;
  }

  async *list(signal: AbortSignal): AsyncGenerator<StoredFile> {
    for await (const { name, isFile, sizeBytes, modifiedAt } of this.#readEntries(signal)) {
      if (isFile && isValidStoredFileName(name)) yield { name, sizeBytes, modifiedAt };
    }
    signal.throwIfAborted();
  }

  async *subfolders(signal: AbortSignal): AsyncGenerator<Store> {
    for await (const { name, isFolder } of this.#readEntries(signal)) {
      if (!isFolder || !isValidStoredFileName(name)) continue;
      const storeUrl = { ...this.#server.storeUrl, url: `${this.url}/${name}`, path: this.#path(name) };
      yield new SftpStore({ ...this.#server, storeUrl }, this);
    }
  }

  async exists(signal: AbortSignal): Promise<boolean> {
    return await this.#withConnection('look into', signal, (connection) => connection.exists(this.#directory));
  }

  async stat(name: string, signal: AbortSignal): Promise<StoredFile> {
    assertValidStoredFileName(name);
    return await this.#withConnection('look into', signal, async (connection) => {
      const file = await connection.statIfExists(this.#path(name));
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
    const action = `reading ${name} from`;
    let handle: Buffer | undefined;
    try {
      handle = await raceAbort(connection.openFile(this.#path(name), 'r'), signal);
      yield* streamUntilAborted(readRange(connection, handle, { fromBytes, toBytes }), signal);
    } catch (error) {
      signal.throwIfAborted();
      if (handle === undefined && sftpErrorCode(error) === sftpNoSuchFileCode) throw fileMissingFailure(this.url, name);
      if (error instanceof EarlyEndError) throw storeInterruptedFailure(this.url, action, error.message, error);
      throw sftpFailure(this.url, action, error, connection.isOpen);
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
    await this.#withConnection('delete from', signal, async (connection) => {
      await connection.delete(this.#path(name));
      await connection.syncDirectory(this.#directory);
    });
  }

  async sweep(olderThanMs: number, signal: AbortSignal, isOurs?: (name: string) => boolean): Promise<number> {
    let deletedCount = 0;
    for await (const { name, isFile, modifiedAt } of this.#readEntries(signal)) {
      const finalName = finalNameOfPartFile(name);
      if (!isFile || finalName === undefined || isOurs?.(finalName) === false) continue;
      if (Date.now() - modifiedAt.getTime() < olderThanMs) continue;
      await this.#withConnection('clean up', signal, (connection) => connection.delete(this.#path(name)));
      deletedCount += 1;
    }
    return deletedCount;
  }

  async close(): Promise<void> {
    this.#closing.abort();
    await this.#login?.catch(() => undefined);
    this.#connection?.end();
  }

  async *#readEntries(signal: AbortSignal) {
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
    } catch (error) {
      signal.throwIfAborted();
      // A missing directory just means nothing was written yet. A missing parent means the path is wrong.
      if (
        handle === undefined &&
        sftpErrorCode(error) === sftpNoSuchFileCode &&
        (await raceAbort(connection.exists(posix.dirname(this.#directory)), signal))
      ) {
        return;
      }
      throw sftpFailure(this.url, 'list', error, connection.isOpen);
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
    if (this.#connection?.isOpen === true) return this.#connection;
    // Other callers may be waiting for the same login, so an abort only stops our wait.
    return await raceAbort((this.#login ??= this.#logIn()), signal);
  }

  async #logIn(): Promise<SftpConnection> {
    // If only the SFTP session has ended, its SSH connection is still open.
    this.#connection?.end();
    try {
      this.#connection = await connectSftp(this.#server, this.#closing.signal);
      return this.#connection;
    } finally {
      this.#login = undefined;
    }
  }

  async #withConnection<Result>(
    action: string,
    signal: AbortSignal,
    operation: (connection: SftpConnection) => Promise<Result>,
  ): Promise<Result> {
    const connection = await this.#connect(signal);
    try {
      return await raceAbort(operation(connection), signal);
    } catch (error) {
      signal.throwIfAborted();
      throw sftpFailure(this.url, action, error, connection.isOpen);
    }
  }
}

/** SFTP's generic error status. */
const genericFailureCode = 4;
const cleanupTimeoutMs = 10_000;
const renameGraceMs = 3_000;
/** Smaller files are faster to read back than to hash with a remote command. */
const minRemoteHashBytes = 16 * 1024 ** 2;
/** Don't wait for a server that hashes more slowly than this. */
const minHashBytesPerMs = 50_000;
/** A disk with less free space than this counts as full. Even a full disk has a few free blocks. */
const minFreeBytes = 1024 * 1024;

interface SftpWriteTarget {
  readonly connection: SftpConnection;
  /** The store's URL. */
  readonly url: string;
  readonly directory: string;
  readonly name: string;
}

/** Writes to a hidden, unique part file (0600), which gets its final name once it is complete and synced. */
async function writeFile(
  target: SftpWriteTarget,
  bytes: AsyncIterable<Buffer>,
  { replace = false, expectedBytes = 0 }: WriteOptions,
  signal: AbortSignal,
): Promise<WriteResult> {
  const { connection, url, directory, name } = target;
  const source = new ErrorTrackingSource(streamUntilAborted(bytes, signal));
  const path = posix.join(directory, name);
  const partPath = posix.join(directory, uniquePartFileName(name));
  let handle: Buffer | undefined;
  try {
    // If the file already exists, fail now rather than after uploading gigabytes.
    if (!replace && (await raceAbort(connection.statIfExists(path), signal)) !== undefined) {
      throw fileExistsRefusal(url, name);
    }
    handle = await raceAbort(createPartFile(target, partPath), signal);
    requireFreeSpace(await raceAbort(readFreeSpace(target), signal), { bytes: expectedBytes }, (why) =>
      storeFullFailure(target.url, why),
    );
    const sizeBytes = await raceAbort(writeAll(connection, handle, source.bytes()), signal);
    // Let the server hash the file while its disk syncs.
    // Cannot reject unobserved: `hashOnServer` never rejects.
    const pendingDigest =
      sizeBytes < minRemoteHashBytes ? undefined : hashOnServer(connection, { path: partPath, sizeBytes }, signal);
    await raceAbort(connection.sync(handle) ?? Promise.resolve(), signal);
    const sha256 = await pendingDigest;
    await raceAbort(connection.closeFile(handle), signal);
    handle = undefined;
    signal.throwIfAborted();
    // After an abort, give the rename a moment to finish. Otherwise its outcome would be unknown.
    using gracePeriod = withAbortGracePeriod(signal, renameGraceMs);
    const pendingRename = replace
      ? renameOverwriting(connection, partPath, path)
      : renameExclusively(target, partPath, path);
    const overwriteProtection = await raceAbort(pendingRename, gracePeriod.signal);
    await raceAbort(connection.syncDirectory(directory), gracePeriod.signal);
    return { sizeBytes, exclusive: overwriteProtection, ...(sha256 === undefined ? {} : { sha256 }) };
  } catch (error) {
    // If the rename succeeded before the connection broke, the finished file stays, and there is no part file to
    // delete.
    const writeError = await toWriteFailure(target, error);
    await deletePartFile(connection, handle, partPath);
    signal.throwIfAborted();
    if (source.failure !== undefined) throw source.failure.cause;
    throw writeError;
  }
}

/** Creates the part file exclusively. Also creates the store's directory if needed, but not its parents. */
async function createPartFile({ connection, url, directory }: SftpWriteTarget, partPath: string): Promise<Buffer> {
  try {
    return await connection.openFile(partPath, 'wx');
  } catch (error) {
    if (sftpErrorCode(error) !== sftpNoSuchFileCode) throw error;
  }
  await connection.makeDirectory(directory).catch((error: unknown) => {
    if (sftpErrorCode(error) === sftpNoSuchFileCode) throw sftpDirectoryMissingFailure(url, error);
    // A generic error may mean that another writer just created the directory, so try opening the file anyway.
    if (sftpErrorCode(error) !== genericFailureCode) throw error;
  });
  return await connection.openFile(partPath, 'wx');
}

/** The server's free space. Unknown if the server lacks OpenSSH's statvfs extension. */
async function readFreeSpace({ connection, directory }: SftpWriteTarget): Promise<FreeSpace> {
  return { freeBytes: await connection.freeBytes(directory)?.catch(() => undefined) };
}

/**
 * Has the server compute the sha256, which is three times faster than reading the file back. Returns undefined if the
 * server can't run the command, or if the path is not shell-safe.
 */
async function hashOnServer(
  connection: SftpConnection,
  { path, sizeBytes }: { readonly path: string; readonly sizeBytes: number },
  signal: AbortSignal,
): Promise<string | undefined> {
  using deadline = new Deadline(10_000 + Math.ceil(sizeBytes / minHashBytesPerMs), signal);
  if (!/^[\w./@+:-]+$/.test(path) || path.startsWith('-')) return undefined;
  const output = await raceAbort(connection.output(`openssl dgst -sha256 -r ${path}`), deadline.signal).catch(() => '');
  return /^([0-9a-f]{64}) /.exec(output)?.[1];
}

async function renameOverwriting(
  connection: SftpConnection,
  partPath: string,
  path: string,
): Promise<WriteResult['exclusive']> {
  const atomicRename = connection.replace(partPath, path);
  if (atomicRename !== undefined) await atomicRename;
  else {
    // Without OpenSSH's extension there is no atomic replace, so the file is briefly missing.
    await connection.delete(path);
    await connection.rename(partPath, path);
  }
  return 'by-store';
}

/**
 * Gives the part file its final name without overwriting, preferably with a hard link. The fallback, a rename, checks
 * for an existing file first, because some servers overwrite even though the standard forbids it.
 */
async function renameExclusively(
  { connection, url, name }: SftpWriteTarget,
  partPath: string,
  path: string,
): Promise<WriteResult['exclusive']> {
  const isLinked = await connection.hardLink(partPath, path)?.then(
    () => true,
    (error: unknown) => {
      if (sftpErrorCode(error) === undefined) throw error;
      return false;
    },
  );
  // Older versions of rclone's server acknowledge a link without making it. Deleting the part file would lose the data.
  const [partFile, namedFile] = await Promise.all([connection.statIfExists(partPath), connection.statIfExists(path)]);
  if (isLinked === true && namedFile !== undefined && namedFile.sizeBytes === (partFile ?? namedFile).sizeBytes) {
    await connection.delete(partPath);
    return 'by-store';
  }
  if (namedFile !== undefined) throw fileExistsRefusal(url, name);
  await connection.rename(partPath, path);
  return 'by-looking';
}

/** Deletes the part file. Never rejects: if the connection is gone, `sweep` removes it later. */
async function deletePartFile(connection: SftpConnection, handle: Buffer | undefined, partPath: string): Promise<void> {
  if (!connection.isOpen) return;
  const cleanup = (async () => {
    if (handle !== undefined) await connection.closeFile(handle).catch(() => undefined);
    await connection.delete(partPath);
  })();
  await raceAbort(cleanup, AbortSignal.timeout(cleanupTimeoutMs)).catch(() => undefined);
}

/**
 * Converts a write error to a Failure. SFTP has only a generic status for a full disk, so we check the free space to
 * detect that case.
 */
async function toWriteFailure({ connection, url, directory, name }: SftpWriteTarget, error: unknown): Promise<Failure> {
  if (error instanceof Failure) return error;
  const action = `writing ${name} to`;
  if (sftpErrorCode(error) === sftpNoSuchFileCode) {
    return storeInterruptedFailure(url, action, 'the partial file was deleted in the meantime', error);
  }
  const freeSpaceRequest =
    sftpErrorCode(error) === genericFailureCode && connection.isOpen ? connection.freeBytes(directory) : undefined;
  const freeBytes =
    freeSpaceRequest &&
    (await raceAbort(freeSpaceRequest, AbortSignal.timeout(cleanupTimeoutMs)).catch(() => undefined));
  if (freeBytes !== undefined && freeBytes < minFreeBytes) {
    return storeFullFailure(url, `${freeBytes} bytes are free`, error);
  }
  return sftpFailure(url, action, error, connection.isOpen);
}
