/** Checks the type of a local path. Both functions follow links, and are false if the path can't be read. */
import { stat } from 'node:fs/promises';

export async function isFileAt(path: string): Promise<boolean> {
  return (await stat(path).catch(() => undefined))?.isFile() === true;
}

export async function isFolderAt(path: string): Promise<boolean> {
  return (await stat(path).catch(() => undefined))?.isDirectory() === true;
}
