/** Stored bytes to plain ones: what they are is told by how they begin, never by a name. */
import { Failure } from '../failure.ts';
import { openAgeHeader, readAgeHeader } from './age-header.ts';
import { decryptPayload } from './age-payload.ts';
import { ByteReader } from './byte-reader.ts';
import { decompress } from './compress.ts';
import { sealDamaged } from './damage.ts';
import { layerOf, magicBytes, type Layer } from './magic.ts';
import { DigestHash, observeChunks, type Digest } from './seal.ts';

export type { Layer } from './magic.ts';

export interface Unsealed {
  /** To be read once. Nobody may rely on them before they have ended without a failure. */
  readonly bytes: AsyncIterable<Buffer>;
  /** What was taken off, from the outside in: valid once the first bytes have come. */
  layers(): readonly Layer[];
  /** Of what was stored: valid once the bytes have ended. */
  stored(): Digest;
}

/** Private keys of age; or who is asked for them when something turns out to be encrypted. */
export type Identities = readonly string[] | ((header?: Buffer) => Promise<readonly string[]>);

/** Nobody wraps a snapshot more often; what goes on for ever is made to. */
const mostLayers = 3;

/**
 * Needs at most 128 MiB, zstd's largest window. @throws {Failure} when the bytes are requested: `seal-identity-needed`, `seal-wrong-identity`,
 * `seal-damaged`, `seal-armored`, `seal-window-too-large`.
 */
export function unseal(stored: AsyncIterable<Buffer>, { identities }: { readonly identities: Identities }): Unsealed {
  const hash = new DigestHash();
  const layers: Layer[] = [];

  async function* unsealed(): AsyncGenerator<Buffer, void, undefined> {
    // Each reads from the one before; the last is told first that nobody reads on.
    await using readers = new AsyncDisposableStack();
    let bytes: AsyncIterable<Buffer> = observeChunks(stored, (piece) => hash.update(piece));
    for (;;) {
      const reader = readers.use(new ByteReader(bytes));
      const layer = layerOf(await reader.peek(magicBytes));
      if (layer === undefined) {
        yield* reader;
        return;
      }
      if (layer === 'armored age') throw armored();
      if (layers.length === mostLayers)
        throw sealDamaged(`it is compressed or encrypted more than ${mostLayers} times`);
      layers.push(layer);
      bytes = layer === 'age' ? await decrypted(reader, identities) : decompress(reader, layer);
    }
  }

  return { bytes: unsealed(), layers: () => layers, stored: () => hash.finish() };
}

async function decrypted(reader: ByteReader, identities: Identities): Promise<AsyncIterable<Buffer>> {
  const header = await readAgeHeader(reader);
  const keys = typeof identities === 'function' ? await identities(header) : identities;
  return decryptPayload(reader, await openAgeHeader(header, keys));
}

function armored(): Failure {
  return new Failure({
    reason: 'seal-armored',
    what: 'the snapshot is encrypted in text form',
    why: 'it was created with age -a; only the binary form is supported',
    next: 'first decrypt it: age -d -i IDENTITY-FILE FILE',
  });
}
