import type { KeyRange } from './member-client.ts';

/** A single zero byte. As a range's start it means the first key, and as its end, no upper bound. */
const zeroByte = Buffer.from([0]);
/** If at most this many keys remain, letting etcd recount them for each page is cheaper than splitting the range. */
const maxRemainingKeys = 8_000;

/**
 * The range for a prefix or for a single key.
 * @param name the key or prefix, as a latin1 string.
 */
export function rangeForKeyOrPrefix(name: string, isPrefix: boolean): KeyRange {
  const bytes = Buffer.from(name, 'latin1');
  if (!isPrefix) return { from: bytes, end: Buffer.concat([bytes, zeroByte]) };
  return { from: bytes.length === 0 ? zeroByte : bytes, end: prefixRangeEnd(bytes) };
}

/** Summary of one page of a range. */
export interface KeyPageSummary {
  readonly first: Buffer;
  readonly last: Buffer;
  /** The number of keys in the range after this page. */
  readonly remainingKeys: number;
}

/**
 * The next range to request, or undefined at the end. For each page, etcd counts all remaining keys in the range, under
 * a lock that blocks writers. A million keys in pages of a thousand would take 500 million steps. So if many keys
 * remain, we narrow the range to the last key's prefix, up to the first byte where the page's keys differ. Once that
 * range is done, we widen it by one byte at a time.
 * @param page the range's latest page, or undefined if the range was empty.
 * @param listingEnd the end of the whole listing. No range goes beyond it.
 */
export function nextPageKeyRange(
  { end }: KeyRange,
  page: KeyPageSummary | undefined,
  listingEnd: Buffer = zeroByte,
): KeyRange | undefined {
  const endOf = (prefix: Buffer) => {
    const prefixEnd = prefixRangeEnd(prefix);
    const isBeyond = !listingEnd.equals(zeroByte) && (prefixEnd.equals(zeroByte) || prefixEnd.compare(listingEnd) > 0);
    return isBeyond ? listingEnd : prefixEnd;
  };
  if (page !== undefined && page.remainingKeys > 0) {
    const from = Buffer.concat([page.last, zeroByte]);
    if (page.remainingKeys <= maxRemainingKeys) return { from, end };
    return { from, end: endOf(page.last.subarray(0, commonPrefixLength(page.first, page.last) + 1)) };
  }
  return end.equals(listingEnd) ? undefined : { from: end, end: endOf(end.subarray(0, -1)) };
}

/** The exclusive end of the range of keys with this prefix. */
function prefixRangeEnd(prefix: Buffer): Buffer {
  let lengthBytes = prefix.length;
  while (lengthBytes > 0 && prefix[lengthBytes - 1] === 0xff) lengthBytes -= 1;
  if (lengthBytes === 0) return zeroByte;
  const end = Buffer.from(prefix.subarray(0, lengthBytes));
  end.writeUInt8(end.readUInt8(lengthBytes - 1) + 1, lengthBytes - 1);
  return end;
}

function commonPrefixLength(first: Buffer, second: Buffer): number {
  let length = 0;
  while (length < first.length && first[length] === second[length]) length += 1;
  return length;
}
