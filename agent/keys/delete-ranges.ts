import { Failure, messageOf } from '../../core/failure.ts';
import type { RangeDeletion } from '../../core/protocol/key-changes.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';
import type { Etcd3 } from './etcd3-client.ts';

interface Range {
  readonly key: Buffer;
  readonly range_end: Buffer;
}

/** etcd allows 128 operations in a transaction by default. */
const rangesAtOnce = 100;

const after = (key: Buffer) => Buffer.concat([key, Buffer.from([0])]);

/**
 * Deletes the keys in the ranges, except those that were written after `revision`.
 * @returns how many were deleted. @throws {Failure} `key-not-written`.
 */
export async function deleteRanges(own: MemberEndpoint, node: string, { ranges, revision }: RangeDeletion) {
  const { openEtcd3 } = await import('./etcd3-client.ts');
  const etcd = openEtcd3(own);
  const wanted = ranges.map(({ first, last }) => ({
    key: Buffer.from(first, 'latin1'),
    range_end: after(Buffer.from(last, 'latin1')),
  }));
  try {
    // Send the transactions concurrently, so that etcd can batch its log writes.
    const counts = await Promise.all(
      Array.from({ length: Math.ceil(wanted.length / rangesAtOnce) }, async (_, at) =>
        deleteSome(etcd, wanted.slice(at * rangesAtOnce, (at + 1) * rangesAtOnce), revision),
      ),
    );
    return counts.reduce((sum, count) => sum + count, 0);
  } catch (thrown) {
    const what = 'etcd did not confirm the deletion';
    throw new Failure({ reason: 'key-not-written', what, node, why: messageOf(thrown), cause: thrown });
  } finally {
    etcd.close();
  }
}

async function deleteSome(etcd: Etcd3, ranges: readonly Range[], revision: number): Promise<number> {
  const atOnce = await deleteIfUnchanged(etcd, ranges, revision);
  if (typeof atOnce === 'number') return atOnce;
  let deleted = 0;
  for (const range of ranges) deleted += await deleteAroundNewer(etcd, range, revision);
  return deleted;
}

/** @returns `full` if etcd rejects the transaction, as older versions do when the quota is reached. */
async function deleteIfUnchanged({ kv }: Etcd3, ranges: readonly Range[], revision: number) {
  try {
    const { succeeded, responses } = await kv.txn({
      compare: ranges.map((range) => ({ ...range, target: 'Mod', result: 'Less', mod_revision: revision + 1 })),
      success: ranges.map((range) => ({ request_delete_range: range })),
    });
    if (!succeeded) return 'changed';
    return responses.reduce((sum, each) => sum + Number(each.response_delete_range.deleted), 0);
  } catch (thrown) {
    if (messageOf(thrown).includes('database space exceeded')) return 'full';
    throw thrown;
  }
}

/** Deletes the gaps between the newer keys. Leaves a gap alone if someone writes into it in the meantime. */
async function deleteAroundNewer(etcd: Etcd3, range: Range, revision: number): Promise<number> {
  const { kvs } = await etcd.kv.range({ ...range, keys_only: true, min_mod_revision: revision + 1 });
  let deleted = 0;
  let key = range.key;
  for (const end of [...kvs.map((newer) => newer.key), range.range_end]) {
    const gap = { key, range_end: end };
    key = after(end);
    if (gap.key.compare(end) >= 0) continue;
    const outcome = await deleteIfUnchanged(etcd, [gap], revision);
    // An etcd that has reached its quota accepts no writes, so the gap can't have changed since we read it.
    if (outcome === 'full') deleted += Number((await etcd.kv.deleteRange(gap)).deleted);
    else if (outcome !== 'changed') deleted += outcome;
  }
  return deleted;
}
