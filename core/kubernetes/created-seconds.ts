/** Begins every object in protobuf (apimachinery's serializer). */
const magic = [0x6b, 0x38, 0x73, 0x00];
/** ObjectMeta's creationTimestamp, as a message. */
const creationTimestamp = (8 << 3) | 2;

/** Where `varint` goes on. */
let at = 0;

/**
 * When the object in protobuf from `start` to `end` was created; undefined where that takes a closer look. Allocates nothing: whoever scans a snapshot asks it of every
 * object, as looking each value up later takes far longer.
 */
export function createdSecondsOf(bytes: Uint8Array, start: number, end: number): number | undefined {
  for (const [index, byte] of magic.entries()) if (bytes[start + index] !== byte) return undefined;
  // runtime.Unknown: its type, then the object, which begins with its metadata.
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

/** Where the content of a field begins, whose end is then `at`; -1 where there is none before another kind of field than text and messages. */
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
