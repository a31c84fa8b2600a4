import { InvalidProtobufError, readFields, WireReader, wireType, type Field } from '../../base/encoding/protobuf.ts';
import { toNumberIfSafe, type Json, parseLosslessJson } from './exact-json.ts';
import { findMessageDescriptor, type ProtoFieldDescriptor, type ProtoMessageDescriptor } from './schema.ts';

/**
 * The nesting limit. Anything deeper is garbage: Kubernetes' deepest objects (custom resource schemas) aren't stored as
 * protobuf.
 */
const maxDepth = 64;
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
  // Every field is a slice, and slices of a Buffer cost more than those of a plain array.
  const plainBytes = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
  const unknownPaths: string[] = [];
  const damagedPaths: string[] = [];
  return {
    content: decode(plainBytes, { type, path: '', unknown: unknownPaths, damaged: damagedPaths, depth: 0 }),
    unknown: unknownPaths,
    damaged: damagedPaths,
  };
}

interface DecodeContext {
  readonly type: string;
  readonly path: string;
  readonly unknown: string[];
  readonly damaged: string[];
  readonly depth: number;
}

type JsonObject = Record<string, Json>;

function decode(bytes: Uint8Array, context: DecodeContext): Json {
  if (context.depth > maxDepth) throw new InvalidProtobufError(0, `nested deeper than ${maxDepth}`);
  const customDecoder = wellKnownDecoders[context.type];
  if (customDecoder !== undefined) return customDecoder(bytes);
  const messageDescriptor = findMessageDescriptor(context.type);
  const object: JsonObject = {};
  for (const field of readMergedFields(bytes, messageDescriptor)) {
    const descriptor = messageDescriptor?.fields.get(field.number);
    const unknownCount = context.unknown.length;
    if (descriptor !== undefined && putField(object, field, descriptor, context)) continue;
    // The whole field is now unknown, so drop the unknown paths that were found inside it.
    context.unknown.length = unknownCount;
    if (descriptor !== undefined) context.damaged.push(pathOf(descriptor.name, context));
    storeUnknownField(object, field, context);
  }
  if (messageDescriptor?.alias !== true) return object;
  const values = Object.values(object);
  return values.length > 1 ? object : (values[0] ?? []);
}

/** Reads a message's fields. An inner message that is split over several fields is joined, as protobuf specifies. */
function readMergedFields(message: Uint8Array, messageDescriptor: ProtoMessageDescriptor | undefined): Field[] {
  const fields: Field[] = [];
  const innerMessages: { readonly index: number; readonly first: Field; readonly contents: Uint8Array[] }[] = [];
  for (const reader = new WireReader(message); !reader.atEnd();) {
    const field = reader.field();
    const descriptor = field.wire === wireType.bytes ? messageDescriptor?.fields.get(field.number) : undefined;
    if (descriptor !== undefined && !descriptor.repeated && !descriptor.map && !(descriptor.type in scalarDecoders)) {
      const earlier = innerMessages.find(({ first }) => first.number === field.number);
      earlier?.contents.push(field.bytes);
      if (earlier !== undefined) continue;
      innerMessages.push({ index: fields.length, first: field, contents: [field.bytes] });
    }
    fields.push(field);
  }
  for (const { index, first, contents } of innerMessages) {
    if (contents.length > 1) fields[index] = { ...first, bytes: Buffer.concat(contents) };
  }
  return fields;
}

/** Stores a known field. @returns false if its bytes don't match its type in the table. */
function putField(object: JsonObject, field: Field, descriptor: ProtoFieldDescriptor, context: DecodeContext): boolean {
  const fieldContext = {
    type: descriptor.type,
    path: descriptor.inline ? context.path : `${context.path}.${descriptor.name}`,
    unknown: context.unknown,
    damaged: context.damaged,
    depth: context.depth + 1,
  };
  try {
    if (descriptor.map) {
      const entry = decodeMapEntry(field, fieldContext);
      const map = getOrCreateObject(object, descriptor.name);
      if (map === undefined || isMessage(map[entry.key])) return false;
      map[entry.key] = entry.value;
      return true;
    }
    if (descriptor.repeated) return appendRepeatedField(object, field, descriptor, fieldContext);
    const value = decodeFieldValue(field, fieldContext);
    if (value === undefined) return false;
    if (descriptor.inline) return inlineInto(object, value, context);
    if (descriptor.omitEmpty && !descriptor.pointer && isEmpty(value)) return true;
    object[descriptor.name] = value;
    return true;
  } catch (error) {
    if (error instanceof InvalidProtobufError) return false;
    throw error;
  }
}

function appendRepeatedField(
  object: JsonObject,
  field: Field,
  descriptor: ProtoFieldDescriptor,
  fieldContext: DecodeContext,
): boolean {
  const existing = object[descriptor.name];
  const list = Array.isArray(existing) ? existing : [];
  const value = decodeFieldValue(field, { ...fieldContext, path: `${fieldContext.path}[${list.length}]` });
  if (value === undefined) return false;
  list.push(value);
  object[descriptor.name] = list;
  return true;
}

function getOrCreateObject(object: JsonObject, name: string): JsonObject | undefined {
  const existing: Json | undefined = object[name];
  // A map has no prototype, because a label may be called `__proto__`.
  if (existing === undefined) return (object[name] = Object.create(null) as JsonObject);
  return isObject(existing) ? existing : undefined;
}

function isMessage(value: Json | undefined): boolean {
  return typeof value === 'object' && value !== null;
}

/**
 * Copies an inlined message's fields into its parent. The two messages number their fields independently, so both may
 * have the same `unknownFieldN`. In that case, both values are kept in a list.
 */
function inlineInto(object: JsonObject, value: Json, context: DecodeContext): boolean {
  if (!isObject(value)) return false;
  for (const [name, inlinedValue] of Object.entries(value)) {
    const existing = name.startsWith(unknownPrefix) ? object[name] : undefined;
    object[name] = existing === undefined ? inlinedValue : [existing, inlinedValue].flat();
    if (existing !== undefined) context.unknown.splice(context.unknown.lastIndexOf(pathOf(name, context)), 1);
  }
  return true;
}

export function isObject(value: Json | undefined): value is JsonObject {
  return value !== undefined && value !== null && typeof value === 'object' && !Array.isArray(value);
}

function decodeMapEntry(field: Field, fieldContext: DecodeContext): { readonly key: string; readonly value: Json } {
  if (field.wire !== wireType.bytes) throw new InvalidProtobufError(0, 'a map entry that is not a message');
  let key = '';
  let value: Json | undefined;
  for (const part of readFields(field.bytes)) {
    if (part.number === 1) key = decodeText(part.bytes);
    else if (part.number === 2 && value === undefined) {
      value = decodeFieldValue(part, { ...fieldContext, path: `${fieldContext.path}[${JSON.stringify(key)}]` });
    } else throw new InvalidProtobufError(0, 'a map entry with more than a key and a value');
  }
  return { key, value: value ?? (fieldContext.type === 'string' || fieldContext.type === 'bytes' ? '' : null) };
}

const scalarDecoders: Readonly<
  Record<string, { readonly wire: number; readonly read: (field: Field) => Json } | undefined>
> = {
  string: { wire: wireType.bytes, read: ({ bytes }) => decodeText(bytes) },
  bytes: { wire: wireType.bytes, read: ({ bytes }) => Buffer.from(bytes).toString('base64') },
  bool: { wire: wireType.varint, read: ({ value }) => value !== 0n },
  int32: { wire: wireType.varint, read: ({ value }) => Number(BigInt.asIntN(32, value)) },
  int64: { wire: wireType.varint, read: ({ value }) => toNumberIfSafe(BigInt.asIntN(64, value)) },
  uint32: { wire: wireType.varint, read: ({ value }) => Number(BigInt.asUintN(32, value)) },
  uint64: { wire: wireType.varint, read: ({ value }) => toNumberIfSafe(value) },
  double: { wire: wireType.fixed64, read: ({ value }) => decodeFloat(value, 8) },
  float: { wire: wireType.fixed32, read: ({ value }) => decodeFloat(value, 4) },
};

/** Decodes a field's value. Returns undefined if the wire type doesn't match the field's declared type. */
function decodeFieldValue(field: Field, fieldContext: DecodeContext): Json | undefined {
  const scalar = scalarDecoders[fieldContext.type];
  if (scalar !== undefined) return field.wire === scalar.wire ? scalar.read(field) : undefined;
  return field.wire === wireType.bytes ? decode(field.bytes, fieldContext) : undefined;
}

function storeUnknownField(object: JsonObject, field: Field, context: DecodeContext): void {
  const name = `${unknownPrefix}${field.number}`;
  const value =
    field.wire === wireType.bytes
      ? `base64:${Buffer.from(field.bytes).toString('base64')}`
      : toNumberIfSafe(field.value);
  const existing = object[name];
  if (existing === undefined) {
    object[name] = value;
    context.unknown.push(pathOf(name, context));
  } else if (Array.isArray(existing)) existing.push(value);
  else object[name] = [existing, value];
}

function pathOf(name: string, { path }: DecodeContext): string {
  return `${path}.${name}`.replace(/^\./, '');
}

function decodeFloat(bits: bigint, sizeBytes: 4 | 8): Json {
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

interface RawFields {
  readonly numbers: ReadonlyMap<number, bigint>;
  readonly bytes: ReadonlyMap<number, Uint8Array>;
}

function readRawFields(message: Uint8Array): RawFields {
  const numbers = new Map<number, bigint>();
  const bytes = new Map<number, Uint8Array>();
  for (const field of readFields(message)) {
    numbers.set(field.number, field.value);
    bytes.set(field.number, field.bytes);
  }
  return { numbers, bytes };
}

const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });
const decodeText = (bytes: Uint8Array | undefined): string => utf8.decode(bytes);

/**
 * Decoders for the types with a custom JSON form, keyed by their name in `protoMessageTable`.
 * @throws {InvalidProtobufError}
 */
const wellKnownDecoders: Readonly<Record<string, ((message: Uint8Array) => Json) | undefined>> = {
  '~apis.meta.v1.Time': (message) => formatTime(readRawFields(message), 0),
  '~apis.meta.v1.MicroTime': (message) => formatTime(readRawFields(message), 6),
  '~apis.meta.v1.Duration': (message) => formatDuration(BigInt.asIntN(64, readRawFields(message).numbers.get(1) ?? 0n)),
  '~api.resource.Quantity': (message) => decodeText(readRawFields(message).bytes.get(1)) || '0',
  '~util.intstr.IntOrString': (message) => {
    const { numbers, bytes } = readRawFields(message);
    return numbers.get(1) === 1n ? decodeText(bytes.get(3)) : Number(BigInt.asIntN(32, numbers.get(2) ?? 0n));
  },
  '~apis.meta.v1.FieldsV1': (message) => parseEmbeddedJson(readRawFields(message).bytes.get(1)),
  '~runtime.RawExtension': (message) => parseEmbeddedJson(readRawFields(message).bytes.get(1)),
};

/** Formats a Time or MicroTime as RFC 3339. An empty message encodes Go's zero time, which is null in JSON. */
function formatTime({ numbers }: RawFields, fractionDigits: 0 | 6): Json {
  const seconds = BigInt.asIntN(64, numbers.get(1) ?? 0n);
  if (numbers.size === 0) return null;
  const date = new Date(Number(seconds) * 1000);
  if (Number.isNaN(date.getTime())) return `${seconds} s after 1970`;
  const wholeSeconds = date.toISOString().slice(0, -5);
  if (fractionDigits === 0) return `${wholeSeconds}Z`;
  const micros = Number(BigInt.asIntN(32, numbers.get(2) ?? 0n)) / 1000;
  return `${wholeSeconds}.${String(Math.floor(Math.abs(micros))).padStart(6, '0')}Z`;
}

/** Formats like Go's time.Duration: `1h0m0s`, `1m30s`, `1.5s`, `100ms`. */
function formatDuration(nanos: bigint): string {
  if (nanos === 0n) return '0s';
  const sign = nanos < 0n ? '-' : '';
  const absNanos = nanos < 0n ? -nanos : nanos;
  if (absNanos < 1_000n) return `${sign}${absNanos}ns`;
  if (absNanos < 1_000_000n) return `${sign}${formatDecimal(absNanos, 1_000n)}µs`;
  if (absNanos < 1_000_000_000n) return `${sign}${formatDecimal(absNanos, 1_000_000n)}ms`;
  const hours = absNanos / 3_600_000_000_000n;
  const minutes = (absNanos / 60_000_000_000n) % 60n;
  const seconds = formatDecimal(absNanos % 60_000_000_000n, 1_000_000_000n);
  return `${sign}${hours > 0n ? `${hours}h` : ''}${hours > 0n || minutes > 0n ? `${minutes}m` : ''}${seconds}s`;
}

function formatDecimal(value: bigint, unit: bigint): string {
  const fraction = (value % unit)
    .toString()
    .padStart(unit.toString().length - 1, '0')
    .replace(/0+$/, '');
  return `${value / unit}${fraction === '' ? '' : `.${fraction}`}`;
}

/** Parses JSON embedded in protobuf. Invalid JSON is shown as base64. */
function parseEmbeddedJson(bytes: Uint8Array | undefined): Json {
  if (bytes === undefined || bytes.length === 0) return null;
  try {
    return parseLosslessJson(decodeText(bytes)) as Json;
  } catch {
    return `base64:${Buffer.from(bytes).toString('base64')}`;
  }
}
