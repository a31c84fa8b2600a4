/** Speeds up ssh2 without its native code. None of this changes what is sent. */
import { Socket } from 'node:net';

type WriteCallback = (error?: Error | null) => void;

/** Prefer AES, which the CPU accelerates. ssh2 defaults to ChaCha20, which is slow without its native module. */
export const ciphers = [
  ...(['aes128-gcm@openssh.com', 'aes256-gcm@openssh.com', 'aes128-ctr', 'aes192-ctr', 'aes256-ctr'] as const),
  'chacha20-poly1305@openssh.com' as const,
];

/**
 * Batches the writes of one event loop turn into one system call. ssh2 writes each packet in three pieces, two of them
 * tiny.
 */
export class GatheringSocket extends Socket {
  #gathering = false;

  static to(server: { readonly host: string; readonly port: number }): GatheringSocket {
    const socket = new GatheringSocket();
    // Read requests are small, so Nagle's algorithm would delay each window by 40 ms.
    socket.setNoDelay(true);
    socket.connect({ ...server });
    // On connecting, Node sets an own `write` property that hides our override.
    Reflect.deleteProperty(socket, 'write');
    return socket;
  }

  override write(bytes: Uint8Array | string, encoding?: BufferEncoding | WriteCallback, done?: WriteCallback): boolean {
    if (!this.#gathering) {
      this.#gathering = true;
      this.cork();
      process.nextTick(() => {
        this.#gathering = false;
        this.uncork();
      });
    }
    return typeof encoding === 'function' ? super.write(bytes, encoding) : super.write(bytes, encoding, done);
  }
}
