import { Failure, messageOf } from '../../core/failure.ts';
import { scanAfterQueryParam, unreadableObjectsPath } from '../../core/protocol/inspection.ts';
import {
  maxRangesPerDelete,
  rangeDeletion,
  deleteRangesPath,
  type RangeDeletion,
} from '../../core/protocol/key-changes.ts';
import type { KeyRange, MemberEndpoint } from '../etcd/member-client.ts';
import { KeyRangeClient } from '../etcd/range-client.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { Routes } from '../serve/server.ts';
import { selectEtcdFromQuery, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { findUnreadableObjects } from './unreadable-objects.ts';

/** Routes that check or delete many keys at once. */
export function bulkKeyRoutes({ etcd, node, root }: HostNode & { readonly etcd: LocalEtcdAccessor }): Routes {
  return {
    [unreadableObjectsPath]: async ({ query, signal }) => ({
      json: await findUnreadableObjects(
        await etcd.endpoint(),
        { root, node },
        { after: query.get(scanAfterQueryParam) ?? undefined, signal },
      ),
    }),

    [`POST ${deleteRangesPath}`]: async (asked) => {
      const own = await selectEtcdFromQuery(etcd, asked.query).endpoint();
      return {
        json: {
          deleted: await deleteRanges(own, node, await asked.json(rangeDeletion)),
          mostRanges: maxRangesPerDelete,
        },
      };
    },
  };
}

/**
 * The number of ranges in a transaction, for each attempt; etcd allows 128 by default. The last attempt takes them one by
 * one, so that a range that someone keeps writing into doesn't hold up the others.
 */
const rangesByAttempt = [100, 100, 1];
/** Several ranges are read in one request only if it covers at most this many keys, because etcd loads their values. */
const mostKeysRead = 1_000;

const after = (key: Buffer) => Buffer.concat([key, Buffer.from([0])]);

/**
 * Deletes the keys in the ranges, except those that were written after `revision`.
 * @returns how many were deleted. @throws {Failure} `key-not-written`.
 */
export async function deleteRanges(own: MemberEndpoint, node: string, { ranges, revision }: RangeDeletion) {
  using etcd = new KeyRangeClient(own);
  const wanted = ranges
    .map(({ first, last }) => ({ from: Buffer.from(first, 'latin1'), end: after(Buffer.from(last, 'latin1')) }))
    .toSorted((one, other) => one.from.compare(other.from));
  try {
    return await deleteInGroups(etcd, { ranges: wanted, revision, attempt: 0 });
  } catch (thrown) {
    const what = 'etcd did not confirm the deletion';
    throw new Failure({ reason: 'key-not-written', what, node, why: messageOf(thrown), cause: thrown });
  }
}

/** Sends the requests concurrently, so that etcd flushes its log once for many of them. */
async function sumOf<Part>(parts: readonly Part[], count: (part: Part) => Promise<number>): Promise<number> {
  return (await Promise.all(parts.map(count))).reduce((sum, each) => sum + each, 0);
}

async function deleteInGroups(
  etcd: KeyRangeClient,
  {
    ranges,
    revision,
    attempt,
  }: { readonly ranges: readonly KeyRange[]; readonly revision: number; readonly attempt: number },
): Promise<number> {
  const size = rangesByAttempt[attempt];
  if (size === undefined) return 0;
  const groups = Array.from({ length: Math.ceil(ranges.length / size) }, (_, at) =>
    ranges.slice(at * size, (at + 1) * size),
  );
  return await sumOf(groups, async (group) => {
    const outcome = await etcd.deleteIfUnchanged(group, revision);
    if (typeof outcome === 'number') return outcome;
    const unchanged = await withoutNewer(etcd, group, revision);
    // An etcd above its quota accepts no writes, so the ranges can't have changed since we read them.
    if (outcome === 'full') return await sumOf(unchanged, (range) => etcd.delete(range));
    return await deleteInGroups(etcd, { ranges: unchanged, revision, attempt: attempt + 1 });
  });
}

/** Cuts the keys that were written after `revision` out of the ranges, which must be in ascending order. */
async function withoutNewer(etcd: KeyRangeClient, ranges: readonly KeyRange[], revision: number): Promise<KeyRange[]> {
  const [first] = ranges;
  if (first === undefined) return [];
  const end = ranges.reduce((last, range) => (range.end.compare(last) > 0 ? range.end : last), first.end);
  const span = { from: first.from, end };
  if (ranges.length > 1 && (await etcd.count(span)) > mostKeysRead) {
    const half = Math.ceil(ranges.length / 2);
    const lower = await withoutNewer(etcd, ranges.slice(0, half), revision);
    return [...lower, ...(await withoutNewer(etcd, ranges.slice(half), revision))];
  }
  const newer = await etcd.writtenAfter(span, revision);
  return ranges.flatMap((range) => {
    const inside = newer.filter((key) => key.compare(range.from) >= 0 && key.compare(range.end) < 0);
    return [range.from, ...inside.map(after)]
      .map((from, at) => ({ from, end: inside[at] ?? range.end }))
      .filter((gap) => gap.from.compare(gap.end) < 0);
  });
}
