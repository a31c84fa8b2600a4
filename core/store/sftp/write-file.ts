import { posix } from 'node:path';
import { Failure } from '../../failure.ts';
import { requireRoom, type Room } from '../../files/room.ts';
import { partNameFor } from '../names.ts';
import { fileExists, storeFull, storeInterrupted } from '../store-failure.ts';
import type { WriteOptions, Written } from '../store.ts';
import { aWhileAfter, raced, untilAborted } from '../until-aborted.ts';
import { WatchedSource } from '../watched-source.ts';
import { noSuchFile, sftpCode, type SftpConnection } from './sftp-connection.ts';
import { sftpDirectoryMissing, sftpFailure } from './sftp-failure.ts';
import { writeAll } from './sftp-transfer.ts';

/** SFTP's status for whatever it has no other for. */
const failure = 4;
const tidyMs = 10_000;
const nameWithinMs = 3_000;
/** What is less is read back before a program has begun. */
const worthAskingBytes = 16 * 1024 ** 2;
/** One that reads or hashes more slowly is not waited for. */
const slowestBytesPerMs = 50_000;
/** Less than this is no room: a directory entry or a few blocks are always left. */
const noRoomBytes = 1024 * 1024;

export interface SftpPlace {
  readonly connection: SftpConnection;
  /** Of the store. */
  readonly url: string;
  readonly directory: string;
  readonly name: string;
}

/** A file comes to be: hidden, 0600 and of this writer alone; under its name when it is complete and on the disk. */
export async function writeFile(
  place: SftpPlace,
  bytes: AsyncIterable<Buffer>,
  { replace = false, expectedBytes = 0 }: WriteOptions,
  signal: AbortSignal,
): Promise<Written> {
  const { connection, url, directory, name } = place;
  const source = new WatchedSource(untilAborted(bytes, signal));
  const path = posix.join(directory, name);
  const part = posix.join(directory, partNameFor(name));
  let handle: Buffer | undefined;
  try {
    // Said at once, not after gigabytes.
    if (!replace && (await raced(connection.statIfThere(path), signal)) !== undefined) throw fileExists(url, name);
    handle = await raced(openPart(place, part), signal);
    requireRoom(await raced(roomOnServer(place), signal), { bytes: expectedBytes }, (why) => storeFull(place.url, why));
    const sizeBytes = await raced(writeAll(connection, handle, source.bytes()), signal);
    // While the server's disk is busy, its processor has time.
    const digesting =
      // eslint-disable-next-line own/no-unobserved-promise -- never rejects
      sizeBytes < worthAskingBytes ? undefined : digestThere(connection, { path: part, sizeBytes }, signal);
    await raced(connection.sync(handle) ?? Promise.resolve(), signal);
    const sha256 = await digesting;
    await raced(connection.closeFile(handle), signal);
    handle = undefined;
    signal.throwIfAborted();
    // What has begun to get its name is given a moment: nobody would know whether it has one.
    using patient = aWhileAfter(signal, nameWithinMs);
    const naming = replace ? replaceBy(connection, part, path) : nameOnce(place, part, path);
    const exclusive = await raced(naming, patient.signal);
    await raced(connection.syncDirectory(directory), patient.signal);
    return { sizeBytes, exclusive, ...(sha256 === undefined ? {} : { sha256 }) };
  } catch (thrown) {
    // A name that was given before the connection broke stays: the part has gone with it.
    const failed = await writeFailure(place, thrown);
    await takeAway(connection, handle, part);
    signal.throwIfAborted();
    if (source.broken !== undefined) throw source.broken.cause;
    throw failed;
  }
}

/** New, of this writer alone; its directory is made where that alone is missing. */
async function openPart({ connection, url, directory }: SftpPlace, part: string): Promise<Buffer> {
  try {
    return await connection.openFile(part, 'wx');
  } catch (thrown) {
    if (sftpCode(thrown) !== noSuchFile) throw thrown;
  }
  await connection.makeDirectory(directory).catch((thrown: unknown) => {
    if (sftpCode(thrown) === noSuchFile) throw sftpDirectoryMissing(url, thrown);
    // Another has made it meanwhile: opening tells.
    if (sftpCode(thrown) !== failure) throw thrown;
  });
  return await connection.openFile(part, 'wx');
}

/** Unknown where the server lacks OpenSSH's statvfs extension. */
async function roomOnServer({ connection, directory }: SftpPlace): Promise<Room> {
  return { freeBytes: await connection.freeBytes(directory)?.catch(() => undefined) };
}

/**
 * As the server itself computes it: three times as quick as reading it back. Many servers run no commands, and some have no such program. A path that some shell might read in another way
 * is not asked for.
 */
async function digestThere(
  connection: SftpConnection,
  { path, sizeBytes }: { readonly path: string; readonly sizeBytes: number },
  signal: AbortSignal,
): Promise<string | undefined> {
  const within = AbortSignal.any([signal, AbortSignal.timeout(10_000 + Math.ceil(sizeBytes / slowestBytesPerMs))]);
  if (!/^[\w./@+:-]+$/.test(path) || path.startsWith('-')) return undefined;
  const said = await raced(connection.output(`openssl dgst -sha256 -r ${path}`), within).catch(() => '');
  return /^([0-9a-f]{64}) /.exec(said)?.[1];
}

async function replaceBy(connection: SftpConnection, part: string, path: string): Promise<Written['exclusive']> {
  const replacing = connection.replace(part, path);
  if (replacing !== undefined) await replacing;
  else {
    // Without OpenSSH's extension nothing replaces in one step: for a moment there is none.
    await connection.delete(path);
    await connection.rename(part, path);
  }
  return 'by-store';
}

/** A hard link replaces nothing. Where there are none: the standard says the same of a rename, and not every server has read it. */
async function nameOnce(
  { connection, url, name }: SftpPlace,
  part: string,
  path: string,
): Promise<Written['exclusive']> {
  const linked = await connection.hardLink(part, path)?.then(
    () => true,
    (thrown: unknown) => {
      if (sftpCode(thrown) === undefined) throw thrown;
      return false;
    },
  );
  if (linked === true) {
    await connection.delete(part);
    return 'by-store';
  }
  if ((await connection.statIfThere(path)) !== undefined) throw fileExists(url, name);
  await connection.rename(part, path);
  return 'by-looking';
}

/** Never rejects. What cannot be taken away, since the connection is gone, is for `sweep`. */
async function takeAway(connection: SftpConnection, handle: Buffer | undefined, part: string): Promise<void> {
  if (!connection.open) return;
  const tidying = (async () => {
    if (handle !== undefined) await connection.closeFile(handle).catch(() => undefined);
    await connection.delete(part);
  })();
  await raced(tidying, AbortSignal.timeout(tidyMs)).catch(() => undefined);
}

/** A full disk is said as `Failure`, like everything: its room tells. */
async function writeFailure({ connection, url, directory, name }: SftpPlace, thrown: unknown): Promise<Failure> {
  if (thrown instanceof Failure) return thrown;
  const doing = `writing ${name} to`;
  if (sftpCode(thrown) === noSuchFile)
    return storeInterrupted(url, doing, 'the partial file was deleted in the meantime', thrown);
  const asked = sftpCode(thrown) === failure && connection.open ? connection.freeBytes(directory) : undefined;
  const freeBytes = asked && (await raced(asked, AbortSignal.timeout(tidyMs)).catch(() => undefined));
  if (freeBytes !== undefined && freeBytes < noRoomBytes) return storeFull(url, `${freeBytes} bytes are free`, thrown);
  return sftpFailure(url, doing, thrown, connection.open);
}
