/** Reads and writes protocol buffers field by field without a schema. Checks every length against the available bytes. */
export const wireType = { varint: 0, fixed64: 1, bytes: 2, startGroup: 3, endGroup: 4, fixed32: 5 } as const;

export interface Field {
  readonly number: number;
  readonly wire: number;
  /** The value of a varint or a fixed field; unsigned. */
  readonly value: bigint;
  /** The content of a length-delimited field; empty for others. */
  readonly bytes: Uint8Array;
}

/** Thrown for invalid protobuf. `offset` is relative to the start of the message. */
export class InvalidProtobufError extends Error {
  override readonly name = 'InvalidProtobufError';
  readonly offset: number;

  constructor(offset: number, why: string) {
    super(`at byte ${offset}: ${why}`);
    this.offset = offset;
  }
}

/** The result of `read`, or undefined if it hits invalid protobuf. */
export function tryDecodeProtobuf<Result>(read: () => Result): Result | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof InvalidProtobufError) return undefined;
    throw error;
  }
}

const emptyBytes = new Uint8Array(0);

/** The fields of a message in the order in which they were written. @throws {InvalidProtobufError} for incomplete or invalid fields. */
export function* readFields(message: Uint8Array): Generator<Field, void, undefined> {
  const reader = new WireReader(message);
  while (!reader.atEnd()) yield reader.field();
}

export class WireReader {
  readonly #bytes: Uint8Array;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** How many bytes have been read. */
  get offset(): number {
    return this.#offset;
  }

  atEnd(): boolean {
    return this.#offset >= this.#bytes.length;
  }

  field(): Field {
    const start = this.#offset;
    const tag = Number(this.#numberOrBigint());
    const number = Math.floor(tag / 8);
    const kind = tag & 7;
    if (number === 0 || number > 0x1fff_ffff) throw new InvalidProtobufError(start, `field number ${number}`);
    switch (kind) {
      case wireType.varint:
        return { number, wire: kind, value: this.varint(), bytes: emptyBytes };
      case wireType.fixed64:
        return { number, wire: kind, value: readLittleEndian(this.#take(8)), bytes: emptyBytes };
      case wireType.fixed32:
        return { number, wire: kind, value: readLittleEndian(this.#take(4)), bytes: emptyBytes };
      case wireType.bytes:
        return { number, wire: kind, value: 0n, bytes: this.#take(Number(this.#numberOrBigint())) };
      default:
        throw new InvalidProtobufError(start, `wire type ${kind}`);
    }
  }

  varint(): bigint {
    return BigInt(this.#numberOrBigint());
  }

  /** Reads a varint. Tags and lengths are most of a message's varints, and bigints would only slow them down. */
  #numberOrBigint(): number | bigint {
    const start = this.#offset;
    let lowBits = 0;
    // Fast path: almost every varint fits in 28 bits, which needs no bigint arithmetic.
    for (let shift = 0; shift < 28; shift += 7) {
      const byte = this.#readByte(start);
      lowBits |= (byte & 0x7f) << shift;
      if (byte < 0x80) return lowBits;
    }
    let value = BigInt(lowBits);
    for (let shift = 28n; shift < 70n; shift += 7n) {
      const byte = this.#readByte(start);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asUintN(64, value);
    }
    throw new InvalidProtobufError(start, 'a varint of more than ten bytes');
  }

  #readByte(start: number): number {
    const byte = this.#bytes[this.#offset];
    if (byte === undefined) throw new InvalidProtobufError(start, 'ends inside a varint');
    this.#offset += 1;
    return byte;
  }

  #take(lengthBytes: number): Uint8Array {
    const start = this.#offset;
    if (lengthBytes > this.#bytes.length - start) {
      throw new InvalidProtobufError(
        start,
        `expected ${lengthBytes} bytes, but only ${this.#bytes.length - start} are left`,
      );
    }
    this.#offset += lengthBytes;
    return this.#bytes.subarray(start, this.#offset);
  }
}

/** Encodes a message from its fields in order. Unsigned numbers become varints, zero included. */
export function writeFields(
  ...fields: readonly (readonly [number: number, value: number | bigint | Uint8Array])[]
): Buffer {
  return Buffer.concat(
    fields.flatMap(([number, value]) =>
      typeof value === 'object'
        ? [encodeVarint((number << 3) | wireType.bytes), encodeVarint(value.length), value]
        : [encodeVarint((number << 3) | wireType.varint), encodeVarint(value)],
    ),
  );
}

function encodeVarint(value: number | bigint): Buffer {
  const bytes: number[] = [];
  let rest = BigInt(value);
  for (; rest >= 0x80n; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
  return Buffer.from([...bytes, Number(rest)]);
}

function readLittleEndian(bytes: Uint8Array): bigint {
  let value = 0n;
  for (let i = bytes.length - 1; i >= 0; i--) value = (value << 8n) | BigInt(bytes[i] ?? 0);
  return value;
}
