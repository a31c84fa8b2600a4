import { crc32 } from 'node:zlib';
import { DiskBackedBuffer, type BlockCache } from './block-cache.ts';
import { DiskBackedNumberList } from './numbers.ts';

const initialSlotCount = 1024;
/** The table doubles when this share of its slots is in use, because probing gets slow in a fuller table. */
const maxLoadFactor = 0.7;

/**
 * Numbers keys from 0, in the order in which they are first seen. Names have one character per byte.
 *
 * This is a hash table with linear probing. A `Map` would hold every name in memory, whereas this table spills to disk.
 */
export class KeyInternTable {
  readonly #cache: BlockCache;
  /** All names, one after the other. */
  readonly #names: DiskBackedBuffer;
  /** For each key, the offset in `#names` at which its name ends. */
  readonly #nameEndOffsets: DiskBackedNumberList;
  #slots: HashSlots;

  constructor(cache: BlockCache) {
    this.#cache = cache;
    this.#names = new DiskBackedBuffer(cache);
    this.#nameEndOffsets = new DiskBackedNumberList(cache);
    this.#slots = new HashSlots(cache, initialSlotCount);
  }

  get count(): number {
    return this.#nameEndOffsets.length;
  }

  nameOf(keyId: number): string {
    return this.#names.text(this.#nameEndOffsets.get(keyId - 1) ?? 0, this.#nameEndOffsets.get(keyId) ?? 0);
  }

  /** Returns the key's ID. A name that is new gets the next one. */
  keyOf(name: string): number {
    const hash = crc32(name);
    const knownId = this.#slots.find(hash, (keyId) => this.nameOf(keyId) === name);
    if (knownId !== undefined) return knownId;
    const newId = this.count;
    const nameStart = this.#nameEndOffsets.last ?? 0;
    this.#names.write(nameStart, Buffer.from(name, 'latin1'));
    this.#nameEndOffsets.push(nameStart + name.length);
    this.#slots.add(hash, newId);
    if (this.count > maxLoadFactor * this.#slots.count) this.#grow();
    return newId;
  }

  #grow(): void {
    const largerSlots = new HashSlots(this.#cache, 2 * this.#slots.count);
    this.#slots.copyTo(largerSlots);
    this.#slots = largerSlots;
  }
}

const numbersPerSlot = 2;
/** Where each field is in its slot. */
const slotField = {
  /** The key's ID plus 1, because a slot that was never written holds zeros. */
  idPlusOne: 0,
  hash: 1,
} as const;

/** A fixed number of slots, each for one key's ID and the hash of its name. At least one must stay empty. */
class HashSlots {
  readonly count: number;
  readonly #numbers: DiskBackedNumberList;

  constructor(cache: BlockCache, count: number) {
    this.count = count;
    this.#numbers = new DiskBackedNumberList(cache);
  }

  /** Finds a key with this hash. Different names can have the same hash, so `isMatch` decides. */
  find(hash: number, isMatch: (keyId: number) => boolean): number | undefined {
    for (let slot = hash % this.count; ; slot = (slot + 1) % this.count) {
      const keyId = this.#keyIdIn(slot);
      if (keyId === undefined) return undefined;
      if (this.#read(slot, 'hash') === hash && isMatch(keyId)) return keyId;
    }
  }

  add(hash: number, keyId: number): void {
    let slot = hash % this.count;
    while (this.#keyIdIn(slot) !== undefined) slot = (slot + 1) % this.count;
    this.#numbers.set(slot * numbersPerSlot + slotField.idPlusOne, keyId + 1);
    this.#numbers.set(slot * numbersPerSlot + slotField.hash, hash);
  }

  copyTo(other: HashSlots): void {
    for (let slot = 0; slot < this.count; slot++) {
      const keyId = this.#keyIdIn(slot);
      if (keyId !== undefined) other.add(this.#read(slot, 'hash'), keyId);
    }
  }

  /** Undefined if the slot is empty. */
  #keyIdIn(slot: number): number | undefined {
    const idPlusOne = this.#read(slot, 'idPlusOne');
    return idPlusOne === 0 ? undefined : idPlusOne - 1;
  }

  #read(slot: number, field: keyof typeof slotField): number {
    return this.#numbers.get(slot * numbersPerSlot + slotField[field]) ?? 0;
  }
}
