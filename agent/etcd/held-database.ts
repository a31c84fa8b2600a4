import { readSync } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { constants, type ClientHttp2Session, type ClientHttp2Stream } from 'node:http2';
import { setImmediate } from 'node:timers/promises';
import { pageHeadBytes } from '../../core/bbolt/format.ts';
import { metaOf, smallestMetaPage, type Meta } from '../../core/bbolt/meta.ts';
import type { RandomAccess } from '../../core/files/source.ts';
import { BlockBuffers } from '../../core/protocol/block-buffers.ts';
import { SnapshotHash } from '../../core/snapshot/file/checksum.ts';
import { beginCall, openSession, outcomeOf } from '../grpc/session.ts';
import type { MemberEndpoint } from './member-client.ts';
import { streamBroken, joinSmall, silenceMs } from './snapshot-stream.ts';

/** Little, so that etcd is soon held back: what it has sent by then is thrown away. */
const windowBytes = 64 * 1024;
/** Well above all that may be on its way when etcd is held back: of what is smaller etcd may have sent the end, and have ended its transaction. */
const smallestBytes = 4 * 1024 * 1024;
const pieceBytes = 512 * 1024;
const mostTries = 4;
/** The page check yields this often. It shares the thread with the snapshot's stream, whose compression and writes would stall during a long turn. */
const turnMs = 0.25;

/**
 * The member's database file, while etcd holds a transaction open for us: what belongs to that transaction is not written over, so the file can be read at
 * leisure while etcd goes on writing to it. It is what etcd itself does for a snapshot; here it need not encrypt, hash and send a gigabyte.
 *
 * The transaction is that of a Snapshot call which is left unread after its beginning: etcd ends it when the call ends.
 */
export class HeldDatabase implements AsyncDisposable {
  readonly #call: Call;
  readonly #file: FileHandle;
  /** Both meta pages as etcd writes them into a snapshot. */
  #metas: Buffer = Buffer.alloc(0);
  #sizeBytes = 0;

  /**
   * The database of a member on this machine. Tried a few times: a write that comes between the transaction and the look at the file makes another of it.
   * @returns undefined as `open`.
   */
  static async of(endpoint: MemberEndpoint, signal: AbortSignal): Promise<HeldDatabase | undefined> {
    const path = await endpoint.findDatabase?.().catch(() => undefined);
    for (let tries = 0; path !== undefined && tries < mostTries; tries += 1) {
      const held = await HeldDatabase.open(endpoint, path, signal);
      if (held !== undefined) return held;
    }
    return undefined;
  }

  /** Opens a member's database file. @returns undefined if it cannot be used: then use `streamSnapshot`. @throws {Failure} `snapshot-interrupted`. */
  static async open(endpoint: MemberEndpoint, path: string, signal: AbortSignal): Promise<HeldDatabase | undefined> {
    const file = await open(path).catch(() => undefined);
    if (file === undefined) return undefined;
    const held = new HeldDatabase(file, new Call(endpoint, signal));
    let isHeld = false;
    try {
      isHeld = await held.#begin();
    } catch (thrown) {
      throw streamBroken(thrown, signal);
    } finally {
      if (!isHeld) await held[Symbol.asyncDispose]();
    }
    return isHeld ? held : undefined;
  }

  private constructor(file: FileHandle, call: Call) {
    this.#file = file;
    this.#call = call;
  }

  async #begin(): Promise<boolean> {
    const beginning = await this.#call.beginning();
    const meta = metaOf(beginning, 0, 0);
    if ('why' in meta) return false;
    this.#metas = beginning.subarray(0, 2 * meta.pageBytes);
    this.#sizeBytes = meta.pageCount * meta.pageBytes;
    return this.#sizeBytes >= smallestBytes && (await isOf(this.#file, beginning, meta));
  }

  /**
   * The database and its sha256, as `streamSnapshot` yields them. A piece is valid until the next but one is requested.
   * @param hashed what the reader hashes each piece with before it asks for the next: then it is hashed once.
   * @throws {Failure} `snapshot-interrupted`.
   */
  async *bytes(signal: AbortSignal, hashed?: SnapshotHash): AsyncGenerator<Buffer, void, undefined> {
    try {
      const hash = hashed ?? new SnapshotHash();
      const update = (piece: Buffer) => {
        if (hashed === undefined) hash.update(piece);
      };
      update(this.#metas);
      yield this.#metas;
      // The next is read while the reader is busy with one, and may still need the one before.
      const buffers = new BlockBuffers(3, pieceBytes);
      const readAt = (from: number) => {
        const reading = this.#file.read(buffers.next(), 0, Math.min(pieceBytes, this.#sizeBytes - from), from);
        // Raised in its turn.
        reading.catch(() => undefined);
        return reading;
      };
      let next = readAt(this.#metas.length);
      for (let at = this.#metas.length; at < this.#sizeBytes;) {
        signal.throwIfAborted();
        // Not left to the end, which may be minutes away for a slow reader.
        this.#call.throwIfEnded();
        const { buffer, bytesRead } = await next;
        if (bytesRead === 0) throw new Error(`its database file ends at ${at} of ${this.#sizeBytes} bytes`);
        const piece = buffer.subarray(0, bytesRead);
        at += bytesRead;
        // eslint-disable-next-line own/no-unobserved-promise -- readAt attaches a handler
        next = readAt(at);
        update(piece);
        yield piece;
      }
      await this.#call.assertOpen();
      const { sizeBytes, sha256 } = hash.finish();
      if (sizeBytes !== this.#sizeBytes) throw new Error(`${sizeBytes} of ${this.#sizeBytes} bytes were hashed`);
      yield Buffer.from(sha256, 'hex');
    } catch (thrown) {
      throw streamBroken(thrown, signal);
    }
  }

  /** For whoever reads here and there. What was read is the database's only if `assertUnchanged` says so afterwards. */
  source(): RandomAccess {
    let turnedMs = performance.now();
    return {
      name: "the member's database",
      sizeBytes: this.#sizeBytes,
      read: async (offset, lengthBytes, into = Buffer.allocUnsafe(lengthBytes)) => {
        const bytes = into.subarray(0, lengthBytes);
        // Synchronously: for a page, another thread would take longer than the page.
        let filled = offset < this.#metas.length ? this.#metas.copy(bytes, 0, offset) : 0;
        while (filled < lengthBytes) {
          const bytesRead = readSync(this.#file.fd, bytes, filled, lengthBytes - filled, offset + filled);
          if (bytesRead === 0) throw new RangeError(`the database file ends before ${offset + lengthBytes}`);
          filled += bytesRead;
        }
        if (performance.now() - turnedMs >= turnMs) {
          await setImmediate();
          this.#call.throwIfEnded();
          turnedMs = performance.now();
        }
        return bytes;
      },
      assertUnchanged: () => this.#call.assertOpen(),
      [Symbol.asyncDispose]: () => Promise.resolve(),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#call.end();
    await this.#file.close();
  }
}

/** Whether the transaction belongs to this file: one of its two metas, which etcd writes in turns, has the same number and checksum. */
async function isOf(file: FileHandle, beginning: Buffer, { pageBytes }: Meta): Promise<boolean> {
  const meta = beginning.subarray(pageHeadBytes, smallestMetaPage);
  const there = Buffer.alloc(meta.length);
  for (const page of [0, 1]) {
    await file.read(there, 0, there.length, page * pageBytes + pageHeadBytes);
    if (there.equals(meta)) return true;
  }
  return false;
}

/** A Snapshot call that is begun and then left unread. */
class Call {
  readonly #session: ClientHttp2Session;
  readonly #stream: ClientHttp2Stream;
  readonly #signal: AbortSignal;
  readonly #end = () => this.end();
  #ended: Error | undefined;

  constructor(endpoint: MemberEndpoint, signal: AbortSignal) {
    this.#session = openSession(endpoint, windowBytes);
    this.#stream = beginCall(this.#session, '/etcdserverpb.Maintenance/Snapshot', Buffer.alloc(0));
    void outcomeOf(this.#stream).then((error) => {
      this.#ended = error ?? new Error('etcd ended the transaction before everything was read');
    });
    this.#signal = signal;
    signal.addEventListener('abort', this.#end, { once: true });
  }

  /** The first pages, with both metas among them; fewer bytes where the database is smaller. */
  async beginning(): Promise<Buffer> {
    this.#stream.setTimeout(silenceMs, () => {
      this.#stream.destroy(new Error(`etcd sent nothing for ${silenceMs / 1000} s`));
    });
    const first = await joinSmall(this.#stream).next();
    this.#stream.setTimeout(0);
    return first.value ?? Buffer.alloc(0);
  }

  /** @throws {Error} what has ended the transaction, as far as it is known here. */
  throwIfEnded(): void {
    if (this.#ended !== undefined) throw this.#ended;
  }

  /** Checks with a ping that etcd still holds the transaction. @throws {Error} what ended it. */
  async assertOpen(): Promise<void> {
    const ponged = Promise.withResolvers<undefined>();
    const silent = setTimeout(() => this.#session.destroy(), silenceMs);
    try {
      this.#session.ping((error) => (error === null ? ponged.resolve(undefined) : ponged.reject(error)));
      await ponged.promise;
    } finally {
      clearTimeout(silent);
    }
    // What arrived before the answer has been told to its listeners by then.
    await setImmediate();
    this.throwIfEnded();
  }

  end(): void {
    this.#signal.removeEventListener('abort', this.#end);
    this.#stream.close(constants.NGHTTP2_CANCEL);
    this.#session.destroy();
  }
}
