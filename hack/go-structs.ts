/** Reads the struct types that a Go program for linux/amd64 keeps for reflection. The layouts are those of Go's internal/abi. */

export interface GoType {
  readonly kind: string;
  /** With the package's path, as `k8s.io/api/core/v1.Pod`. Set only for named structs and slices. */
  readonly name: string | undefined;
  /** What a pointer, slice or map holds. */
  readonly element: GoType | undefined;
}

export interface GoStructField {
  readonly tag: string;
  readonly type: GoType;
}

const structKind = 25;
const kinds: Readonly<Record<number, string>> = {
  1: 'bool',
  5: 'int32',
  6: 'int64',
  8: 'uint8',
  10: 'uint32',
  11: 'uint64',
  14: 'float64',
  21: 'map',
  22: 'pointer',
  23: 'slice',
  24: 'string',
  [structKind]: 'struct',
};
/** Offsets in a type's record. */
const at = { flags: 20, kind: 23, name: 40, element: 48, mapValue: 56, fields: 56, fieldCount: 64, capacity: 72 };
const packageAt: Readonly<Record<string, number>> = { slice: 56, struct: 80 };
const fieldBytes = 24;

/** The program's named structs. It must use Kubernetes' ObjectMeta, which shows where the names of types begin. */
export function readGoStructs(program: Buffer): Map<string, GoStructField[]> {
  const memory = load(program);
  const word = (address: number) => Number(memory.readBigUInt64LE(address));
  const knownName = '*v1.ObjectMeta';
  const lengthAndName = `${String.fromCharCode(knownName.length)}${knownName}`;
  // A name is a byte of flags, its text and its tag. Before Go 1.17, lengths took two bytes instead of a varint.
  const hasVarints = memory.includes(`\x01${lengthAndName}`);
  const text = (address: number): [text: string, end: number] => {
    const [first, second] = [memory[address] ?? 0, memory[address + 1] ?? 0];
    const isShort = hasVarints && first < 128;
    const start = address + (isShort ? 1 : 2);
    const end = start + (isShort ? first : hasVarints ? first - 128 + 128 * second : 256 * first + second);
    return [memory.toString('utf8', start, end), end];
  };
  const fieldsOf = (struct: number) =>
    Array.from({ length: word(struct + at.fieldCount) }, (_, index) => {
      const field = word(struct + at.fields) + index * fieldBytes;
      const hasTag = ((memory[word(field)] ?? 0) & 2) !== 0;
      return { tag: hasTag ? text(text(word(field) + 1)[1])[0] : '', address: word(field + 8) };
    });

  // A named struct's fields follow its record directly, which tells it from other bytes.
  const structs: number[] = [];
  for (let address = 0; address + 96 < memory.length; address += 8)
    if (
      ((memory[address + at.kind] ?? 0) & 31) === structKind &&
      word(address + at.fields) === address + 96 &&
      word(address + at.fieldCount) === word(address + at.capacity)
    )
      structs.push(address);
  const known = structs.find((struct) => fieldsOf(struct)[1]?.tag.includes('name=generateName'));
  if (known === undefined) throw new Error("the program doesn't have Kubernetes' types");
  const base = memory.indexOf(`\x01${hasVarints ? '' : '\0'}${lengthAndName}`) - memory.readInt32LE(known + at.name);
  const nameAt = (address: number) => text(base + memory.readInt32LE(address) + 1)[0];

  const typeAt = (address: number): GoType => {
    const kind = kinds[(memory[address + at.kind] ?? 0) & 31] ?? 'other';
    const offset = (memory[address + at.flags] ?? 0) & 4 ? packageAt[kind] : undefined;
    return {
      kind,
      name:
        offset === undefined
          ? undefined
          : `${nameAt(address + offset).replace(/.*\/vendor\//, '')}.${nameAt(address + at.name).replace(/^[^.]*\./, '')}`,
      // Lazy, because types may contain themselves.
      get element() {
        if (kind === 'map') return typeAt(word(address + at.mapValue));
        return kind === 'pointer' || kind === 'slice' ? typeAt(word(address + at.element)) : undefined;
      },
    };
  };
  return new Map(
    structs.map((struct) => [
      typeAt(struct).name ?? '',
      fieldsOf(struct).map(({ tag, address }) => ({ tag, type: typeAt(address) })),
    ]),
  );
}

/** Puts the segments of an ELF file at their addresses. */
function load(program: Buffer): Buffer {
  const word = (offset: number) => Number(program.readBigUInt64LE(offset));
  const segments = Array.from({ length: program.readUInt16LE(56) }, (_, index) => word(32) + 56 * index)
    .filter((header) => program.readUInt32LE(header) === 1)
    .map((header) => ({ offset: word(header + 8), address: word(header + 16), sizeBytes: word(header + 32) }));
  const memory = Buffer.alloc(Math.max(...segments.map(({ address, sizeBytes }) => address + sizeBytes)));
  for (const { offset, address, sizeBytes } of segments) program.copy(memory, address, offset, offset + sizeBytes);
  return memory;
}
