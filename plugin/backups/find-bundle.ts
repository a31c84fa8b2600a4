import { access } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Readable } from 'node:stream';
import { readBundle } from '../../core/backups/bundle/bundle.ts';
import { snapshotModifiedFailure } from '../../core/data/database/member-damaged.ts';
import { Failure, refusalFailure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { streamFileChunks } from '../../core/base/files/file-bytes.ts';
import { isFolderAt } from '../../core/base/files/file-kind.ts';
import { SizeAndSha256Hasher } from '../../core/backups/seal/seal.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { isUrl } from '../../core/backups/store/store-name.ts';
import { readManifest, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { bundleSuffix, recoveryBundleFileName } from '../../core/data/snapshot/store-names.ts';
import { hasLostManifest } from '../snapshot-source/choose/from-path.ts';
import type { StoredSnapshot } from '../stores/catalog/catalog.ts';
import { latestSnapshotOf } from '../stores/catalog/latest.ts';
import { tryGetClusterHistory, readCatalog } from '../stores/catalog/stored-snapshot.ts';
import { enforceMissingManifest, enforceSignatureVerdict, createSignatureChecker } from '../stores/catalog/trust.ts';
import { parseSnapshotLocation, type SnapshotLocation } from '../stores/location.ts';
import { splitMoment } from '../stores/parse-moment.ts';
import { findStore, connectToStore, type StoreConnections, type StoreContext } from '../stores/store-connections.ts';
import { splitEntry } from '../../core/backups/unpack/entry-name.ts';

/** Larger than any bundle that an agent creates. */
const maxBundleBytes = 256 * 1024 ** 2;

/** If the user named a folder, the bundle is beside the snapshot that was chosen from that folder. */
export async function resolveFolder(
  snapshotRef: string,
  store: string | undefined,
  chosenFile: string,
): Promise<string> {
  const isFolder = store === undefined && (await isFolderAt(snapshotRef));
  return isFolder ? splitEntry(chosenFile).file : snapshotRef;
}

/** The files of the bundle that `bundleRefFor` names, by path. Empty if there is no such bundle. */
export async function readBundleOfSnapshot(
  snapshotRef: string,
  options: {
    readonly hasBundle: boolean;
    readonly store: string | undefined;
    readonly storeContext: StoreContext;
    readonly identities: DecryptionKeys;
    readonly allowUnsigned?: boolean | undefined;
  },
): Promise<Map<string, Buffer>> {
  try {
    const bundle = await streamRecoveryBundle(bundleRefFor(snapshotRef, options.store, options.hasBundle), options);
    return await readBundleFiles(bundle, options.identities);
  } catch (error) {
    const isMissing =
      error instanceof Failure ? error.reason === 'bundle-missing' : systemErrorCode(error) === 'ENOENT';
    if (!isMissing) throw error;
    return new Map();
  }
}

export async function readBundleFiles(
  bytes: AsyncIterable<Buffer>,
  identities: DecryptionKeys,
): Promise<Map<string, Buffer>> {
  const files = await Array.fromAsync(readBundle(bytes, { identities }));
  return new Map(files.map((file) => [file.path, file.bytes]));
}

/** The snapshot's own bundle, or else the newest in its store. For a file, the bundle next to it. */
export function bundleRefFor(snapshotRef: string, store: string | undefined, hasBundle: boolean): string {
  const location = parseSnapshotLocation(snapshotRef, store);
  if (location.kind === 'file') return join(dirname(location.file), recoveryBundleFileName(basename(location.file)));
  if (hasBundle) return snapshotRef;
  // In a local folder, DIR/latest would name a file.
  const folder = location.kind === 'stored' && location.storeLocation.kind === 'url' ? location.storeLocation.url : '';
  const isInFolder = store === undefined && folder !== '' && !isUrl(folder);
  return isInFolder ? `${parseStoreUrl(folder).url}/latest` : snapshotRef.replace(/[^/]+$/, 'latest');
}

/**
 * Returns a recovery bundle, still encrypted, from a local file or a store. The bundle is first checked against its
 * snapshot's signed manifest, because anyone with write access could forge a bundle that holds their own CA and encrypt
 * it to the same key.
 * @throws {Failure} `bundle-missing`, `snapshot-altered`; failures of `enforceSignatureVerdict` if this installation
 * didn't sign it; store failures.
 */
export async function streamRecoveryBundle(
  snapshotRef: string,
  {
    store,
    storeContext,
    allowUnsigned = false,
  }: {
    readonly store: string | undefined;
    readonly storeContext: StoreContext;
    readonly allowUnsigned?: boolean | undefined;
  },
): Promise<AsyncIterable<Buffer>> {
  const { terminal, signal } = storeContext.context;
  const location = parseSnapshotLocation(snapshotRef, store);
  if (location.kind === 'node') {
    throw refusalFailure({
      reason: 'bundle-missing',
      what: `cannot read a recovery bundle from ${snapshotRef}`,
      why: 'bundles are read from a store, or from a file on this machine',
      next: 'copy the files to this machine, or name their folder as a store: node:///DIR/NAME',
    });
  }
  if (location.kind === 'stored') {
    await using stores = await connectToStore(await findStore(location.storeLocation, storeContext), storeContext);
    const { store: sourceStore, manifest } = await findSnapshotWithBundle(stores, location, storeContext);
    return await verifyBundle((name) => sourceStore.read(name, signal), manifest, storeContext);
  }
  const manifest = await findAdjacentManifest(location.file);
  const read = () => streamFileChunks(location.file, signal);
  if (manifest !== undefined) return await verifyBundle(read, manifest, storeContext);
  // Report a missing file before warning about its origin.
  await access(location.file);
  if (!allowUnsigned && (await hasLostManifest(location.file))) {
    enforceMissingManifest(location.file, await createSignatureChecker(storeContext), ['unsigned']);
  }
  terminal.note(`${location.file} has no snapshot manifest beside it, so its origin is unknown`);
  return read();
}

/** Finds a snapshot by its own name or by its bundle's name. `latest` is the newest verified snapshot with a bundle. */
async function findSnapshotWithBundle(
  stores: StoreConnections,
  location: Extract<SnapshotLocation, { kind: 'stored' }>,
  storeContext: StoreContext,
): Promise<StoredSnapshot> {
  const { name, moment } = splitMoment(location.name);
  const { entries, failuresByNode } = await readCatalog(stores, storeContext.context.signal);
  const entriesWithBundle = entries.filter(
    ({ entry }) => entry.kind === 'snapshot' && entry.manifest.bundle !== undefined,
  );
  if (name === 'latest' && entriesWithBundle.length > 0) {
    const { revision: maxRevision, timeMs: beforeMs } = { revision: Infinity, timeMs: Infinity, ...moment };
    return latestSnapshotOf(
      { entries: entries.filter(({ entry }) => entry.kind !== 'foreign'), failuresByNode },
      {
        filter: ({ bundle, revision }) => bundle !== undefined && revision <= maxRevision,
        beforeMs,
        cluster: await tryGetClusterHistory(storeContext),
        trust: await createSignatureChecker(storeContext),
        terminal: storeContext.context.terminal,
      },
    );
  }
  for (const { store, entry } of entriesWithBundle) {
    if (entry.kind === 'snapshot' && [entry.name, entry.manifest.bundle?.name].includes(name)) {
      return { store, name: entry.name, manifest: entry.manifest };
    }
  }
  throw refusalFailure({
    reason: 'bundle-missing',
    what: name === 'latest' ? 'no snapshot there has a recovery bundle' : `${name} has no recovery bundle`,
    why:
      entriesWithBundle.length === 0
        ? undefined
        : `the newest snapshot with one is ${entriesWithBundle[0]?.entry.name ?? ''}`,
    next: 'to save bundles, use --with-pki with snapshot save and schedule set',
  });
}

/**
 * Finds the manifest next to a bundle copied from a store. The bundle's name doesn't reveal the snapshot's compression,
 * so try each suffix.
 */
async function findAdjacentManifest(file: string): Promise<SnapshotManifest | undefined> {
  if (!file.endsWith(bundleSuffix)) return undefined;
  for (const suffix of ['.db.zst.age', '.db.gz.age', '.db.age']) {
    const manifest = await readManifest(`${file.slice(0, -bundleSuffix.length)}${suffix}`);
    if (manifest?.bundle?.name === basename(file)) return manifest;
  }
  return undefined;
}

/** Buffers and verifies the whole bundle, so that no untrusted data is unpacked. */
async function verifyBundle(
  read: (name: string) => AsyncIterable<Buffer>,
  manifest: SnapshotManifest | undefined,
  storeContext: StoreContext,
): Promise<AsyncIterable<Buffer>> {
  if (manifest?.bundle === undefined) throw new Error('a manifest without a bundle');
  const { name } = manifest.bundle;
  const warning = enforceSignatureVerdict(
    name,
    (await createSignatureChecker(storeContext)).check(manifest),
    ['unsigned', 'foreign', 'revoked'],
    'it could bring a foreign CA into your cluster; to check a bundle from an earlier installation, give its access file: --access FILE',
  );
  if (warning !== undefined) storeContext.context.terminal.note(`warning: ${warning}`);
  return await readVerifiedBundle(read(name), manifest.bundle);
}

/** Buffers a bundle, and compares it with its entry in a trusted manifest. @throws {Failure} `snapshot-altered`. */
export async function readVerifiedBundle(
  bytes: AsyncIterable<Buffer>,
  { name, sizeBytes, sha256 }: NonNullable<SnapshotManifest['bundle']>,
): Promise<AsyncIterable<Buffer>> {
  const chunks: Buffer[] = [];
  const hasher = new SizeAndSha256Hasher();
  let readBytes = 0;
  for await (const chunk of bytes) {
    readBytes += chunk.length;
    if (readBytes > Math.min(sizeBytes, maxBundleBytes)) {
      throw snapshotModifiedFailure(name, 'it is longer than its manifest says');
    }
    hasher.update(chunk);
    // Copy: the source may reuse its buffer.
    chunks.push(Buffer.from(chunk));
  }
  if (hasher.finish().sha256 !== sha256) throw snapshotModifiedFailure(name, 'its content does not match its manifest');
  return Readable.from([Buffer.concat(chunks)]);
}
