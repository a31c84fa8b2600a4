/**
 * Writes safety snapshots and old values to the kept folder. They must open in the outage that they were taken for, so
 * they are encrypted only to a key that is on this machine.
 */
import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { recipientsOf } from '../../../core/backups/seal/new-identity.ts';
import { compressAndEncrypt, encodedFileExtension } from '../../../core/backups/seal/seal.ts';
import {
  advise,
  asFailure,
  catchFailure,
  Failure,
  isOneOf,
  nothingTouched,
  systemErrorCode,
} from '../../../core/base/errors/failure.ts';
import { createDurably } from '../../../core/base/files/durable.ts';
import { streamFileChunks } from '../../../core/base/files/file-bytes.ts';
import { manifestPath, writeManifest, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { accessDirectory, keyFileExtension } from '../../connect/agent/access-directory.ts';
import { isControlPlaneNode } from '../../deliver/machines/this-machine.ts';
import type { Dialog } from '../../report/terminal.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import { createPartFile } from '../../snapshot-files/create-part-file.ts';
import { readIdentityFile } from '../../snapshot-source/identity-file.ts';
import { keptFolder, keptFolderOf, type FileOwner } from './kept-folder.ts';

/** Where a file will be kept. Nothing is written yet, so that a plan can show the path. */
export interface PlannedFile {
  readonly path: string;
  /** `path` without the extension of an encrypted file. */
  readonly plainPath: string;
  readonly encryptTo: readonly string[];
}

/** @param purpose part of the file's name, such as `before-del`. */
export async function planKeptSnapshot(cluster: FileOwner, purpose: string): Promise<PlannedFile> {
  const name = `${cluster.name.replaceAll(/[^\w.-]/g, '-')}-${purpose}-${formatFileTimestamp(new Date())}.db`;
  return await planKeptFile(cluster, name);
}

/** @param name ends with `.db` for a snapshot, and with `.value` for an old value. */
export async function planKeptFile(cluster: FileOwner, name: string): Promise<PlannedFile> {
  const plainPath = join(keptFolderOf(cluster), name);
  const encryptTo = await recipientsAtHand(cluster);
  const compress = name.endsWith('.db') && encryptTo.length > 0 ? 'zstd' : 'none';
  return { path: plainPath + encodedFileExtension({ compress, encryptTo }), plainPath, encryptTo };
}

/**
 * The public half of the cluster's saved key, unless that key needs a passphrase. Empty on a node: etcd's own data lies
 * there unencrypted, and the agent, which has no key, must be able to offer the snapshot to `doctor`.
 */
async function recipientsAtHand({ name }: FileOwner): Promise<readonly string[]> {
  if (isControlPlaneNode()) return [];
  const identities = await catchFailure(readIdentityFile(join(accessDirectory(), `${name}${keyFileExtension}`)));
  return identities instanceof Failure ? [] : await recipientsOf(identities);
}

/**
 * Saves a snapshot, and then encrypts it if a key is at hand. If there is no room for that, the plain file stays.
 * @param save writes a plain snapshot and its manifest to the given file.
 * @returns the result of `save`, with the file's final path.
 * @throws {Failure} the failures of `save`; `file-unwritable`.
 */
export async function keepSnapshot<Result extends { readonly manifest: SnapshotManifest }>(
  planned: PlannedFile,
  save: (file: string) => Promise<Result>,
  { terminal, signal }: { readonly terminal: Pick<Dialog, 'note'>; readonly signal: AbortSignal },
): Promise<Result & { readonly file: string }> {
  const { path, plainPath } = planned;
  await mkdir(dirname(path), { recursive: true, mode: 0o700 }).catch((error: unknown) => {
    throw asFailure(error, { reason: 'file-unwritable', what: `cannot create ${dirname(path)}`, next: folderAdvice() });
  });
  const result = await save(plainPath).catch((error: unknown) => {
    const isLocal = error instanceof Failure && error.node === undefined;
    if (!isLocal || !isOneOf(error.reason, 'disk-full', 'file-unwritable')) throw error;
    // The usual advice is to name another file, which these commands can't do.
    const { reason, what, why, exit } = error;
    throw new Failure({ reason, what, why, exit, next: folderAdvice(), cause: error });
  });
  if (path === plainPath) return { ...result, file: path };
  const failure = await catchFailure(encryptSnapshot(planned, result.manifest, signal));
  signal.throwIfAborted();
  if (!(failure instanceof Failure)) return { ...result, file: path };
  terminal.note(`${plainPath} stays unencrypted: ${failure.message}`);
  return { ...result, file: plainPath };
}

async function encryptSnapshot(
  { path, plainPath, encryptTo }: PlannedFile,
  manifest: SnapshotManifest,
  signal: AbortSignal,
): Promise<void> {
  await using partFile = await createPartFile(path, { expectedBytes: 0, replace: false });
  const { bytes } = compressAndEncrypt(streamFileChunks(plainPath, signal), { compress: 'zstd', encryptTo });
  for await (const chunk of bytes) await partFile.write(chunk);
  await partFile.commit({ replace: false });
  await writeManifest(path, manifest);
  await rm(manifestPath(plainPath), { force: true });
  await rm(plainPath);
}

/**
 * Saves a key's old value. Never overwrites a file, because another key can produce the same name.
 * @returns the path that was used.
 * @throws {Failure} `old-value-not-kept`.
 */
export async function keepOldValue({ path, encryptTo }: PlannedFile, value: Buffer): Promise<string> {
  const { bytes } = compressAndEncrypt(ReadableStream.from([value]), { compress: 'none', encryptTo });
  const content = Buffer.concat(await Array.fromAsync(bytes, (chunk) => Buffer.from(chunk)));
  const explain = (error: unknown) =>
    asFailure(error, {
      reason: 'old-value-not-kept',
      what: `cannot save the old value to ${path}`,
      next: advise`${nothingTouched}; ${folderAdvice()}`,
    });
  await mkdir(dirname(path), { recursive: true, mode: 0o700 }).catch((error: unknown) => {
    throw explain(error);
  });
  for (let attempt = 1; ; attempt += 1) {
    const file = attempt === 1 ? path : path.replace(/(\.plain)?\.value(\.age)?$/, `-${attempt}$&`);
    try {
      await createDurably(file, content);
      return file;
    } catch (error) {
      if (systemErrorCode(error) !== 'EEXIST') throw explain(error);
    }
  }
}

function folderAdvice() {
  return advise`make ${keptFolder()} writable, or a link to a folder on another disk; to see what takes up space there: $ kubectl etcd kept list`;
}
