/** A file of configuration that says something else for a while. */
import { link, readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { decodeYaml, encodeLike } from '../../../core/files/yaml-encoding.ts';
import { isThere, makeFolders, renameDurably, syncPath, writeDurably } from '../fs/durable.ts';
import type { HostRoot } from '../fs/root.ts';

/** Paths of the host. */
export interface EditedFile {
  readonly file: string;
  /** Where the original waits meanwhile: on the same file system. */
  readonly aside: string;
}

/** The original stays aside as it is, by another name of the same file; whoever reads the file has at any time the one or the other. May be done again after a crash. */
export async function editKeepingOriginal(
  exchanged: EditedFile,
  edit: (text: string) => string,
  root: HostRoot,
): Promise<void> {
  const { file, aside } = await placesOn(exchanged, root);
  if (!(await isThere(aside))) {
    await makeFolders(dirname(aside));
    await link(file, aside);
    await syncPath(dirname(aside));
  }
  const original = await readFile(aside);
  await writeDurably(file, encodeLike(original, edit(decodeYaml(original))), { like: aside });
}

/** The original again, where there is one aside. */
export async function restoreOriginal(exchanged: EditedFile, root: HostRoot): Promise<void> {
  const { file, aside } = await placesOn(exchanged, root);
  if (await isThere(aside)) await renameDurably(aside, file);
}

async function placesOn({ file, aside }: EditedFile, root: HostRoot): Promise<EditedFile> {
  return { file: await root.here(file), aside: await root.here(aside) };
}
