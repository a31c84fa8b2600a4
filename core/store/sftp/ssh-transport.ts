/** Speeds up ssh2 without its native code. None of this changes what is sent. */
import { createSecretKey } from 'node:crypto';
import { Socket } from 'node:net';
import type { Client } from 'ssh2';

type Told = (error?: Error | null) => void;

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

  override write(bytes: Uint8Array | string, encoding?: BufferEncoding | Told, told?: Told): boolean {
    if (!this.#gathering) {
      this.#gathering = true;
      this.cork();
      process.nextTick(() => {
        this.#gathering = false;
        this.uncork();
      });
    }
    return typeof encoding === 'function' ? super.write(bytes, encoding) : super.write(bytes, encoding, told);
  }
}

/**
 * Converts the session keys to KeyObjects after each key exchange. ssh2 passes them to node:crypto as bytes with every
 * packet, and Node 24 detects that by throwing and catching an error, which takes two thirds of an upload's time. The
 * fields are private to ssh2: if a new version renames them, only speed is lost.
 */
export function keepKeyObjects(client: Client): void {
  client.on('handshake', () => {
    const protocol: unknown = Reflect.get(client, '_protocol');
    if (!isObject(protocol)) return;
    for (const end of [Reflect.get(protocol, '_cipher'), Reflect.get(protocol, '_decipher')] as unknown[])
      for (const [name, key] of isObject(end) ? Object.entries(end) : [])
        if (keyFields.has(name) && Buffer.isBuffer(key)) Reflect.set(end as object, name, createSecretKey(key));
  });
}

/** The keys of AES-GCM, and the HMAC key used with AES-CTR. ChaCha20 is our last choice, so it isn't covered. */
const keyFields: ReadonlySet<string> = new Set(['_encKey', '_decipherKey', '_macKey']);

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}
