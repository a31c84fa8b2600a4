/** Decrypts and decompresses stored bytes. Formats are detected from the content, never from the name. */
import { advise, Failure } from '../../base/errors/failure.ts';
import type { Digest } from '../../base/protocol/values.ts';
import { decryptAgeFileKey, readAgeHeader } from './age-header.ts';
import { decryptPayload } from './age-payload.ts';
import { ByteReader } from './byte-reader.ts';
import { decompress } from './compress.ts';
import { corruptEncodingFailure } from './damage.ts';
import { limitToDeclaredSize } from './declared-size.ts';
import { detectEncodingLayer, magicProbeLengthBytes, type EncodingLayer } from './magic.ts';
import { SizeAndSha256Hasher, observeChunks } from './seal.ts';

export type { EncodingLayer } from './magic.ts';

export interface DecodedBackupStream {
  /** Can be read only once. Don't trust the bytes until the stream ends without an error. */
  readonly bytes: AsyncIterable<Buffer>;
  /** The layers that were removed, outermost first. Valid once the first bytes have been read. */
  layers(): readonly EncodingLayer[];
  /** The digest of the stored bytes. Call only after `bytes` is fully consumed. */
  stored(): Digest;
}

/** age private keys, or a callback that provides them when the data turns out to be encrypted. */
export type DecryptionKeys = readonly string[] | ((header?: Buffer) => Promise<readonly string[]>);

/** The key of one age file. It opens no other file, and reveals nothing about the private key. */
export interface FileKey {
  readonly fileKey: Uint8Array;
}

/**
 * Unwraps the key in an age header.
 * @throws {Failure} any error from `decryptAgeFileKey`.
 */
export async function resolveAgeFileKey(header: Buffer, identities: DecryptionKeys | FileKey): Promise<Uint8Array> {
  if ('fileKey' in identities) return identities.fileKey;
  return await decryptAgeFileKey(header, typeof identities === 'function' ? await identities(header) : identities);
}

/** Reads only the age header of a stored file. @returns undefined if the file isn't encrypted. */
export async function ageHeaderOf(storedBytes: AsyncIterable<Buffer>): Promise<Buffer | undefined> {
  await using reader = new ByteReader(storedBytes);
  return detectEncodingLayer(await reader.peek(magicProbeLengthBytes)) === 'age'
    ? await readAgeHeader(reader)
    : undefined;
}

/** No real snapshot has more layers than this. The limit stops a crafted file that unpacks forever. */
const maxLayers = 3;

/**
 * Removes all layers of encryption and compression. Needs at most 128 MiB of memory, the largest supported zstd window.
 * @throws {Failure} when the bytes are requested: `seal-identity-needed`, `seal-wrong-identity`, `seal-damaged`,
 * `seal-armored`, `seal-window-too-large`, `import-too-large`.
 */
export function decryptAndDecompress(
  storedBytes: AsyncIterable<Buffer>,
  { identities }: { readonly identities: DecryptionKeys | FileKey },
): DecodedBackupStream {
  const hash = new SizeAndSha256Hasher();
  const layers: EncodingLayer[] = [];

  async function* decode(): AsyncGenerator<Buffer, void, undefined> {
    // Each reader reads from the previous one, so they are closed in reverse order.
    await using readers = new AsyncDisposableStack();
    let bytes: AsyncIterable<Buffer> = observeChunks(storedBytes, (chunk) => hash.update(chunk));
    for (;;) {
      const reader = readers.use(new ByteReader(bytes));
      const layer = detectEncodingLayer(await reader.peek(magicProbeLengthBytes));
      if (layer === undefined) {
        // Bundles and increments pass through here too, and their readers have limits of their own.
        yield* layers.length === 0 ? reader : limitToDeclaredSize(reader, { acceptsAnyContent: true });
        return;
      }
      if (layer === 'armored age') throw armoredFailure();
      if (layers.length === maxLayers) {
        throw corruptEncodingFailure(`it is compressed or encrypted more than ${maxLayers} times`);
      }
      layers.push(layer);
      bytes = layer === 'age' ? await decrypt(reader, identities) : decompress(reader, layer);
    }
  }

  return { bytes: decode(), layers: () => layers, stored: () => hash.finish() };
}

/** Decrypts a small age file. Unlike `decryptAndDecompress`, it leaves the content as it is, even if that is compressed. */
export async function decryptBytes(content: Buffer, identities: DecryptionKeys): Promise<Buffer> {
  await using reader = new ByteReader(ReadableStream.from([content]));
  return Buffer.concat(await Array.fromAsync(await decrypt(reader, identities), (chunk) => Buffer.from(chunk)));
}

async function decrypt(reader: ByteReader, identities: DecryptionKeys | FileKey): Promise<AsyncIterable<Buffer>> {
  const header = await readAgeHeader(reader);
  return decryptPayload(reader, await resolveAgeFileKey(header, identities));
}

function armoredFailure(): Failure {
  return new Failure({
    reason: 'seal-armored',
    what: 'the snapshot is encrypted in text form',
    why: 'it was created with age -a; only the binary form is supported',
    next: advise`first decrypt it: $ age -d -i IDENTITY-FILE FILE`,
  });
}
