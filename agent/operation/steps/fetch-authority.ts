import { hash } from 'node:crypto';
import { readFile, rm, rmdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as v from 'valibot';
import type { CertificateAndKey } from '../../../core/cluster/access/sign-certificate.ts';
import { pemBlock } from '../../../core/cluster/certificates/identity.ts';
import { advise, Failure, catchFailure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { writeDurably, syncDirectoryIfExists } from '../../../core/base/files/durable.ts';
import { pathExists } from '../../host/fs/paths.ts';
import { certificateFor, fingerprintOf, publicKeyHashOf } from '../../inspect/shared-keys.ts';
import type { StepContext, StepDriver } from './step.ts';

type Authority = StepOfKind<'fetch-authority'>['authorities'][number];

/**
 * The files that this operation copied, with their hashes. Undo uses this list to avoid deleting a file that already
 * existed or that someone else wrote.
 */
const copiedFilesSchema = v.array(v.object({ file: v.string(), sha256: v.string() }));
type CopiedFiles = v.InferOutput<typeof copiedFilesSchema>;
const copiedFilesListName = 'brought-authorities.json';

/** Copies shared key pairs onto the node, and never overwrites a file. Undo deletes what was copied: a private key must not stay behind unnoticed. */
export const copyCaFromPeerStep: StepDriver<'fetch-authority'> = {
  apply: async ({ from, authorities }, context) => {
    const missingAuthorities = [];
    for (const authority of authorities) {
      if (!(await hasAuthority(authority, context))) missingAuthorities.push(authority);
    }
    if (missingAuthorities.length === 0) return;
    context.progress(`copying keys from ${from}`);
    const fetchedPairs = await context.fetchAuthorities(from);
    const pairs = missingAuthorities.map((authority) => {
      const pair = fetchedPairs[authorities.indexOf(authority)];
      if (pair === undefined || !matchesAuthority(pair, authority)) throw wrongAuthorityFailure(authority, from);
      return { authority, pair };
    });
    for (const { authority, pair } of pairs) await assertKeyMatches(pair.certificate, authority, context);
    // Write the key first, so that a certificate never exists without its key.
    const files = pairs.flatMap(({ authority: { keyFile, certFile }, pair }) => [
      { file: keyFile, text: pair.key, mode: 0o600 },
      { file: certFile, text: pair.certificate, mode: 0o644 },
    ]);
    await copyMissingFiles(files, context);
    // Verify the result. If someone else created one of the files in the meantime, we didn't overwrite it, so it may
    // not match.
    for (const { authority } of pairs) {
      if (!(await hasAuthority(authority, context))) throw foreignAuthorityFailure(authority.keyFile, context.node);
    }
  },

  undo: (_, context) => deleteCopiedCaFiles(context),
};

interface FileToCopy {
  readonly file: string;
  readonly text: string | Buffer;
  readonly mode: number;
}

/** Writes the files that the node lacks, so that `deleteCopiedCaFiles` can take them back. */
export async function copyMissingFiles(files: readonly FileToCopy[], context: StepContext): Promise<void> {
  await recordCopiedFiles(files, context);
  for (const file of files) await writeIfMissing(file, context);
}

/** Deletes the files that the operation copied, except any that were replaced since. */
export async function deleteCopiedCaFiles({ root, folder }: Pick<StepContext, 'root' | 'folder'>): Promise<void> {
  for (const { file, sha256 } of await readCopiedFiles({ folder })) {
    const localPath = await root.localPath(file);
    if ((await sha256Of(file, root)) === sha256) await rm(localPath, { force: true });
    await rm(partialPathOf(localPath), { force: true });
    await syncDirectoryIfExists(dirname(localPath));
    // Remove the directory if it is now empty.
    await rmdir(dirname(localPath)).catch(() => undefined);
  }
}

/**
 * Whether the node already has this CA's certificate and key.
 * @throws {Failure} `authority-foreign` if the node has a different CA.
 */
async function hasAuthority(authority: Authority, { root, node }: StepContext): Promise<boolean> {
  const { certFile, keyFile } = authority;
  const [certificate, key] = await Promise.all([root.readTextIfExists(certFile), root.readTextIfExists(keyFile)]);
  if (certificate !== undefined && !containsAuthority(certificate, authority)) {
    throw foreignAuthorityFailure(certFile, node);
  }
  if (certificate === undefined || key === undefined) return false;
  if (!matchesAuthority({ certificate, key }, authority)) throw foreignAuthorityFailure(keyFile, node);
  return true;
}

/**
 * If the node already has the CA's key but not its certificate, checks that the key matches the fetched certificate.
 * @throws {Failure} `authority-foreign`.
 */
async function assertKeyMatches(certificate: string, authority: Authority, { root, node }: StepContext): Promise<void> {
  const key = await root.readTextIfExists(authority.keyFile);
  if (key !== undefined && !matchesAuthority({ certificate, key }, authority)) {
    throw foreignAuthorityFailure(authority.keyFile, node);
  }
}

/** @param pem a certificate, a bundle of them, or a public key. */
function containsAuthority(pem: string, { fingerprint }: Authority): boolean {
  return (pem.match(pemBlock) ?? [pem]).some((block) => fingerprintOf(block) === fingerprint);
}

function matchesAuthority({ certificate, key }: CertificateAndKey, authority: Authority): boolean {
  const ownCertificate = certificateFor(key, certificate);
  return containsAuthority(ownCertificate, authority) && publicKeyHashOf(key) === publicKeyHashOf(ownCertificate);
}

/** Records the files before they are written. Only listed files count as copied by us. */
async function recordCopiedFiles(files: readonly FileToCopy[], context: StepContext): Promise<void> {
  const entriesByPath = new Map((await readCopiedFiles(context)).map((entry) => [entry.file, entry]));
  for (const { file, text } of files) {
    if (!(await pathExists(await context.root.localPath(file)))) {
      entriesByPath.set(file, { file, sha256: hash('sha256', text) });
    }
  }
  await writeDurably(join(context.folder, copiedFilesListName), JSON.stringify([...entriesByPath.values()]));
}

async function readCopiedFiles({ folder }: Pick<StepContext, 'folder'>): Promise<CopiedFiles> {
  const path = join(folder, copiedFilesListName);
  return (await pathExists(path)) ? decodeJson(copiedFilesSchema, await readFile(path, 'utf8'), { what: path }) : [];
}

/** The host paths of the private keys that this operation copied, if they still exist unchanged. */
export async function copiedCaKeyFiles(
  { authorities }: StepOfKind<'fetch-authority'>,
  { root, folder }: Pick<StepContext, 'root' | 'folder'>,
): Promise<string[]> {
  const keyFiles: string[] = [];
  for (const { file, sha256 } of await readCopiedFiles({ folder })) {
    if (!authorities.some(({ keyFile }) => keyFile === file)) continue;
    const localPath = await root.localPath(file);
    if ((await sha256Of(file, root)) === sha256) keyFiles.push(file);
    if (await pathExists(partialPathOf(localPath))) keyFiles.push(partialPathOf(await root.canonical(file)));
  }
  return keyFiles;
}

/**
 * The file's sha256. Undefined if the file is missing, or can't be one that we copied because it is too large or is a
 * directory.
 */
async function sha256Of(file: string, root: StepContext['root']): Promise<string | undefined> {
  const bytes = await catchFailure(root.readFile(file));
  return bytes instanceof Failure ? undefined : hash('sha256', bytes);
}

async function writeIfMissing({ file, text, mode }: FileToCopy, { root }: StepContext): Promise<void> {
  const localPath = await root.localPath(file);
  if (await pathExists(localPath)) return;
  await writeDurably(localPath, text, { mode, partPath: partialPathOf(localPath) });
}

function partialPathOf(file: string): string {
  return `${file}.kubectl-etcd.part`;
}

function foreignAuthorityFailure(file: string, node: string): Failure {
  return refusalFailure({
    reason: 'authority-foreign',
    what: `${file} is not signed by the CA that this cluster's members trust`,
    node,
    why: 'the node may have belonged to another cluster',
    next: advise`on the node, move that file away, along with every certificate issued from it; then run the original command again`,
  });
}

function wrongAuthorityFailure({ source }: Authority, sourceNode: string): Failure {
  return refusalFailure({
    reason: 'authority-foreign',
    what: `${source.certFile} and its key are not the ones that the plan expects`,
    node: sourceNode,
    why: 'the certificate was replaced in the meantime, or its key does not match',
    next: advise`$ kubectl etcd certs check ${sourceNode}; then run the original command again`,
  });
}
