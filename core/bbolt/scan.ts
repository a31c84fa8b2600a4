import {
  assertKeysWithinBounds,
  type Bucket,
  findChildIndex,
  childBounds,
  maxTreeDepth,
  unboundedKeyRange,
  type KeyBounds,
} from './bucket.ts';
import { CorruptionError } from './damage.ts';
import { elementHeaderBytes, pageHeaderBytes } from './format.ts';
import { Page } from './page.ts';
import type { PageReader } from './pages.ts';

export interface ScanOptions extends WalkOptions {
  /** Called for each problem, after which the scan continues with the next page. If absent, the damage is thrown. */
  readonly onDamage?: ((damage: CorruptionError) => void) | undefined;
  /** Read only the start of large leaves, skipping values that span many pages. Such leaves have `isWhole` false. */
  readonly heads?: boolean | undefined;
}

/** How many leaves have their first pages read together. */
const leavesInWindow = 64;
/**
 * Pages at most this far apart are read together, because copying is cheaper than a second read. The gap is usually
 * overflow.
 */
const gapBytes = 32 * 1024;
const largestRunBytes = 1024 * 1024;
/** Leaves that are read individually are yielded once they total this size. */
const batchBytes = 1024 * 1024;

/**
 * Scans all leaves of a bucket in key order, or backwards, in a few MiB of memory. Checks every page against its
 * position in the tree. Leaves are valid until the next batch is requested.
 */
export async function* scanLeaves(
  pages: PageReader,
  bucket: Bucket,
  options: ScanOptions = {},
): AsyncGenerator<readonly Page[], void, undefined> {
  const { onDamage, onPage } = options;
  const tolerate = (thrown: unknown): void => {
    if (!(thrown instanceof CorruptionError) || onDamage === undefined) throw thrown;
    onDamage(thrown);
  };
  // Either the page or the reference to it is wrong, so report both.
  const onBelow = (thrown: unknown, { parent, index, id }: PageReference): void => {
    tolerate(thrown);
    if (thrown instanceof CorruptionError && thrown.page !== parent.id)
      tolerate(parent.damageAt(index, `refers to page ${id}, which is damaged or not part of this tree`));
  };
  let root: Page;
  try {
    root = await bucket.rootPage();
    if (bucket.root !== 0 && onPage?.(root, (why) => root.damage(0, why)) === false) return;
  } catch (thrown) {
    tolerate(thrown);
    return;
  }
  if (root.kind === 'leaf') {
    if (root.count > 0) yield [root];
    return;
  }
  const walk = new LeafPageWalker(pages, root, { ...options, onBelow });
  const runs = new BufferArena(largestRunBytes);
  const single = new BufferArena(batchBytes);
  for (;;) {
    const window = await walk.take(leavesInWindow);
    if (window.length === 0) return;
    runs.reset();
    const read = await readRuns(pages, window, runs);
    let batch: Page[] = [];
    for (const reference of window) {
      const { id, parent, index, bounds } = reference;
      const from = (why: string) => parent.damageAt(index, why);
      try {
        pages.assertInRange(id, from);
        const run = read.get(id) ?? nowhere;
        const page = wholePage(id, run) ?? (await leafPage(id, run));
        if (page.kind !== 'leaf') throw from(`refers to page ${id}, a branch where its siblings are leaves`);
        if (onPage?.(page, from) === false) continue;
        assertKeysWithinBounds(page, bounds);
        batch.push(page);
      } catch (thrown) {
        onBelow(thrown, reference);
      }
      if (single.takenBytes < batchBytes) continue;
      yield batch;
      batch = [];
      single.reset();
    }
    yield batch;
    single.reset();
  }

  /** The page, if the run contains all of it. This is the common case and needs no further read. */
  function wholePage(id: number, { bytes, from }: Run): Page | undefined {
    const { pageBytes } = pages.meta;
    const start = (id - from) * pageBytes;
    const end = start + (pages.checkedOverflow(id, bytes, start) + 1) * pageBytes;
    return end > bytes.length ? undefined : new Page(pages.placeOf(id), bytes.subarray(start, end));
  }

  async function leafPage(id: number, { bytes, from }: Run): Promise<Page> {
    const { pageBytes } = pages.meta;
    const start = (id - from) * pageBytes;
    const wholeBytes = (pages.checkedOverflow(id, bytes, start) + 1) * pageBytes;
    const tableBytes = pageHeaderBytes + bytes.readUInt16LE(start + 10) * elementHeaderBytes;
    if (options.heads === true && start + tableBytes <= bytes.length)
      return new Page(pages.placeOf(id), bytes.subarray(start), wholeBytes);
    const whole = await pages.source.read(pages.offsetOf(id), wholeBytes, single.take(wholeBytes));
    return new Page(pages.placeOf(id), whole);
  }
}

/** Consecutive pages from a single read. */
interface Run {
  readonly bytes: Buffer;
  /** The number of the first page. */
  readonly from: number;
}

const nowhere: Run = { bytes: Buffer.alloc(0), from: 0 };

/** Reads the first page of each leaf in as few reads as possible, including small gaps between them. */
async function readRuns(
  pages: PageReader,
  window: readonly PageReference[],
  arena: BufferArena,
): Promise<Map<number, Run>> {
  const { pageBytes } = pages.meta;
  const last = Math.floor(pages.source.sizeBytes / pageBytes) - 1;
  const ids = window.map(({ id }) => id).filter((id) => id >= 2 && id <= last);
  ids.sort((a, b) => a - b);
  const found = new Map<number, Run>();
  for (let at = 0; at < ids.length;) {
    const begin = at;
    const from = ids[begin] ?? 0;
    let to = from;
    for (; at < ids.length; at++) {
      const id = ids[at] ?? 0;
      if ((id - to - 1) * pageBytes > gapBytes || (id - from) * pageBytes >= largestRunBytes) break;
      to = id;
    }
    const lengthBytes = (to - from + 1) * pageBytes;
    const bytes = await pages.source.read(pages.offsetOf(from), lengthBytes, arena.take(lengthBytes));
    const run = { bytes, from };
    for (let index = begin; index < at; index++) found.set(ids[index] ?? 0, run);
  }
  return found;
}

/** Allocations are aligned because pages are read in words. */
const alignBytes = 16;

/** Memory for short-lived pages, reused so that the garbage collector does not let hundreds of MiB pile up. */
class BufferArena {
  readonly #chunkBytes: number;
  readonly #chunks: Buffer[] = [];
  #chunk = 0;
  #at = 0;
  #takenBytes = 0;

  constructor(chunkBytes: number) {
    this.#chunkBytes = chunkBytes;
  }

  /** Bytes allocated since the last reset. */
  get takenBytes(): number {
    return this.#takenBytes;
  }

  /** Allocates a buffer that is valid until `reset`. */
  take(lengthBytes: number): Buffer {
    const room = (this.#chunks[this.#chunk]?.length ?? this.#chunkBytes) - this.#at;
    if (lengthBytes > room) {
      if (this.#at > 0) this.#chunk += 1;
      this.#at = 0;
    }
    let chunk = this.#chunks[this.#chunk];
    // Keep an enlarged chunk: one large allocation usually means that more will follow.
    if (chunk === undefined || chunk.length < lengthBytes)
      chunk = this.#chunks[this.#chunk] = Buffer.allocUnsafeSlow(Math.max(lengthBytes, this.#chunkBytes));
    const piece = chunk.subarray(this.#at, this.#at + lengthBytes);
    this.#at += Math.ceil(lengthBytes / alignBytes) * alignBytes;
    this.#takenBytes += lengthBytes;
    return piece;
  }

  /** Invalidates all allocated buffers. */
  reset(): void {
    this.#chunk = 0;
    this.#at = 0;
    this.#takenBytes = 0;
  }
}

/** A branch's reference to a page, with the key range that the page may hold. */
interface PageReference {
  readonly id: number;
  readonly parent: Page;
  readonly index: number;
  readonly bounds: KeyBounds;
}

interface WalkOptions {
  /** From the last leaf to the first. */
  readonly reverse?: boolean | undefined;
  /** Start at the leaf that would contain this key. Can't be combined with `reverse`. */
  readonly from?: Uint8Array | undefined;
  /**
   * Called for each branch and leaf once the page itself has been validated. Return false to skip the page and its
   * subtree.
   */
  readonly onPage?: ((page: Page, from: (why: string) => CorruptionError) => boolean) | undefined;
}

/**
 * Lists the references to all leaves under a branch, in order, reading only branch pages. All leaves are at the same
 * depth.
 */
class LeafPageWalker {
  readonly #pages: PageReader;
  readonly #options: WalkOptions;
  readonly #onBelow: (thrown: unknown, reference: PageReference) => void;
  readonly #path: { readonly page: Page; next: number; readonly bounds: KeyBounds }[];
  #height: number | undefined;

  /** @param onBelow called with a branch's error and the reference that led to the branch. */
  constructor(
    pages: PageReader,
    root: Page,
    options: WalkOptions & { readonly onBelow: (thrown: unknown, reference: PageReference) => void },
  ) {
    this.#pages = pages;
    this.#options = options;
    this.#onBelow = options.onBelow;
    this.#path = [{ page: root, next: findChildIndex(root, options.from), bounds: unboundedKeyRange }];
  }

  /** The next `count` references; fewer or none at the end. */
  async take(count: number): Promise<PageReference[]> {
    const taken: PageReference[] = [];
    for (let step = this.#path.at(-1); step !== undefined && taken.length < count; step = this.#path.at(-1)) {
      const { page: parent } = step;
      if (step.next >= parent.count) {
        this.#path.pop();
        continue;
      }
      this.#height ??= await branchLevels(this.#pages, parent);
      const index = this.#options.reverse === true ? parent.count - 1 - step.next : step.next;
      step.next += 1;
      const reference = { id: parent.child(index), parent, index, bounds: childBounds(parent, index, step.bounds) };
      if (this.#path.length === this.#height) taken.push(reference);
      else await this.#descend(reference);
    }
    return taken;
  }

  async #descend(reference: PageReference): Promise<void> {
    const { id, parent, index, bounds } = reference;
    const from = (why: string) => parent.damageAt(index, why);
    try {
      const page = await this.#pages.load(id, from);
      if (page.kind !== 'branch') throw from(`refers to page ${id}, a leaf where its siblings are branches`);
      if (this.#options.onPage?.(page, from) === false) return;
      assertKeysWithinBounds(page, bounds);
      this.#path.push({ page, next: findChildIndex(page, this.#options.from), bounds });
    } catch (thrown) {
      this.#onBelow(thrown, reference);
    }
  }
}

/**
 * Counts the branch levels along several paths and takes the majority, so that one damaged page doesn't make all others
 * look wrong.
 */
async function branchLevels(pages: PageReader, root: Page): Promise<number> {
  const votes = new Map<number, number>();
  const ways = [0, 1, 2, root.count - 1].filter((index) => index < root.count);
  for (const way of ways) {
    const levels = await levelsBelow(pages, root, way);
    if (levels !== undefined) votes.set(levels, (votes.get(levels) ?? 0) + 1);
  }
  const [best] = [...votes].sort(([, a], [, b]) => b - a);
  return best?.[0] ?? 1;
}

async function levelsBelow(pages: PageReader, root: Page, way: number): Promise<number | undefined> {
  let page = root;
  let index = way;
  for (let levels = 1; levels <= maxTreeDepth; levels++) {
    const parent = page;
    const at = index;
    try {
      page = await pages.load(parent.child(at), (why) => parent.damageAt(at, why));
    } catch (thrown) {
      if (thrown instanceof CorruptionError) return undefined;
      throw thrown;
    }
    if (page.kind === 'leaf') return levels;
    index = 0;
  }
  return undefined;
}
