import { Bucket } from './bucket.ts';
import { CorruptionError } from './damage.ts';
import type { Database } from './database.ts';
import { largestPageBytes, pageFlag, pageHeaderBytes, readPageId } from './format.ts';
import { minMetaPageBytes } from './meta.ts';
import { PageSet } from './page-set.ts';
import type { Page } from './page.ts';
import { scanLeaves } from './scan.ts';

export interface CheckOptions {
  /** Called for each problem, after which the check continues. If absent, the first problem is thrown. */
  readonly onDamage?: ((damage: CorruptionError) => void) | undefined;
  /** Called at the start of each bucket, in name order. */
  readonly onBucket?: ((bucket: Bucket) => void) | undefined;
  /** Called for every leaf of a top-level bucket, in key order. The page is valid only during the call. */
  readonly onLeaf?: ((bucket: Bucket, page: Page) => void) | undefined;
  /** Called after `onLeaf` with each batch of leaves. The check waits for it. */
  readonly onLeaves?: ((bucket: Bucket, pages: readonly Page[]) => Promise<void>) | undefined;
  /** Visits the leaves of each top-level bucket from last to first. */
  readonly reverse?: boolean | undefined;
  /** Called with every branch of a top-level bucket. */
  readonly onBranch?: ((bucket: Bucket, page: Page) => void) | undefined;
  /** Called every few hundred pages with the number visited so far. */
  readonly onProgress?: ((pages: number) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface DatabaseCheckResult {
  /** Branches, leaves with their overflow, freelist and metas. */
  readonly usedPages: number;
  /** All other pages, whose contents are stale. */
  readonly freePages: number;
  readonly buckets: readonly { readonly name: string; readonly keys: number }[];
}

const zeros = Buffer.alloc(largestPageBytes);
/** The offset in the page header. */
const freelistCountOffset = 10;
const progressPages = 256;
/** etcd has about fifteen buckets. */
const mostBucketsListed = 1000;

/**
 * Reads every used page once, and validates the whole bbolt format: meta pages, elements, key order, references and the
 * freelist. Needs one bit per page plus a few MiB.
 */
export async function checkDatabase(database: Database, options: CheckOptions = {}): Promise<DatabaseCheckResult> {
  const { pages, meta } = database;
  const onDamage = (damage: CorruptionError) => {
    if (options.onDamage === undefined) throw damage;
    options.onDamage(damage);
  };
  // A truncated or forged file can claim any page count, so track only as many pages as the file can hold.
  const countable = Math.min(meta.pageCount, Math.floor(pages.source.sizeBytes / meta.pageBytes));
  const sets = { used: new PageSet(countable), free: new PageSet(countable) };
  await checkMetas(database, sets.used, onDamage);
  const onPage = (bucket: Bucket, page: Page, from: (why: string) => CorruptionError): boolean => {
    options.signal?.throwIfAborted();
    if (sets.used.count % progressPages === 0) options.onProgress?.(sets.used.count);
    if (!markUsed(page, from, { used: sets.used, pageBytes: meta.pageBytes, onDamage })) return false;
    if (page.kind === 'branch') options.onBranch?.(bucket, page);
    return true;
  };
  const scan = (bucket: Bucket, reverse = false) =>
    scanLeaves(pages, bucket, { reverse, onDamage, onPage: (page, from) => onPage(bucket, page, from) });
  const listed: { name: string; keys: number }[] = [];
  for await (const roots of scan(database.root))
    for (const names of roots)
      for (let index = 0; index < names.count; index++) {
        const bucket = bucketAt(names, index);
        if (bucket === undefined) continue;
        options.onBucket?.(bucket);
        const keys = await checkBucket(bucket);
        if (listed.length < mostBucketsListed) listed.push({ name: bucket.name, keys });
      }
  await checkFreelist(database, sets, onDamage);
  checkUnreachable(database, sets, onDamage);
  options.onProgress?.(sets.used.count);
  return { usedPages: sets.used.count, freePages: meta.pageCount - sets.used.count, buckets: listed };

  async function checkBucket(bucket: Bucket): Promise<number> {
    let keys = 0;
    for await (const leaves of scan(bucket, options.reverse)) {
      for (const page of leaves) {
        keys += page.count;
        for (let at = 0; at < page.count; at++)
          if (page.isBucket(at)) onDamage(page.damageAt(at, 'a bucket inside a bucket; etcd has none'));
        options.onLeaf?.(bucket, page);
      }
      await options.onLeaves?.(bucket, leaves);
    }
    return keys;
  }

  function bucketAt(names: Page, index: number): Bucket | undefined {
    try {
      if (!names.isBucket(index)) throw names.damageAt(index, 'a value among the buckets');
      const bucket = Bucket.ofElement(pages, names, index);
      if (bucket.sequence !== 0n)
        throw names.damageAt(
          index,
          `bucket ${JSON.stringify(bucket.name)} has the sequence ${bucket.sequence}; etcd uses none`,
        );
      return bucket;
    } catch (thrown) {
      if (!(thrown instanceof CorruptionError)) throw thrown;
      onDamage(thrown);
      return undefined;
    }
  }
}

function markUsed(
  page: Page,
  from: (why: string) => CorruptionError,
  account: { readonly used: PageSet; readonly pageBytes: number; readonly onDamage: (damage: CorruptionError) => void },
): boolean {
  const { used, pageBytes, onDamage } = account;
  // bbolt allocates just enough pages for the elements. Older versions add one if the elements fill their pages
  // exactly.
  const needed = Math.ceil(page.usedBytes / pageBytes) - 1;
  if (page.overflow !== needed && page.overflow !== Math.floor(page.usedBytes / pageBytes))
    onDamage(page.damage(12, `spans ${page.overflow} pages; its elements need ${needed}`));
  // bbolt writes from zeroed buffers, so non-zero bytes after the last element mean that the page originally held more.
  const rest = page.bytes.length - page.usedBytes;
  if (rest > 0 && rest <= zeros.length && page.bytes.compare(zeros, 0, rest, page.usedBytes) !== 0)
    onDamage(page.damage(page.usedBytes, 'unexpected data after the last element'));
  for (let id = page.id; id <= page.id + page.overflow; id++)
    if (!used.add(id)) {
      onDamage(from(`refers to page ${page.id}, of which page ${id} is in use elsewhere`));
      return false;
    }
  return true;
}

/** Checks each meta page's header and zero padding. The meta itself was validated when the database was opened. */
async function checkMetas(
  database: Database,
  used: PageSet,
  onDamage: (damage: CorruptionError) => void,
): Promise<void> {
  const { pages, meta } = database;
  for (const page of [0, 1]) {
    used.add(page);
    const offset = pages.offsetOf(page);
    const damage = (at: number, why: string) =>
      new CorruptionError(pages.source.name, { page, offset: offset + at }, why);
    const bad = database.badMetas.find((each) => each.page === page);
    if (bad !== undefined) {
      onDamage(damage(bad.offset - offset, bad.why));
      continue;
    }
    const bytes = await pages.source.read(offset, meta.pageBytes);
    if (bytes.readUInt16LE(8) !== pageFlag.meta)
      onDamage(damage(8, `flags 0x${bytes.readUInt16LE(8).toString(16)} are invalid for a meta page`));
    if (bytes.readUInt16LE(10) !== 0) onDamage(damage(10, `a meta page with a count of ${bytes.readUInt16LE(10)}`));
    if (bytes.readUInt32LE(12) !== 0) onDamage(damage(12, `a meta page that spans ${bytes.readUInt32LE(12)} pages`));
    const written = bytes.findIndex((byte, at) => at >= minMetaPageBytes && byte !== 0);
    if (written >= 0) onDamage(damage(written, 'unexpected data after the metadata'));
  }
}

/** With a freelist on disk, every page must be either used or listed. Without one, all unused pages are free. */
function checkUnreachable(
  database: Database,
  sets: { readonly used: PageSet; readonly free: PageSet },
  onDamage: (damage: CorruptionError) => void,
) {
  const { pages, meta } = database;
  const missing = meta.pageCount - sets.used.count - sets.free.count;
  if (meta.freelist === undefined || missing <= 0) return;
  // Either the freelist's count is wrong or a reference to the pages was lost, so report both places.
  const place = { page: meta.freelist, offset: pages.offsetOf(meta.freelist) + freelistCountOffset };
  onDamage(
    new CorruptionError(pages.source.name, place, `the freelist leaves out ${missing} pages that are not in use`),
  );
  for (let page = 2; page < meta.pageCount; page++) {
    if (sets.used.has(page) || sets.free.has(page)) continue;
    onDamage(
      new CorruptionError(
        pages.source.name,
        { page, offset: pages.offsetOf(page) },
        'neither in use nor in the freelist',
      ),
    );
    if (pages.offsetOf(page + 1) > pages.source.sizeBytes) return;
  }
}

/** If the header has this count, the real count is the list's first entry. */
const countInList = 0xffff;
const entryBytes = 8;
const readBytes = 1024 * 1024;

/**
 * Checks every entry of the freelist. Adds the pages that store the list to `used`, and the pages that it lists to
 * `free`.
 * @param onDamage called for each problem.
 */
async function checkFreelist(
  database: Database,
  sets: { readonly used: PageSet; readonly free: PageSet },
  onDamage: (damage: CorruptionError) => void,
): Promise<void> {
  const { pages, meta } = database;
  const { freelist: page } = meta;
  if (page === undefined) return;
  const start = pages.offsetOf(page);
  const damage = (at: number, why: string) => new CorruptionError(pages.source.name, { page, offset: start + at }, why);
  const fromMeta = (why: string) =>
    new CorruptionError(
      pages.source.name,
      { page: meta.page, offset: pages.offsetOf(meta.page) + 48 },
      `the freelist ${why}`,
    );
  try {
    pages.assertInRange(page, fromMeta);
    const first = await pages.source.read(start, meta.pageBytes);
    const view = new DataView(first.buffer, first.byteOffset, first.length);
    const overflow = view.getUint32(12, true);
    if (readPageId(view, 0) !== page)
      throw damage(0, `the freelist's page says that it is page ${readPageId(view, 0)}`);
    if (view.getUint16(8, true) !== pageFlag.freelist)
      throw damage(8, `flags 0x${view.getUint16(8, true).toString(16)} are invalid for a freelist page`);
    if (page + overflow >= meta.pageCount) throw damage(12, `the freelist spans ${overflow} pages, past the end`);
    for (let each = page; each <= page + overflow; each++)
      if (!sets.used.add(each)) throw damage(12, `the freelist is on page ${each}, which is in use`);
    const short = view.getUint16(10, true);
    const count = short === countInList ? readPageId(view, pageHeaderBytes) : short;
    const listAt = short === countInList ? pageHeaderBytes + entryBytes : pageHeaderBytes;
    const endBytes = listAt + count * entryBytes;
    if (endBytes > (overflow + 1) * meta.pageBytes)
      throw damage(10, `the freelist's ${count} entries do not fit in its ${overflow + 1} pages`);
    if (Math.ceil(endBytes / meta.pageBytes) < overflow)
      throw damage(12, `the freelist spans ${overflow} pages, more than its ${count} entries need`);
    await checkEntries();

    async function checkEntries(): Promise<void> {
      let previous = 1;
      for (let at = listAt; at < endBytes; at += readBytes) {
        const bytes = await pages.source.read(start + at, Math.min(readBytes, endBytes - at));
        const entries = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
        for (let offset = 0; offset < bytes.length; offset += entryBytes) {
          const id = readPageId(entries, offset);
          if (id < 2 || id >= meta.pageCount)
            onDamage(damage(at + offset, `the freelist names page ${id}; pages are 2 to ${meta.pageCount - 1}`));
          else if (id <= previous) onDamage(damage(at + offset, `the freelist names page ${id} after ${previous}`));
          else if (sets.used.has(id)) onDamage(damage(at + offset, `the freelist names page ${id}, which is in use`));
          else sets.free.add(id);
          if (id > previous && id < meta.pageCount) previous = id;
        }
      }
    }
  } catch (thrown) {
    if (!(thrown instanceof CorruptionError)) throw thrown;
    onDamage(thrown);
  }
}
