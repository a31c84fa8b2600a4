import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** A test file and Jest's environment each have their own copy of this module, so the list is on the file's global. */
const foldersOf = (global: object) => ((global as { temporaryFolders?: string[] }).temporaryFolders ??= []);

/** Makes an empty folder, which is removed after the test file's last hook. Its path is short enough for a socket. */
export function temporaryFolder(): string {
  const folder = mkdtempSync(join(process.platform === 'win32' ? tmpdir() : '/tmp', 'ket-'));
  foldersOf(globalThis).push(folder);
  return folder;
}

/** For whatever runs the test files. */
export function removeTemporaryFolders(global: object): void {
  for (const folder of foldersOf(global).splice(0)) rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
}
