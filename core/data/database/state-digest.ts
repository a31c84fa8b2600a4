/** A checksum of the keys that exist at one revision, by which the members' databases are compared. */
import { crc32 } from 'node:zlib';
import type { Database } from '../bbolt/database.ts';
import type { Page } from '../bbolt/page.ts';
import { scanLeaves } from '../bbolt/scan.ts';
import type { PageCheckListener } from './check-pages.ts';
import { KeySet } from './key-set.ts';
import { KeyValueParser } from './key-value.ts';
import { mainRevision, revisionKeyBytes } from './revision.ts';
import type { SnapshotSummary } from './summary.ts';

/** This many keys take about 16 MiB. */
const defaultMaxKeys = 500_000;

/**
 * Sums the checksums of the keys that exist at a revision. Older states and deletions don't count, because each member
 * compacts them at its own pace. Neither do the file's layout and later writes.
 *
 * The page check's scan is enough for up to `maxKeys` keys. Beyond that, each share of the keys takes another scan.
 */
export class StateDigest implements PageCheckListener {
  readonly #revision: number;
  readonly #maxKeys: number;
  readonly #parser = new KeyValueParser();
  readonly #keys = new KeySet();
  /** The checksum of each key's latest state, by the key's ordinal; 0 after a deletion. */
  readonly #checksums: number[] = [];
  #recordCount = 0;
  #hasRevision = false;
  #value: number | undefined;

  constructor(revision: number, maxKeys = defaultMaxKeys) {
    this.#revision = revision;
    this.#maxKeys = maxKeys;
  }

  /** Undefined if the database is damaged, hasn't reached the revision, or is compacted beyond it. */
  get value(): number | undefined {
    return this.#value;
  }

  addLeaf(page: Page): void {
    this.#recordCount += page.count;
    if (this.#keys.size <= this.#maxKeys) this.#addRecords(page);
  }

  finish({ revision, compactedRevision = 0, scheduledCompactRevision = 0 }: SnapshotSummary): void {
    // A compaction that is only scheduled may already have deleted records.
    const compacted = Math.max(compactedRevision, scheduledCompactRevision);
    // An empty etcd is at revision 1, and a compaction may delete the last revision's records.
    this.#hasRevision = compacted <= this.#revision && this.#revision <= Math.max(1, revision, compacted);
    if (this.#hasRevision && this.#keys.size <= this.#maxKeys) this.#value = this.#takeSum();
  }

  async rescan(database: Database, signal?: AbortSignal): Promise<void> {
    const bucket = await database.bucket('key');
    if (!this.#hasRevision || this.#value !== undefined || bucket === undefined) return;
    this.#takeSum();
    const shareCount = Math.ceil(this.#recordCount / this.#maxKeys);
    let sum = 0;
    for (let share = 0; share < shareCount; share += 1) {
      for await (const leaves of scanLeaves(database.pages, bucket, {})) {
        signal?.throwIfAborted();
        for (const page of leaves) this.#addRecords(page, (key) => crc32(key) % shareCount === share);
      }
      sum = (sum + this.#takeSum()) >>> 0;
    }
    this.#value = sum;
  }

  #addRecords(page: Page, isIncluded?: (key: Buffer) => boolean): void {
    const [{ bytes }, record] = [page, this.#parser];
    for (let index = 0; index < page.count; index += 1) {
      const [start, end] = [page.keyStart(index), page.keyEnd(index)];
      if (mainRevision(bytes, start, end) > this.#revision) return;
      if (!record.parse(bytes, end, page.valueEnd(index))) throw page.damageAt(index, 'its value is not a KeyValue');
      const key = bytes.subarray(record.keyStart, record.keyEnd);
      // `snapshot restore --bump-revision` leaves an empty key, which no client can read.
      if (key.length === 0 || isIncluded?.(key) === false) continue;
      this.#keys.add(key, 0, key.length);
      const isDeletion = end - start !== revisionKeyBytes;
      this.#checksums[this.#keys.lastOrdinal] = isDeletion ? 0 : checksumOf(bytes, key, record);
    }
  }

  /** Also forgets the keys. */
  #takeSum(): number {
    const sum = this.#checksums.reduce((total, checksum) => (total + checksum) >>> 0, 0);
    this.#keys.clear();
    this.#checksums.length = 0;
    return sum;
  }
}

/** Covers the fields instead of their encoding, which may differ between versions of etcd. */
function checksumOf(bytes: Buffer, key: Buffer, record: KeyValueParser): number {
  const { createRevision, modRevision, version, valueStart, valueEnd } = record;
  const metadata = `${key.length} ${createRevision} ${modRevision} ${version} ${record.lease(bytes) ?? ''}`;
  return crc32(metadata, crc32(key, crc32(bytes.subarray(valueStart, valueEnd))));
}
