/** The prefix of every protobuf object (apimachinery's serializer). */
const magic = [0x6b, 0x38, 0x73, 0x00];
/** The tag of ObjectMeta's creationTimestamp, a length-delimited field. */
const creationTimestamp = (8 << 3) | 2;

/** The read position of `varint`. */
let at = 0;

/**
 * The creation time of the protobuf object between `start` and `end`; undefined if it needs a full decode. Doesn't
 * allocate, because a snapshot scan calls it for every object: looking up each value later is far slower.
 */
export function createdSecondsOf(bytes: Uint8Array, start: number, end: number): number | undefined {
  for (const [index, byte] of magic.entries()) if (bytes[start + index] !== byte) return undefined;
  // runtime.Unknown holds the type, then the object, which starts with its metadata.
  const object = fieldIn(bytes, start + magic.length, end, (2 << 3) | 2);
  if (object < 0) return undefined;
  const objectEnd = at;
  const metadata = fieldIn(bytes, object, objectEnd, (1 << 3) | 2);
  if (metadata < 0) return undefined;
  const metadataEnd = at;
  const time = fieldIn(bytes, metadata, metadataEnd, creationTimestamp);
  if (time < 0 || bytes[time] !== 1 << 3) return undefined;
  at = time + 1;
  const seconds = varint(bytes, end);
  return seconds > 0 && seconds < 2 ** 40 ? seconds : undefined;
}

/**
 * The start of the content of the field with tag `head`; sets `at` to its end. -1 if it isn't found before an
 * unsupported wire type.
 */
function fieldIn(bytes: Uint8Array, start: number, end: number, head: number): number {
  at = start;
  while (at < end) {
    const found = varint(bytes, end);
    if ((found & 7) === 0) {
      varint(bytes, end);
      continue;
    }
    if ((found & 7) !== 2) return -1;
    const length = varint(bytes, end);
    const content = at;
    at = content + length;
    if (length < 0 || at > end) return -1;
    if (found === head) return content;
  }
  return -1;
}

function varint(bytes: Uint8Array, end: number): number {
  let value = 0;
  for (let scale = 1; at < end; scale *= 128) {
    const byte = bytes[at++] ?? 0;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return value;
  }
  return -1;
}
