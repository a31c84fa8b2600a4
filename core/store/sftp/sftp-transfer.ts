/** Pipelined reads and writes. Sequential requests would each cost a network round trip. */
import type { SftpConnection } from './sftp-connection.ts';

/** The most that OpenSSH before 8.5 returns per read. ssh2 splits requests that are too large for the server. */
const readBytes = 64 * 1024;
const readsAtOnce = 48;
/**
 * The size of one write: with its request header, it fits in four SSH packets. OpenSSH accepts 255 KiB, and ssh2 splits
 * requests for other servers.
 */
const writeBytes = 4 * 32 * 1024 - 512;
/** 3 MiB in flight: enough for 250 Mbit/s at 100 ms latency. */
const writesAtOnce = 24;

/**
 * Writes a stream to an open file and waits until the server has acknowledged all of it.
 * @returns the number of bytes written.
 * @throws errors from `bytes` or ssh2.
 */
export async function writeAll(
  connection: SftpConnection,
  handle: Buffer,
  bytes: AsyncIterable<Buffer>,
): Promise<number> {
  const writes = new WritesUnderWay(connection, handle);
  try {
    let buffer = await writes.takeBuffer();
    let filledBytes = 0;
    for await (const chunk of bytes)
      for (let at = 0; at < chunk.length;) {
        const copiedBytes = chunk.copy(buffer, filledBytes, at);
        at += copiedBytes;
        filledBytes += copiedBytes;
        if (filledBytes < buffer.length) continue;
        writes.send(buffer, filledBytes);
        buffer = await writes.takeBuffer();
        filledBytes = 0;
      }
    if (filledBytes > 0) writes.send(buffer, filledBytes);
  } finally {
    await writes.ended();
  }
  writes.throwFailure();
  return writes.sentBytes;
}

/** The writes in flight. Each has its own buffer, which ssh2 needs until the server acknowledges the write. */
class WritesUnderWay {
  sentBytes = 0;
  readonly #connection: SftpConnection;
  readonly #handle: Buffer;
  readonly #free: Buffer[] = [];
  #buffers = 0;
  #underWay = 0;
  #failure: Error | undefined;
  /** Wakes the caller that is waiting for a write to finish. */
  #waiting: (() => void) | undefined;

  constructor(connection: SftpConnection, handle: Buffer) {
    this.#connection = connection;
    this.#handle = handle;
  }

  /** Waits for a free buffer. @throws the error of any failed write. */
  async takeBuffer(): Promise<Buffer> {
    while (this.#free.length === 0 && this.#buffers === writesAtOnce) await this.#oneEnded();
    this.throwFailure();
    const free = this.#free.pop();
    if (free !== undefined) return free;
    this.#buffers += 1;
    return Buffer.allocUnsafeSlow(writeBytes);
  }

  send(buffer: Buffer, lengthBytes: number): void {
    if (!this.#connection.open) throw new Error('the connection was closed');
    this.#underWay += 1;
    this.#connection.sftp.write(this.#handle, buffer, 0, lengthBytes, this.sentBytes, (error) => {
      this.#underWay -= 1;
      this.#failure ??= error ?? undefined;
      this.#free.push(buffer);
      this.#waiting?.();
    });
    this.sentBytes += lengthBytes;
  }

  async ended(): Promise<void> {
    while (this.#underWay > 0) await this.#oneEnded();
  }

  throwFailure(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  #oneEnded(): Promise<void> {
    return new Promise((resolve) => (this.#waiting = resolve));
  }
}

export class EarlyEndError extends Error {}

/** Reads a range of an open file, in order. @throws ssh2's errors; an EarlyEndError if the file ends early. */
export async function* readRange(
  connection: SftpConnection,
  handle: Buffer,
  range: { readonly fromBytes: number; readonly toBytes: number },
): AsyncGenerator<Buffer> {
  let asked = range.fromBytes;
  const underWay: Promise<Buffer>[] = [];
  const askMore = () => {
    while (asked < range.toBytes && underWay.length < readsAtOnce) {
      const lengthBytes = Math.min(readBytes, range.toBytes - asked);
      const request = readPiece(connection, handle, asked, lengthBytes);
      // Avoid an unhandled rejection while an earlier request is awaited, or after the consumer has stopped.
      request.catch(() => undefined);
      underWay.push(request);
      asked += lengthBytes;
    }
  };
  try {
    askMore();
    for (let next = underWay.shift(); next !== undefined; next = underWay.shift()) {
      const bytes = await next;
      askMore();
      yield bytes;
    }
  } finally {
    await Promise.allSettled(underWay);
  }
}

/** Loops, because a server may return fewer bytes than requested. */
async function readPiece(
  connection: SftpConnection,
  handle: Buffer,
  position: number,
  lengthBytes: number,
): Promise<Buffer> {
  const buffer = Buffer.allocUnsafeSlow(lengthBytes);
  for (let filled = 0; filled < lengthBytes;) {
    const offset = filled;
    const read = await new Promise<number>((resolve, reject) => {
      if (!connection.open) throw new Error('the connection was closed');
      connection.sftp.read(handle, buffer, offset, lengthBytes - offset, position + offset, (error, bytesRead) => {
        // ssh2's types wrongly say that `error` is always set.
        const failed = error as Error | null | undefined;
        if (failed === undefined || failed === null) resolve(bytesRead);
        else reject(failed);
      });
    });
    if (read === 0) throw new EarlyEndError(`the file ends at ${position + offset}`);
    filled += read;
  }
  return buffer;
}
