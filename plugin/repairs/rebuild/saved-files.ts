/** Reads the files that the owner saved from the old machines: a folder or an archive, however it is nested. */
import { createReadStream } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { dirname, join, resolve, sep } from 'node:path';
import { guessFileFormat } from '../../../core/database/looks-like.ts';
import {
  Failure,
  catchFailure,
  messageOf,
  refusalFailure,
  systemErrorCode,
  wrongUsageFailure,
} from '../../../core/failure.ts';
import { readTar } from '../../../core/files/archive/read-tar.ts';
import { readZip } from '../../../core/files/archive/read-zip.ts';
import { decodeYaml } from '../../../core/files/yaml-encoding.ts';
import { ByteReader } from '../../../core/seal/byte-reader.ts';
import type { Unsealing } from '../../../core/unpack/join-links.ts';
import { formatProbeLengthBytes, isArchive, isTar, looksLikeBbolt } from '../../../core/unpack/read-foreign.ts';
import { autoDecryptAndDecompress } from '../../../core/unpack/unwrap.ts';

export interface SavedFiles {
  /** Where they were found, for the plan. */
  readonly source: string;
  /** By path, with `/` between folders and after the name of an archive. */
  readonly files: ReadonlyMap<string, Buffer>;
}

/** Keys and configuration files are far smaller. */
export const mostFileBytes = 1024 ** 2;
const mostTotalBytes = 128 * 1024 ** 2;
const mostFiles = 50_000;
const deepestFolder = 16;
const deepestArchive = 3;
const mostZipBytes = 64 * 1024 ** 3;

/** @throws {Failure} if the path can't be read, or has too many files. */
export async function readSavedFiles(source: string, options: Unsealing): Promise<SavedFiles> {
  const files = new Map<string, Buffer>();
  const top = resolve(source).replaceAll(sep, '/');
  let [count, totalBytes] = [0, 0];
  const counted = (sizeBytes: number) => {
    options.signal.throwIfAborted();
    if (++count > mostFiles || (totalBytes += sizeBytes) > mostTotalBytes) throw tooMany(source);
  };
  /** A broken link or a damaged archive further down need not be the file that we want. */
  const skipUnreadable = (thrown: unknown) => {
    counted(0);
    if (!(thrown instanceof Failure) && !['ENOENT', 'ELOOP'].includes(systemErrorCode(thrown) ?? '')) throw thrown;
  };
  async function unpack(path: string, stored: AsyncIterable<Buffer>, within: readonly string[], depth: number) {
    const plain = autoDecryptAndDecompress(stored, { ...options, within });
    await using reader = new ByteReader(plain.bytes);
    const beginning = await reader.peek(formatProbeLengthBytes);
    if (!isArchive(beginning)) {
      const format = guessFileFormat(beginning);
      if (path === top && !looksLikeBbolt(beginning) && format !== 'text' && beginning.length > 0)
        throw new Error(`it is ${format ?? 'not a tar or zip archive: if it is encrypted, decrypt it first'}`);
      const bytes = looksLikeBbolt(beginning) ? undefined : await reader.peek(mostFileBytes + 1);
      const isSmall = bytes !== undefined && bytes.length <= mostFileBytes;
      counted(isSmall ? bytes.length : 0);
      if (isSmall) files.set(path, withPlainPem(Buffer.from(bytes)));
    } else if (depth < deepestArchive)
      for await (const entry of isTar(beginning) ? readTar(reader) : readZip(reader, { mostBytes: mostZipBytes }))
        if (entry.kind === 'file') {
          const inner = `${path}/${entry.path.replace(/^\.?\//, '')}`;
          await unpack(inner, entry.bytes, [...within, ...plain.layers()], depth + 1).catch(skipUnreadable);
        }
  }
  async function walk(path: string, depth: number): Promise<void> {
    const found = await stat(path);
    // The path itself may also be a pipe.
    if (found.isFile() || (depth === 0 && found.isFIFO()))
      await unpack(path.replaceAll(sep, '/'), createReadStream(path), [], 0);
    else if (found.isDirectory() && depth < deepestFolder) {
      counted(0);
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
function withPlainPem(bytes: Buffer): Buffer {
  const text = decodeYaml(bytes);
  return /^\s*-----BEGIN /.test(text) ? Buffer.from(`${text.trim().replace(/[ \t\r]+\n/g, '\n')}\n`) : bytes;
}

const likelyName = /pki|kube|k8s|cert|ssl|tls|^etc(?!d)/i;
const archiveName = /\.(?:tar|t[gbx]z2?|zip)(?:\.\w+)*$/i;
/** A larger archive usually holds a database too, and unpacking dozens of them would take minutes. */
const mostNeighborBytes = 16 * 1024 ** 2;
const mostLargeNeighbors = 2;
const mostNeighbors = 20;

/**
 * Yields the places around a snapshot that may hold the PKI: the snapshot's own archive, its neighbors, and those of its
 * folder. Unreadable places are reported and skipped.
 */
export async function* readFilesBeside(
  snapshot: string,
  { onSkipped, ...options }: Unsealing & { readonly onSkipped: (failure: Failure) => void },
): AsyncGenerator<SavedFiles, void, undefined> {
  const own = await stat(snapshot).catch(() => undefined);
  if (own === undefined || own.isFIFO()) return;
  const folder = own.isDirectory() ? snapshot : dirname(snapshot);
  const places = [
    ...(await likelyPlacesIn(folder)),
    ...(await likelyPlacesIn(join(folder, '..'), /pki|cert|kubernetes/i)),
  ];
  for (const path of new Set([...(own.isFile() ? [join(snapshot)] : []), ...places.slice(0, mostNeighbors)])) {
    const saved = await catchFailure(readSavedFiles(path, options));
    options.signal.throwIfAborted();
    if (saved instanceof Failure) onSkipped(saved);
    else yield saved;
  }
}

/** Likely names come first, and among them the highest, which are usually the newest. */
async function likelyPlacesIn(folder: string, only = /./): Promise<string[]> {
  const all = await readdir(folder).catch((): string[] => []);
  const names = all
    .filter((name) => only.test(name) && !name.startsWith('.'))
    .sort()
    .reverse();
  const places = names.includes('ca.key') ? [folder] : [];
  let large = 0;
  for (const name of new Set([...names.filter((each) => likelyName.test(each)), ...names])) {
    const found = await stat(join(folder, name)).catch(() => undefined);
    const isWorthUnpacking =
      found?.isFile() === true &&
      archiveName.test(name) &&
      (found.size <= mostNeighborBytes || ++large <= mostLargeNeighbors);
    if (isWorthUnpacking || (found?.isDirectory() === true && likelyName.test(name))) places.push(join(folder, name));
  }
  return places;
}

function tooMany(source: string): Failure {
  return refusalFailure({
    reason: 'pki-unusable',
    what: `${source} has too many files to search`,
    why: `the limit is ${mostFiles} files, and ${mostTotalBytes / 1024 ** 2} MiB of small files`,
    next: 'give --pki only the copy of /etc/kubernetes',
  });
}
