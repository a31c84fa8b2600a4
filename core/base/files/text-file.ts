/**
 * Reads small files that users write themselves. Accepts byte-order marks, UTF-16 (from PowerShell's `>`) and Windows
 * line endings.
 */
import { createReadStream } from 'node:fs';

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

/** @throws {Error} with a readable message if the bytes aren't text. */
export function decodeText(bytes: Uint8Array): string {
  try {
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes).replace(/\r\n?/g, '\n');
  } catch (cause) {
    throw new Error('it is not UTF-8 text: save it in that encoding', { cause });
  }
}

/** Detects UTF-16 by its byte-order mark, or by a zero byte, which UTF-8 text never has. */
function encodingOf(bytes: Uint8Array): string {
  const [first, second] = bytes;
  if ((first === 0xff && second === 0xfe) || (second === 0 && first !== 0)) return 'utf-16le';
  if ((first === 0xfe && second === 0xff) || (first === 0 && second !== 0)) return 'utf-16be';
  return 'utf-8';
}
