import { elementHeaderBytes, pageFlag, pageHeaderBytes, type bucketElementFlag } from './format.ts';

/** Pages are output in blocks of about this size. */
const blockBytes = 1024 * 1024;

/**
 * A leaf grows by further pages until it is this full, which takes at most ten pages and one value. Many Kubernetes
 * objects take about half a page, so leaves of two values, as bbolt writes them, would be a quarter empty.
 */
const minLeafFill = 0.9;

interface Child {
  readonly key: Buffer;
  readonly page: number;
}

/**
 * Builds bbolt trees from sorted keys, writing each page once and sequentially. Buffers one leaf, and one open branch
 * per level.
 */
export class PageWriter {
  readonly pageBytes: number;
  /** The next page's number. Once all pages are written, this is the database's size in pages. */
  nextPageId = 2;
  /**
   * The pages since the last `take`. They share a buffer because allocating each page would cost more than filling it.
   */
  #block: Buffer = Buffer.alloc(0);
  /**
   * The last two blocks that `take` returned, oldest first. They are reused, or we would allocate as much garbage as
   * the database's size.
   */
  readonly #recentBlocks: Buffer[] = [Buffer.alloc(0), Buffer.alloc(0)];
  #pendingBytes = 0;
  /** The open leaf: its keys and values back to back, and their lengths. */
  #leafData: Buffer;
  #leafDataBytes = 0;
  #elements: { readonly flags: number; readonly keyBytes: number; readonly valueBytes: number }[] = [];
  /** The open branch of each level, lowest first. */
  #branches: Child[][] = [];

  constructor(pageBytes: number) {
    this.pageBytes = pageBytes;
    this.#leafData = Buffer.allocUnsafe(4 * pageBytes);
  }

  get isBlockFull(): boolean {
    return this.#pendingBytes >= blockBytes;
  }

  /** Returns the pages written since the last call. They stay valid until two more blocks have been taken. */
  take(): Buffer {
    const block = this.#block.subarray(0, this.#pendingBytes);
    this.#recentBlocks.push(this.#block);
    this.#block = this.#recentBlocks.shift() ?? Buffer.alloc(0);
    this.#pendingBytes = 0;
    return block;
  }

  /** Copies an element, given as its key followed by its value. Keys must be added in ascending order. */
  add(keyAndValue: Buffer, keyBytes: number, flags: 0 | typeof bucketElementFlag = 0): void {
    const { length } = keyAndValue;
    const usedBytes = pageHeaderBytes + this.#elements.length * elementHeaderBytes + this.#leafDataBytes;
    const leafBytes = Math.ceil(usedBytes / this.pageBytes) * this.pageBytes;
    const fits = usedBytes + elementHeaderBytes + length <= leafBytes;
    if (!fits && usedBytes >= minLeafFill * leafBytes) this.#endLeaf();
    const neededBytes = this.#leafDataBytes + length;
    if (neededBytes > this.#leafData.length) {
      const grownBuffer = Buffer.allocUnsafe(2 * neededBytes);
      this.#leafData.copy(grownBuffer, 0, 0, this.#leafDataBytes);
      this.#leafData = grownBuffer;
    }
    keyAndValue.copy(this.#leafData, this.#leafDataBytes);
    this.#leafDataBytes += length;
    this.#elements.push({ flags, keyBytes, valueBytes: length - keyBytes });
  }

  /** Finishes a tree. @returns its root page's number; undefined if nothing was added. */
  endTree(): number | undefined {
    if (this.#elements.length > 0) this.#endLeaf();
    for (let level = 0; ; level += 1) {
      const children = this.#branches[level] ?? [];
      const [firstChild] = children;
      if (firstChild === undefined) return undefined;
      if (children.length === 1 && level === this.#branches.length - 1) {
        this.#branches = [];
        return firstChild.page;
      }
      this.#writeBranch(level, children.splice(0));
    }
  }

  /** Writes an empty freelist. Without one, bbolt reads all branches when it opens the file. */
  emptyFreelist(): number {
    return this.#allocatePage(pageFlag.freelist, 0, pageHeaderBytes).id;
  }

  #endLeaf(): void {
    const elements = this.#elements;
    const tableEnd = pageHeaderBytes + elements.length * elementHeaderBytes;
    const { id, bytes } = this.#allocatePage(pageFlag.leaf, elements.length, tableEnd + this.#leafDataBytes);
    let dataOffset = tableEnd;
    for (const [index, { flags, keyBytes, valueBytes }] of elements.entries()) {
      const elementOffset = pageHeaderBytes + index * elementHeaderBytes;
      bytes.writeUInt32LE(flags, elementOffset);
      bytes.writeUInt32LE(dataOffset - elementOffset, elementOffset + 4);
      bytes.writeUInt32LE(keyBytes, elementOffset + 8);
      bytes.writeUInt32LE(valueBytes, elementOffset + 12);
      dataOffset += keyBytes + valueBytes;
    }
    this.#leafData.copy(bytes, tableEnd, 0, this.#leafDataBytes);
    const key = Buffer.from(this.#leafData.subarray(0, elements[0]?.keyBytes));
    this.#elements = [];
    this.#leafDataBytes = 0;
    this.#addChild(0, { key, page: id });
  }

  #addChild(level: number, child: Child): void {
    const children = (this.#branches[level] ??= []);
    children.push(child);
    // Start the next branch with two children, in case no more follow. etcd panics when it deletes a key below a branch
    // that has only one ("parent must have at least 2 children", in bbolt's node.rebalance).
    if (children.length >= 4 && branchBytes(children) > this.pageBytes) {
      this.#writeBranch(level, children.splice(0, children.length - 2));
    }
  }

  #writeBranch(level: number, children: readonly Child[]): void {
    const { id, bytes } = this.#allocatePage(pageFlag.branch, children.length, branchBytes(children));
    let dataOffset = pageHeaderBytes + children.length * elementHeaderBytes;
    for (const [index, { key, page }] of children.entries()) {
      const elementOffset = pageHeaderBytes + index * elementHeaderBytes;
      bytes.writeUInt32LE(dataOffset - elementOffset, elementOffset);
      bytes.writeUInt32LE(key.length, elementOffset + 4);
      bytes.writeBigUInt64LE(BigInt(page), elementOffset + 8);
      dataOffset += key.copy(bytes, dataOffset);
    }
    const [firstChild] = children;
    if (firstChild !== undefined) this.#addChild(level + 1, { key: firstChild.key, page: id });
  }

  /** Allocates the next page with any overflow that it needs, zeroed except for the header. */
  #allocatePage(flag: number, count: number, usedBytes: number): { readonly id: number; readonly bytes: Buffer } {
    const pageCount = Math.ceil(usedBytes / this.pageBytes);
    const [start, end] = [this.#pendingBytes, this.#pendingBytes + pageCount * this.pageBytes];
    if (end > this.#block.length) {
      const grownBuffer = Buffer.allocUnsafeSlow(end + 1.125 * blockBytes);
      this.#block.copy(grownBuffer, 0, 0, start);
      this.#block = grownBuffer;
    }
    const bytes = this.#block.subarray(start, end).fill(0);
    const id = this.nextPageId;
    bytes.writeBigUInt64LE(BigInt(id), 0);
    bytes.writeUInt16LE(flag, 8);
    bytes.writeUInt16LE(count, 10);
    bytes.writeUInt32LE(pageCount - 1, 12);
    this.nextPageId += pageCount;
    this.#pendingBytes = end;
    return { id, bytes };
  }
}

function branchBytes(children: readonly Child[]): number {
  return children.reduce((sum, { key }) => sum + elementHeaderBytes + key.length, pageHeaderBytes);
}
