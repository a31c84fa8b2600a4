/** Reads the files that the owner saved from the old machines: a folder or an archive, however it is nested. */
import { createReadStream } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { dirname, join, resolve, sep } from 'node:path';
import { guessFileFormat } from '../../../core/data/database/guess-format.ts';
import {
  Failure,
  catchFailure,
  messageOf,
  refusalFailure,
  systemErrorCode,
  wrongUsageFailure,
} from '../../../core/base/errors/failure.ts';
import { readTar } from '../../../core/base/files/archive/read-tar.ts';
import { readZip } from '../../../core/base/files/archive/read-zip.ts';
import { decodeFile } from '../../../core/base/files/text-file.ts';
import { ByteReader } from '../../../core/backups/seal/byte-reader.ts';
import type { DecodeOptions } from '../../../core/backups/unpack/join-links.ts';
import { formatProbeLengthBytes, isArchive, isTar, looksLikeBbolt } from '../../../core/backups/unpack/read-foreign.ts';
import { autoDecryptAndDecompress } from '../../../core/backups/unpack/unwrap.ts';

export interface SavedFiles {
  /** Where the files were found. Shown in the plan. */
  readonly source: string;
  /** The contents, keyed by `/`-separated path. An archive appears in a path as if it were a folder. */
  readonly files: ReadonlyMap<string, Buffer>;
}

/** The size limit for a saved file. Keys and configuration files are far smaller than this. */
export const maxFileBytes = 1024 ** 2;
const maxTotalBytes = 128 * 1024 ** 2;
const maxFiles = 50_000;
const maxFolderDepth = 16;
const maxArchiveDepth = 3;
const maxZipBytes = 64 * 1024 ** 3;

/** @throws {Failure} if the path can't be read, or has too many files. */
export async function readSavedFiles(source: string, options: DecodeOptions): Promise<SavedFiles> {
  const files = new Map<string, Buffer>();
  const rootPath = resolve(source).replaceAll(sep, '/');
  let [fileCount, totalBytes] = [0, 0];
  const countFile = (sizeBytes: number) => {
    options.signal.throwIfAborted();
    if (++fileCount > maxFiles || (totalBytes += sizeBytes) > maxTotalBytes) throw tooManyFilesRefusal(source);
  };
  /** Skips a broken link or a damaged nested archive, because it may not be a file that we need. */
  const skipUnreadable = (error: unknown) => {
    countFile(0);
    if (!(error instanceof Failure) && !['ENOENT', 'ELOOP'].includes(systemErrorCode(error) ?? '')) throw error;
  };
  async function unpack(
    path: string,
    storedBytes: AsyncIterable<Buffer>,
    outerLayers: readonly string[],
    depth: number,
  ) {
    const decoded = autoDecryptAndDecompress(storedBytes, { ...options, outerLayers });
    await using reader = new ByteReader(decoded.bytes);
    const header = await reader.peek(formatProbeLengthBytes);
    if (!isArchive(header)) {
      const format = guessFileFormat(header);
      if (path === rootPath && !looksLikeBbolt(header) && format !== 'text' && header.length > 0) {
        throw new Error(`it is ${format ?? 'not a tar or zip archive: if it is encrypted, decrypt it first'}`);
      }
      const bytes = looksLikeBbolt(header) ? undefined : await reader.peek(maxFileBytes + 1);
      const isSmall = bytes !== undefined && bytes.length <= maxFileBytes;
      countFile(isSmall ? bytes.length : 0);
      if (isSmall) files.set(path, normalizePem(Buffer.from(bytes)));
    } else if (depth < maxArchiveDepth) {
      for await (const entry of isTar(header) ? readTar(reader) : readZip(reader, { maxBytes: maxZipBytes })) {
        if (entry.kind === 'file') {
          const entryPath = `${path}/${entry.path.replace(/^\.?\//, '')}`;
          await unpack(entryPath, entry.bytes, [...outerLayers, ...decoded.layers()], depth + 1).catch(skipUnreadable);
        }
      }
    }
  }
  async function walk(path: string, depth: number): Promise<void> {
    const stats = await stat(path);
    // The top-level path may also be a pipe.
    if (stats.isFile() || (depth === 0 && stats.isFIFO())) {
      await unpack(path.replaceAll(sep, '/'), createReadStream(path), [], 0);
    } else if (stats.isDirectory() && depth < maxFolderDepth) {
      countFile(0);
      for (const name of (await readdir(path)).sort()) await walk(join(path, name), depth + 1).catch(skipUnreadable);
    }
  }
  await walk(resolve(source), 0).catch((cause: unknown) => {
    options.signal.throwIfAborted();
    if (cause instanceof Failure && cause.reason === 'pki-unusable') throw cause;
    const next =
      (cause instanceof Failure ? cause.advice : undefined) ?? '--pki takes a folder or an archive that you can read';
    throw wrongUsageFailure({
      reason: 'pki-unusable',
      what: `cannot read ${source}`,
      why: messageOf(cause),
      next,
      cause,
    });
  });
  return { source, files };
}

/** Undoes what Windows editors do to a key: UTF-16, a byte order mark, and CRLF. */
function normalizePem(bytes: Buffer): Buffer {
  const text = decodeFile(bytes);
  return /^\s*-----BEGIN /.test(text) ? Buffer.from(`${text.trim().replace(/[ \t\r]+\n/g, '\n')}\n`) : bytes;
}

const pkiNamePattern = /pki|kube|k8s|cert|ssl|tls|^etc(?!d)/i;
const archiveNamePattern = /\.(?:tar|t[gbx]z2?|zip)(?:\.\w+)*$/i;
/**
 * Only a few archives above this size are searched. They usually hold a database too, and unpacking dozens would take
 * minutes.
 */
const largeArchiveBytes = 16 * 1024 ** 2;
const maxLargeArchives = 2;
const maxCandidatePaths = 20;

/**
 * Yields the places near a snapshot that may hold the PKI: the snapshot's own archive, the other entries in its folder,
 * and entries in the parent folder. Unreadable places are reported and skipped.
 */
export async function* readFilesNearSnapshot(
  snapshotPath: string,
  { onSkipped, ...options }: DecodeOptions & { readonly onSkipped: (failure: Failure) => void },
): AsyncGenerator<SavedFiles, void, undefined> {
  const snapshotStats = await stat(snapshotPath).catch(() => undefined);
  if (snapshotStats === undefined || snapshotStats.isFIFO()) return;
  const folder = snapshotStats.isDirectory() ? snapshotPath : dirname(snapshotPath);
  const candidatePaths = [
    ...(await candidatePathsIn(folder)),
    ...(await candidatePathsIn(join(folder, '..'), /pki|cert|kubernetes/i)),
  ];
  for (const path of new Set([
    ...(snapshotStats.isFile() ? [join(snapshotPath)] : []),
    ...candidatePaths.slice(0, maxCandidatePaths),
  ])) {
    const savedFiles = await catchFailure(readSavedFiles(path, options));
    options.signal.throwIfAborted();
    if (savedFiles instanceof Failure) onSkipped(savedFiles);
    else yield savedFiles;
  }
}

/**
 * Lists the archives and folders that may hold the PKI. Likely names come first, in descending order, which usually
 * puts the newest first.
 */
async function candidatePathsIn(folder: string, namePattern = /./): Promise<string[]> {
  const entries = await readdir(folder).catch((): string[] => []);
  const names = entries
    .filter((name) => namePattern.test(name) && !name.startsWith('.'))
    .sort()
    .reverse();
  const candidatePaths = names.includes('ca.key') ? [folder] : [];
  let largeArchiveCount = 0;
  for (const name of new Set([...names.filter((name) => pkiNamePattern.test(name)), ...names])) {
    const stats = await stat(join(folder, name)).catch(() => undefined);
    const isWorthUnpacking =
      stats?.isFile() === true &&
      archiveNamePattern.test(name) &&
      (stats.size <= largeArchiveBytes || ++largeArchiveCount <= maxLargeArchives);
    if (isWorthUnpacking || (stats?.isDirectory() === true && pkiNamePattern.test(name))) {
      candidatePaths.push(join(folder, name));
    }
  }
  return candidatePaths;
}

function tooManyFilesRefusal(source: string): Failure {
  return refusalFailure({
    reason: 'pki-unusable',
    what: `${source} has too many files to search`,
    why: `the limit is ${maxFiles} files, and ${maxTotalBytes / 1024 ** 2} MiB of small files`,
    next: 'give --pki only the copy of /etc/kubernetes',
  });
}
