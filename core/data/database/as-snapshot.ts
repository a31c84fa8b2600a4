import type { RandomAccessSource } from '../../base/files/source.ts';
import type { SnapshotHasher } from './checksum.ts';
import { openDatabase } from './open-database.ts';

const chunkBytes = 1024 ** 2;

/**
 * Yields a stopped member's database as etcd would send it: without the space that bbolt has reserved, and with a
 * checksum. Each chunk is valid until the next is requested.
 * @param hasher the caller must give it each chunk before requesting the next.
 * @throws {Failure} `not-a-database`, `snapshot-changed`, `snapshot-unreadable`.
 */
export async function* readAsSnapshot(
  source: RandomAccessSource,
  hasher: SnapshotHasher,
): AsyncGenerator<Buffer, void, undefined> {
  const sizeBytes = Math.min((await openDatabase(source)).sizeBytes, source.sizeBytes);
  const buffer = Buffer.allocUnsafeSlow(chunkBytes);
  for (let offset = 0; offset < sizeBytes; offset += chunkBytes) {
    yield await source.read(offset, Math.min(chunkBytes, sizeBytes - offset), buffer);
  }
  await source.assertUnchanged();
  yield Buffer.from(hasher.finish().sha256, 'hex');
}
