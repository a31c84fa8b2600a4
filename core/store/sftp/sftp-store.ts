import { posix } from 'node:path';
import { isValidStoredFileName, finalNameOfPartFile, assertValidStoredFileName } from '../names.ts';
import { fileMissingFailure, storeInterruptedFailure } from '../store-failure.ts';
import type { ReadRange, Store, StoredFile, WriteOptions, WriteResult } from '../store.ts';
import { raceAbort, streamUntilAborted } from '../until-aborted.ts';
import { connectSftp, type SftpServer } from './connect-sftp.ts';
import { sftpNoSuchFileCode, sftpErrorCode, type SftpConnection } from './sftp-connection.ts';
import { sftpFailure } from './sftp-failure.ts';
import { EarlyEndError, readRange } from './sftp-transfer.ts';
import { writeFile } from './write-file.ts';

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
