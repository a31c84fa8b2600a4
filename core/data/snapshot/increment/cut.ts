/**
 * The small buckets of a chain that is cut within its last increment. etcd keeps no history of them, so we know them
 * only as they were at the backups before and after the cut.
 */
import type { Database } from '../../bbolt/database.ts';
import { scanLeaves } from '../../bbolt/scan.ts';
import type { BucketPut } from '../../bbolt/write-database.ts';
import { lastRevisionOf } from '../../database/summary.ts';
import { writeFields } from '../../../base/encoding/protobuf.ts';
import type { BucketContents } from './increment.ts';

/** These come from the earlier backup, so that a mistake made after the cut is undone. */
const authBuckets = ['auth', 'authRoles', 'authUsers'];
/**
 * For a lease that began and ended between the two backups, so that neither has its TTL. A client that is still there
 * has time to renew it, and a key that should go doesn't stay for long.
 */
const shortLeaseTtlSeconds = 60n;

/** A write up to the cut. `key` is a function, because most writes need no copy of their key. */
export type WriteListener = (revision: number, lease: string | undefined, key: () => string) => void;

/**
 * Works out the buckets that differ from those of the last increment.
 * @param forEachWrite calls the listener with every write of the chain up to the cut, oldest first.
 */
export async function bucketsAtCut(
  { before, after }: { readonly before: Database; readonly after: Database },
  forEachWrite: (listener: WriteListener) => Promise<void>,
): Promise<ReadonlyMap<string, () => BucketContents>> {
  const buckets = new Map<string, () => BucketContents>();
  for (const name of authBuckets) {
    const bucket = await before.bucket(name);
    if (bucket !== undefined) buckets.set(name, () => ({ leaves: scanLeaves(before.pages, bucket) }));
  }
  const leases = await leasesAtCut(before, after, forEachWrite);
  return buckets.set('lease', () => leases);
}

/**
 * The leases that lasted from one backup to the other, and those that keys had at the cut. etcd would never expire a
 * key whose lease is missing. Keeps the leases in memory, and the keys of those that began or ended in between.
 */
async function leasesAtCut(
  before: Database,
  after: Database,
  forEachWrite: (listener: WriteListener) => Promise<void>,
): Promise<BucketContents> {
  const [leasesBefore, leasesAfter] = [await readLeases(before), await readLeases(after)];
  const revisionBefore = await lastRevisionOf(await before.bucket('key'));
  const changingLeasesByKey = new Map<string, string>();
  await forEachWrite((revision, lease, key) => {
    const existedBefore = lease !== undefined && leasesBefore.has(lease);
    const isChanging = lease !== undefined && (existedBefore ? !leasesAfter.has(lease) : revision > revisionBefore);
    if (isChanging) changingLeasesByKey.set(key(), lease);
    else if (changingLeasesByKey.size > 0) changingLeasesByKey.delete(key());
  });
  const lastingLeases = [...leasesAfter.keys()].filter((lease) => leasesBefore.has(lease));
  const puts = [...new Set([...lastingLeases, ...changingLeasesByKey.values()])].map((lease): BucketPut => {
    const value = leasesAfter.get(lease) ?? leasesBefore.get(lease) ?? shortLeaseRecord(lease);
    return { key: Buffer.from(lease.padStart(16, '0'), 'hex'), value };
  });
  return { leaves: [], puts };
}

/** A leasepb.Lease: its ID, and its TTL. */
function shortLeaseRecord(lease: string): Buffer {
  return writeFields([1, BigInt(`0x${lease}`)], [2, shortLeaseTtlSeconds]);
}

/** The records of the `lease` bucket, by their IDs in hexadecimal. */
async function readLeases(database: Database): Promise<ReadonlyMap<string, Buffer>> {
  const leases = new Map<string, Buffer>();
  for await (const { page, first } of (await database.bucket('lease'))?.leaves() ?? []) {
    for (let index = first; index < page.count; index += 1) {
      leases.set(BigInt(`0x0${page.key(index).toString('hex')}`).toString(16), Buffer.from(page.value(index)));
    }
  }
  return leases;
}
