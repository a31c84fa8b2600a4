/**
 * Selects the keys for a bulk `del`, measures them, and splits them into batches. Keeps at most one batch in memory.
 */
import { parseKeyName } from '../../../core/kubernetes/key-name.ts';
import type { RangeDeletion } from '../../../core/protocol/key-changes.ts';
import { dangersOf } from './dangers.ts';
import { keyText, type KeyReader, type ListedKey } from './reader.ts';

type Reader = Pick<KeyReader, 'keys' | 'keysWithTimes' | 'withValues' | 'find'>;

type Found = ListedKey & { readonly created?: string };

export interface Selection {
  readonly prefixes: readonly string[];
  /** Only objects that were created before this time. */
  readonly beforeMs: number | undefined;
  readonly etcdPrefix: string;
}

export interface Measured {
  readonly keys: number;
  /** The total size, estimated from a sample if there are many keys. */
  readonly sizeBytes: number;
  /**
   * The highest revision among the selected keys. Keys written later were neither shown nor saved, so they are kept.
   */
  readonly revision: number;
  /** The number of keys that are kept because their age is unknown. */
  readonly ageless: number;
  /** The first few resources affected, since a prefix may cover more than the user expects. */
  readonly resources: readonly string[];
  readonly dangers: readonly string[];
}

const mostNamed = 5;
const mostSamples = 400;
/** Limits the batch size, because etcd blocks other writes during a batch and reads the batch's values into memory. */
const batchKeys = 5_000;
const batchBytes = 16 * 1024 ** 2;

/**
 * The creation time, or NaN if unknown. Accepts only a real timestamp, since `Date.parse` finds dates in all sorts of
 * text.
 */
function createdMs({ created = '' }: Found): number {
  return /^\d{4}-\d\d-\d\dT/.test(created) ? Date.parse(created) : NaN;
}

function list({ prefixes, beforeMs }: Selection, reader: Reader): AsyncIterable<Found> {
  return beforeMs === undefined ? reader.keys(prefixes) : reader.keysWithTimes(prefixes);
}

export async function measure(selection: Selection, reader: Reader): Promise<Measured> {
  const { beforeMs, etcdPrefix } = selection;
  const sum = { keys: 0, revision: 0, ageless: 0 };
  const resources = new Set<string>();
  const dangers: string[] = [];
  /** Every `stride`th key. */
  let samples: ListedKey[] = [];
  let stride = 1;
  for await (const found of list(selection, reader)) {
    if (beforeMs !== undefined) {
      const atMs = createdMs(found);
      if (Number.isNaN(atMs)) sum.ageless += 1;
      if (!(atMs < beforeMs)) continue;
    }
    if (sum.keys % stride === 0) samples.push({ key: found.key, createRevision: 0, modRevision: 0 });
    if (samples.length > mostSamples) [samples, stride] = [samples.filter((_, at) => at % 2 === 0), 2 * stride];
    sum.keys += 1;
    sum.revision = Math.max(sum.revision, found.modRevision);
    const key = keyText(found);
    if (resources.size < mostNamed) resources.add(parseKeyName(key, etcdPrefix)?.resource ?? 'other keys');
    if (dangers.length < mostNamed)
      for (const why of await dangersOf({ key, value: undefined, etcdPrefix }, reader)) dangers.push(`${key}: ${why}`);
  }
  let sampledBytes = 0;
  for await (const { key, value } of reader.withValues(samples)) sampledBytes += key.length + value.length;
  const sizeBytes = Math.round((sampledBytes * sum.keys) / Math.max(1, samples.length));
  return { ...sum, sizeBytes, resources: [...resources], dangers };
}

/** Yields ranges of adjacent keys that haven't changed since they were measured. */
export async function* batchesOf(
  selection: Selection,
  { keys, sizeBytes, revision, mostRanges }: Measured & { readonly mostRanges: number },
  reader: Reader,
): AsyncGenerator<RangeDeletion, void, undefined> {
  const mostKeys = Math.min(batchKeys, Math.ceil((batchBytes * keys) / sizeBytes));
  const { prefixes, beforeMs } = selection;
  let ranges: RangeDeletion['ranges'] = [];
  let count = 0;
  /**
   * The current range. The next key extends it only if it has the same prefix, since unselected keys lie between
   * prefixes.
   */
  let open: { readonly range: (typeof ranges)[number]; readonly prefix: string } | undefined;
  for await (const found of list(selection, reader)) {
    const { key, modRevision } = found;
    if (modRevision > revision || (beforeMs !== undefined && !(createdMs(found) < beforeMs))) {
      open = undefined;
      continue;
    }
    if (open !== undefined && key.startsWith(open.prefix)) open.range.last = key;
    else {
      open = { range: { first: key, last: key }, prefix: prefixes.find((each) => key.startsWith(each)) ?? key };
      ranges.push(open.range);
    }
    count += 1;
    if (count < mostKeys && ranges.length < mostRanges) continue;
    yield { ranges, revision };
    [ranges, count, open] = [[], 0, undefined];
  }
  if (ranges.length > 0) yield { ranges, revision };
}
