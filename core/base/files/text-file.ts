/**
 * Turns files into text as the Encoding Standard does: they are UTF-8, unless a byte-order mark says UTF-16, which is
 * what PowerShell's `>` writes. kubectl, etcd and the kubelet read YAML by the same rule.
 */
import { createReadStream } from 'node:fs';
import { getBOMEncoding, legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

/**
 * Reads a file or pipe as text, with line endings normalized to LF.
 * @param limitBytes the most bytes to read.
 * @throws system errors, and an Error for a file that is too large or binary.
 */
export async function readTextFile(path: string, limitBytes: number): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of createReadStream(path, { end: limitBytes }) as AsyncIterable<Buffer>) chunks.push(chunk);
  const bytes = Buffer.concat(chunks);
  if (bytes.length > limitBytes) {
    throw new Error(`it is larger than ${limitBytes / 1024} KiB, which is too large for this kind of file`);
  }
  return decodeText(bytes);
}

/**
 * Decodes a file that a user wrote, with line endings normalized to LF.
 * @throws {Error} with a readable message if the bytes aren't text, because a misread password would be hard to trace.
 */
export function decodeText(bytes: Uint8Array): string {
  const text = decodeFile(bytes);
  if (/[\0\uFFFD]/.test(text)) throw new Error('it is not UTF-8 text: save it in that encoding');
  return text.replace(/\r\n?/g, '\n');
}

/** Decodes a file without changing its line endings. Invalid bytes become U+FFFD. */
export function decodeFile(bytes: Uint8Array): string {
  return legacyHookDecode(bytes);
}

/** Encodes edited text in the encoding of the original file, with its byte-order mark. */
export function encodeLikeOriginal(original: Uint8Array, text: string): Buffer {
  const encoding = getBOMEncoding(original);
  if (encoding === null) return Buffer.from(text);
  const bytes = Buffer.from(`\uFEFF${text}`, encoding === 'utf-8' ? 'utf8' : 'utf16le');
  return encoding === 'utf-16be' ? bytes.swap16() : bytes;
}
