/** Speeds up ssh2 without its native code; DESIGN.md has the figures. None of this changes what is sent. */
import { createSecretKey } from 'node:crypto';
import { Socket } from 'node:net';
import type { Client } from 'ssh2';

type Told = (error?: Error | null) => void;

/** AES is the processor's own; ssh2 would take ChaCha20 first, which it computes itself where its native part is not built. */
export const ciphers = [
  ...(['aes128-gcm@openssh.com', 'aes256-gcm@openssh.com', 'aes128-ctr', 'aes192-ctr', 'aes256-ctr'] as const),
  'chacha20-poly1305@openssh.com' as const,
];

/** ssh2 writes each packet in three pieces, two of them of a few bytes. What is written in one turn of the event loop goes to the system in one call. */
export class GatheringSocket extends Socket {
  #gathering = false;

  static to(server: { readonly host: string; readonly port: number }): GatheringSocket {
    const socket = new GatheringSocket();
    // What asks for data is small, and would wait for the acknowledgement of what was asked before: 40 ms for each window, 9 s a gigabyte instead of 2.5.
    socket.setNoDelay(true);
    socket.connect({ ...server });
    // As it connects Node puts its own in the place of ours.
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
 * ssh2 gives node:crypto the keys of the connection anew with each packet, as bytes. Node 24 finds out that bytes are no key object by an error that it throws
 * and catches, stack and all: two thirds of the time of an upload. So each key is made an object once, after each exchange of keys. The fields are
 * ssh2's own; where another version has none of that name it is slow and nothing else.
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

/** Of AES-GCM, and of the HMAC beside AES-CTR. ChaCha20 is asked for last. */
const keyFields: ReadonlySet<string> = new Set(['_encKey', '_decipherKey', '_macKey']);

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null;
}
