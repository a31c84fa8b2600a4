import { InvalidProtobufError, readFields, wireType, type Field } from '../protobuf.ts';
import { toNumberIfSafe, type Json, parseLosslessJson } from './exact-json.ts';
import { findMessageDescriptor, type ProtoFieldDescriptor, type ProtoMessageDescriptor } from './schema.ts';

/**
 * The nesting limit. Anything deeper is garbage: Kubernetes' deepest objects (custom resource schemas) aren't stored as
 * protobuf.
 */
const deepest = 64;
const unknownPrefix = 'unknownField';

export interface DecodedMessage {
  readonly content: Json;
  /** Paths of the fields that are kept as `unknownFieldN`. */
  readonly unknown: readonly string[];
  /** Paths of the known fields whose bytes don't match their type. They are kept as `unknownFieldN` too. */
  readonly damaged: readonly string[];
}

/** Decodes a message into Kubernetes' JSON form. @throws {InvalidProtobufError} */
export function decodeMessage(bytes: Uint8Array, type: string): DecodedMessage {
  const unknown: string[] = [];
  const damaged: string[] = [];
  return { content: decode(bytes, { type, path: '', unknown, damaged, depth: 0 }), unknown, damaged };
}

interface Place {
  readonly type: string;
  readonly path: string;
  readonly unknown: string[];
  readonly damaged: string[];
  readonly depth: number;
}

type JsonObject = Record<string, Json>;

/** An object without a prototype, because a label may be called `__proto__`. */
function emptyObject(): JsonObject {
  return Object.create(null) as JsonObject;
}

function decode(bytes: Uint8Array, place: Place): Json {
  if (place.depth > deepest) throw new InvalidProtobufError(0, `nested deeper than ${deepest}`);
  const special = wellKnownDecoders[place.type];
  if (special !== undefined) return special(bytes);
  const shape = findMessageDescriptor(place.type);
  const found = emptyObject();
  for (const field of inOnePiece([...readFields(bytes)], shape)) {
    const known = shape?.fields.get(field.number);
    const listed = place.unknown.length;
    if (known !== undefined && putField(found, field, known, place)) continue;
    // The whole field is now unknown, so drop the unknown paths that were found inside it.
    place.unknown.length = listed;
    if (known !== undefined) place.damaged.push(pathOf(known.name, place));
    keepUnknown(found, field, place);
  }
  if (shape?.alias !== true) return found;
  const values = Object.values(found);
  return values.length > 1 ? found : (values[0] ?? []);
}

/** Merges a message that is split over several fields by concatenating them, as protobuf specifies. */
function inOnePiece(fields: readonly Field[], shape: ProtoMessageDescriptor | undefined): Field[] {
  const found: Field[] = [];
  const pieces = new Map<number, { readonly at: number; readonly contents: Uint8Array[] }>();
  for (const field of fields) {
    const known = shape?.fields.get(field.number);
    const isMessage = known !== undefined && !known.repeated && !known.map && !(known.type in scalars);
    const before = isMessage && field.wire === wireType.bytes ? pieces.get(field.number) : undefined;
    before?.contents.push(field.bytes);
    if (before !== undefined) continue;
    if (isMessage && field.wire === wireType.bytes)
      pieces.set(field.number, { at: found.length, contents: [field.bytes] });
    found.push(field);
  }
  for (const { at, contents } of pieces.values()) {
    const first = found[at];
    if (first !== undefined && contents.length > 1) found[at] = { ...first, bytes: Buffer.concat(contents) };
  }
  return found;
}

/** Stores a known field. @returns false if its bytes don't match its type in the table. */
function putField(found: JsonObject, field: Field, known: ProtoFieldDescriptor, place: Place): boolean {
  const inner = {
    ...place,
    type: known.type,
    path: known.inline ? place.path : `${place.path}.${known.name}`,
    depth: place.depth + 1,
  };
  try {
    if (known.map) {
      const entry = mapEntry(field, inner);
      const map = objectAt(found, known.name);
      if (map === undefined || isMessage(map[entry.key])) return false;
      map[entry.key] = entry.value;
      return true;
    }
    if (known.repeated) return append(found, field, known, inner);
    const value = valueOf(field, inner);
    if (value === undefined) return false;
    if (known.inline) return inlineInto(found, value, place);
    if (known.omitEmpty && !known.pointer && isEmpty(value)) return true;
    found[known.name] = value;
    return true;
  } catch (thrown) {
    if (thrown instanceof InvalidProtobufError) return false;
    throw thrown;
  }
}

function append(found: JsonObject, field: Field, known: ProtoFieldDescriptor, inner: Place): boolean {
  const existing = found[known.name];
  const list = Array.isArray(existing) ? existing : [];
  const value = valueOf(field, { ...inner, path: `${inner.path}[${list.length}]` });
  if (value === undefined) return false;
  list.push(value);
  found[known.name] = list;
  return true;
}

function objectAt(found: JsonObject, name: string): JsonObject | undefined {
  const existing: Json | undefined = found[name];
  if (existing === undefined) return (found[name] = emptyObject());
  return isObject(existing) ? existing : undefined;
}

function isMessage(value: Json | undefined): boolean {
  return typeof value === 'object' && value !== null;
}

/** An inlined message numbers its own fields, so it may have an unknown field with the same number as its parent. */
function inlineInto(found: JsonObject, value: Json, place: Place): boolean {
  if (!isObject(value)) return false;
  for (const [name, inlined] of Object.entries(value)) {
    const existing = name.startsWith(unknownPrefix) ? found[name] : undefined;
    found[name] = existing === undefined ? inlined : [existing, inlined].flat();
    if (existing !== undefined) place.unknown.splice(place.unknown.lastIndexOf(pathOf(name, place)), 1);
  }
  return true;
}

export function isObject(value: Json | undefined): value is JsonObject {
  return value !== undefined && value !== null && typeof value === 'object' && !Array.isArray(value);
}

function mapEntry(field: Field, inner: Place): { readonly key: string; readonly value: Json } {
  if (field.wire !== wireType.bytes) throw new InvalidProtobufError(0, 'a map entry that is not a message');
  let key = '';
  let value: Json | undefined;
  for (const part of readFields(field.bytes)) {
    if (part.number === 1) key = Buffer.from(part.bytes).toString('utf8');
    else if (part.number === 2 && value === undefined)
      value = valueOf(part, { ...inner, path: `${inner.path}[${JSON.stringify(key)}]` });
    else throw new InvalidProtobufError(0, 'a map entry with more than a key and a value');
  }
  return { key, value: value ?? (inner.type === 'string' || inner.type === 'bytes' ? '' : null) };
}

const scalars: Readonly<Record<string, { readonly wire: number; readonly read: (field: Field) => Json } | undefined>> =
  {
    string: { wire: wireType.bytes, read: ({ bytes }) => Buffer.from(bytes).toString('utf8') },
    bytes: { wire: wireType.bytes, read: ({ bytes }) => Buffer.from(bytes).toString('base64') },
    bool: { wire: wireType.varint, read: ({ value }) => value !== 0n },
    int32: { wire: wireType.varint, read: ({ value }) => Number(BigInt.asIntN(32, value)) },
    int64: { wire: wireType.varint, read: ({ value }) => toNumberIfSafe(BigInt.asIntN(64, value)) },
    uint32: { wire: wireType.varint, read: ({ value }) => Number(BigInt.asUintN(32, value)) },
    uint64: { wire: wireType.varint, read: ({ value }) => toNumberIfSafe(value) },
    double: { wire: wireType.fixed64, read: ({ value }) => float(value, 8) },
    float: { wire: wireType.fixed32, read: ({ value }) => float(value, 4) },
  };

/** Undefined if the wire type doesn't match the field's type. */
function valueOf(field: Field, inner: Place): Json | undefined {
  const scalar = scalars[inner.type];
  if (scalar !== undefined) return field.wire === scalar.wire ? scalar.read(field) : undefined;
  return field.wire === wireType.bytes ? decode(field.bytes, inner) : undefined;
}

function keepUnknown(found: JsonObject, field: Field, place: Place): void {
  const name = `${unknownPrefix}${field.number}`;
  const value =
    field.wire === wireType.bytes
      ? `base64:${Buffer.from(field.bytes).toString('base64')}`
      : toNumberIfSafe(field.value);
  const existing = found[name];
  if (existing === undefined) {
    found[name] = value;
    place.unknown.push(pathOf(name, place));
  } else if (Array.isArray(existing)) existing.push(value);
  else found[name] = [existing, value];
}

function pathOf(name: string, { path }: Place): string {
  return `${path}.${name}`.replace(/^\./, '');
}

function float(bits: bigint, sizeBytes: 4 | 8): Json {
  const view = new DataView(new ArrayBuffer(8));
  if (sizeBytes === 8) view.setBigUint64(0, bits);
  else view.setUint32(0, Number(bits));
  const value = sizeBytes === 8 ? view.getFloat64(0) : view.getFloat32(0);
  return Number.isFinite(value) ? value : String(value);
}

/** Whether Go's omitempty would omit the value: true for zero scalars and empty lists, but never for a struct. */
function isEmpty(value: Json): boolean {
  return value === '' || value === 0 || value === false || (Array.isArray(value) && value.length === 0);
}

// The types that have a custom JSON form in Kubernetes (apimachinery's MarshalJSON methods).

interface Plain {
  readonly numbers: ReadonlyMap<number, bigint>;
  readonly bytes: ReadonlyMap<number, Uint8Array>;
}

function plain(message: Uint8Array): Plain {
  const numbers = new Map<number, bigint>();
  const bytes = new Map<number, Uint8Array>();
  for (const field of readFields(message)) {
    numbers.set(field.number, field.value);
    bytes.set(field.number, field.bytes);
  }
  return { numbers, bytes };
}

const text = (bytes: Uint8Array | undefined) => Buffer.from(bytes ?? []).toString('utf8');

/** Keyed by the message's name in the table. @throws {InvalidProtobufError} */
const wellKnownDecoders: Readonly<Record<string, ((message: Uint8Array) => Json) | undefined>> = {
  '~apis.meta.v1.Time': (message) => time(plain(message), 0),
  '~apis.meta.v1.MicroTime': (message) => time(plain(message), 6),
  '~apis.meta.v1.Duration': (message) => duration(BigInt.asIntN(64, plain(message).numbers.get(1) ?? 0n)),
  '~api.resource.Quantity': (message) => text(plain(message).bytes.get(1)) || '0',
  '~util.intstr.IntOrString': (message) => {
    const { numbers, bytes } = plain(message);
    return numbers.get(1) === 1n ? text(bytes.get(3)) : Number(BigInt.asIntN(32, numbers.get(2) ?? 0n));
  },
  '~apis.meta.v1.FieldsV1': (message) => embedded(plain(message).bytes.get(1)),
  '~runtime.RawExtension': (message) => embedded(plain(message).bytes.get(1)),
};

/** Go's zero time is written as an empty message, and is null in JSON. */
function time({ numbers }: Plain, digits: 0 | 6): Json {
  const seconds = BigInt.asIntN(64, numbers.get(1) ?? 0n);
  if (numbers.size === 0) return null;
  const date = new Date(Number(seconds) * 1000);
  if (Number.isNaN(date.getTime())) return `${seconds} s after 1970`;
  const whole = date.toISOString().slice(0, -5);
  if (digits === 0) return `${whole}Z`;
  const micros = Number(BigInt.asIntN(32, numbers.get(2) ?? 0n)) / 1000;
  return `${whole}.${String(Math.floor(Math.abs(micros))).padStart(6, '0')}Z`;
}

/** Formats like Go's time.Duration: `1h0m0s`, `1m30s`, `1.5s`, `100ms`. */
function duration(nanos: bigint): string {
  if (nanos === 0n) return '0s';
  const sign = nanos < 0n ? '-' : '';
  const size = nanos < 0n ? -nanos : nanos;
  if (size < 1_000n) return `${sign}${size}ns`;
  if (size < 1_000_000n) return `${sign}${decimal(size, 1_000n)}µs`;
  if (size < 1_000_000_000n) return `${sign}${decimal(size, 1_000_000n)}ms`;
  const hours = size / 3_600_000_000_000n;
  const minutes = (size / 60_000_000_000n) % 60n;
  const seconds = decimal(size % 60_000_000_000n, 1_000_000_000n);
  return `${sign}${hours > 0n ? `${hours}h` : ''}${hours > 0n || minutes > 0n ? `${minutes}m` : ''}${seconds}s`;
}

function decimal(value: bigint, unit: bigint): string {
  const fraction = (value % unit)
    .toString()
    .padStart(unit.toString().length - 1, '0')
    .replace(/0+$/, '');
  return `${value / unit}${fraction === '' ? '' : `.${fraction}`}`;
}

/** Parses JSON embedded in protobuf. Invalid JSON is shown as base64. */
function embedded(bytes: Uint8Array | undefined): Json {
  if (bytes === undefined || bytes.length === 0) return null;
  try {
    return parseLosslessJson(text(bytes)) as Json;
  } catch {
    return `base64:${Buffer.from(bytes).toString('base64')}`;
  }
}
