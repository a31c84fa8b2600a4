/** The recovery bundle: everything that a restore to new machines needs and etcd does not hold. It has private keys, so it is always encrypted. */
import { advise, refusalFailure, type Failure } from '../failure.ts';
import { readTar } from '../files/archive/read-tar.ts';
import { writeTar, type FileToArchive } from '../files/archive/write-tar.ts';
import { ByteReader } from '../seal/byte-reader.ts';
import { compressAndEncrypt, type EncodedBackupStream } from '../seal/seal.ts';
import { decryptAndDecompress, type DecryptionKeys } from '../seal/unseal.ts';
import { isTar, formatProbeLengthBytes } from '../unpack/read-foreign.ts';

/** A host file and its path on the host. */
export interface BundleFile {
  /** Absolute. */
  readonly path: string;
  readonly mode: number;
  readonly bytes: Buffer;
}

/**
 * Packs the bundle for storage, with tar, zstd and age.
 * @throws {Failure} `bundle-not-encrypted` without a recipient; `bad-recipient` when the result is read.
 */
export function encodeBundle(
  files: AsyncIterable<BundleFile>,
  { encryptTo, at }: { readonly encryptTo: readonly string[]; readonly at: Date },
): EncodedBackupStream {
  if (encryptTo.length === 0)
    throw refusalFailure({
      reason: 'bundle-not-encrypted',
      what: "cannot store the cluster's certificates and keys without encryption",
      why: 'no recipient (an age public key) was given',
      next: advise`run it again with --encrypt-to age1...; to create a key: $ age-keygen -o FILE`,
    });
  return compressAndEncrypt(writeTar(relative(files), { modifiedAt: at }), { compress: 'zstd', encryptTo });
}

/** Makes paths relative, so that `tar -x` in an empty directory gives the same result as `extract`. */
async function* relative(files: AsyncIterable<BundleFile>): AsyncGenerator<FileToArchive, void, undefined> {
  for await (const { path, mode, bytes } of files) yield { path: path.replace(/^\/+/, ''), mode, bytes };
}

/** The size limit for one file. A bundle holds only small files, such as certificates and manifests. */
const mostFileBytes = 4 * 1024 * 1024;
const mostBundleBytes = 256 * 1024 * 1024;

/** The files of a bundle, in order. @throws {Failure} `bundle-unusable` for links, unsafe paths, or more than 256 MiB. */
export async function* readBundle(
  stored: AsyncIterable<Buffer>,
  options: { readonly identities: DecryptionKeys },
): AsyncGenerator<BundleFile, void, undefined> {
  await using reader = new ByteReader(decryptAndDecompress(stored, options).bytes);
  if (!isTar(await reader.peek(formatProbeLengthBytes)))
    throw unusable('it does not contain an archive; it may be a snapshot');
  let passedBytes = 0;
  for await (const { path, kind, mode, sizeBytes, bytes } of readTar(reader)) {
    if (kind === 'folder') continue;
    if (kind === 'other') throw unusable(`${path} is a link or a device`);
    if (!isPlain(path)) throw unusable(`${JSON.stringify(path)} is outside the directory`);
    passedBytes += sizeBytes;
    if (sizeBytes > mostFileBytes || passedBytes > mostBundleBytes)
      throw unusable(`${path} has ${sizeBytes} bytes: a bundle only has small files`);
    const pieces: Buffer[] = [];
    for await (const piece of bytes) pieces.push(piece);
    yield { path: `/${path}`, mode, bytes: Buffer.concat(pieces) };
  }
}

/**
 * Whether the path is relative and has no `.`, `..` or empty parts. Such a path can't escape a directory that contains
 * no links.
 */
function isPlain(path: string): boolean {
  return path !== '' && !/[\0\\]/.test(path) && path.split('/').every((part) => !['', '.', '..'].includes(part));
}

function unusable(why: string): Failure {
  return refusalFailure({
    reason: 'bundle-unusable',
    what: 'this is not a kubectl-etcd recovery bundle',
    why,
    next: advise`inspect it with: $ age -d -i IDENTITY-FILE FILE | zstd -d | tar -tv`,
  });
}
