import { mkdirSync, writeFileSync, type WriteFileOptions } from 'node:fs';
import { dirname } from 'node:path';

/** Writes a file, and creates the folders above it. */
export function putFile(path: string, content: string | Uint8Array, options?: WriteFileOptions): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content, options);
}
