/**
 * The snapshots in a store. The manifest is written last, so a file without a manifest is either incomplete or wasn't
 * written by us.
 */
import { Failure, isOneOf, messageOf } from '../base/errors/failure.ts';
import type { ReadRange, StoredFile } from './store/store.ts';
import { manifestPath, parseManifest, type SnapshotManifest } from '../data/snapshot/manifest.ts';
import {
  bundleSuffix,
  damageMarkerSuffix,
  parseBackupFileName,
  parseTimeFromName,
  readmeName,
} from '../data/snapshot/store-names.ts';
import { snapshotTimestampMs } from '../data/snapshot/taken-at.ts';

/** The part of a store (core/backups/store/store.ts) that a catalog needs. */
export interface ListableStore {
  readonly url: string;
  list(signal: AbortSignal): AsyncIterable<StoredFile>;
  read(name: string, range: ReadRange | undefined, signal: AbortSignal): AsyncIterable<Buffer>;
}

export type CatalogEntry =
  | (StoredFile & {
      readonly kind: 'snapshot';
      readonly manifest: SnapshotManifest;
      /**
       * Set if the file is newer than its manifest. The manifest is written last, so the file must have been copied or
       * modified.
       */
      readonly isTouched?: true;
      /** See `Listing`. Set only by `iterateSnapshots`. */
      readonly restNamedUntil?: string | undefined;
    })
  | (IncompleteEntry & {
      readonly kind: 'incomplete';
      /**
       * Which parts exist. `both` means that the file is damaged or this version cannot read the manifest. A newer
       * version may have written it, so the file must not be deleted.
       */
      readonly there: 'file' | 'manifest' | 'both' | 'bundle';
      /** Set if the manifest is in an archive tier. The backup may well be intact. */
      readonly isArchived?: true;
    })
  /** A file that we didn't write. It can be imported. */
  | (IncompleteEntry & { readonly kind: 'foreign' });

interface IncompleteEntry {
  readonly name: string;
  readonly sizeBytes?: number;
  readonly modifiedAt?: Date;
  readonly why: string;
  readonly lacksManifest?: boolean;
}

/** The size limit for a manifest. It is enough even for a cluster with a thousand members. */
const maxManifestBytes = 1024 * 1024;
/** How many manifests are read at once. A remote store takes tenths of a second for each read. */
const maxParallelReads = 8;
const manifestSuffix = manifestPath('');

/**
 * Lists snapshots, newest first. An unreadable or archived manifest becomes an `incomplete` entry.
 * @throws {Failure} from the store.
 */
export async function listSnapshots(
  store: ListableStore,
  options: { readonly signal: AbortSignal },
): Promise<readonly CatalogEntry[]> {
  return await readSnapshots(store, await listFiles(store, options.signal), options.signal);
}

/** Like `listSnapshots`, for the files of an earlier listing. */
export async function readSnapshots(
  store: ListableStore,
  files: ReadonlyMap<string, StoredFile>,
  signal: AbortSignal,
): Promise<readonly CatalogEntry[]> {
  return sortNewestFirst(await Array.fromAsync(readEntries(store, files, signal)));
}

export function sortNewestFirst(entries: readonly CatalogEntry[]): readonly CatalogEntry[] {
  return entries
    .map((entry) => ({ entry, takenMs: entryTimeMs(entry) }))
    .sort((a, b) => b.takenMs - a.takenMs || (a.entry.name < b.entry.name ? -1 : 1))
    .map(({ entry }) => entry);
}

/**
 * Yields the entries lazily, most recently stored first. No snapshot is newer than its time in the store (see
 * `snapshotTimestampMs`), so a search for the newest can stop early. Only a few manifests are read ahead.
 * Only a file that can't be read now keeps its `archiveTier`.
 */
export async function* iterateSnapshots(
  store: ListableStore,
  { signal }: { readonly signal: AbortSignal },
): AsyncGenerator<CatalogEntry, void, undefined> {
  yield* readEntries(store, await listFiles(store, signal), signal, async (entry, restNamedUntilMs) => {
    if (entry?.kind !== 'snapshot') return entry;
    const isReadable = (await whyArchived(store, entry, signal).catch(messageOf)) === undefined;
    const archiveTier = isReadable ? undefined : entry.archiveTier;
    return { ...entry, archiveTier, restNamedUntil: new Date(restNamedUntilMs).toISOString() };
  });
}

async function listFiles(store: ListableStore, signal: AbortSignal): Promise<ReadonlyMap<string, StoredFile>> {
  const files = new Map<string, StoredFile>();
  for await (const file of store.list(signal)) if (file.name !== readmeName) files.set(file.name, file);
  return files;
}

async function* readEntries(
  store: ListableStore,
  files: ReadonlyMap<string, StoredFile>,
  signal: AbortSignal,
  refine?: (entry: CatalogEntry | undefined, restNamedUntilMs: number) => Promise<CatalogEntry | undefined>,
): AsyncGenerator<CatalogEntry, void, undefined> {
  releaseDeletedManifests(store.url, files);
  const unmatchedBundles = new Set([...files.keys()].filter((name) => name.endsWith(bundleSuffix)));
  const fileNames = [...files.keys()].filter((name) => !unmatchedBundles.has(name) && !isDamageNote(name));
  const snapshotNames = new Set(
    fileNames.map((name) => (isManifest(name, files) ? name.slice(0, -manifestSuffix.length) : name)),
  );
  const pendingReads: Promise<CatalogEntry | undefined>[] = [];
  const takeNextEntry = async () => {
    const entry = await pendingReads.shift();
    if (entry?.kind === 'snapshot') unmatchedBundles.delete(entry.manifest.bundle?.name ?? '');
    return entry === undefined ? [] : [entry];
  };
  for (const { name, restNamedUntilMs } of lastStoredFirst(snapshotNames, files)) {
    const pendingRead = readCatalogEntry({ store, name, files, signal }).then(
      (entry) => refine?.(entry, restNamedUntilMs) ?? entry,
    );
    // Prevent an unhandled rejection. The error is thrown when this entry is awaited, if the caller reads that far.
    pendingRead.catch(() => undefined);
    pendingReads.push(pendingRead);
    if (pendingReads.length === maxParallelReads) yield* await takeNextEntry();
  }
  while (pendingReads.length > 0) yield* await takeNextEntry();
  // The remaining bundles have no snapshot. Either the backup was interrupted, or the snapshot was deleted without its
  // bundle.
  for (const name of unmatchedBundles) {
    yield {
      kind: 'incomplete',
      there: 'bundle',
      why: 'a recovery bundle without a snapshot',
      ...fileInfoOf(files, name),
    };
  }
}

/** Gives each name the latest time in the names after it. A name without a time counts with its file's date. */
function lastStoredFirst(names: ReadonlySet<string>, files: ReadonlyMap<string, StoredFile>) {
  let namedUntilMs = 0;
  return [...names]
    .map((name) => ({ name, storedMs: (files.get(name) ?? files.get(manifestPath(name)))?.modifiedAt.getTime() ?? 0 }))
    .sort((a, b) => a.storedMs - b.storedMs || (a.name < b.name ? -1 : 1))
    .map(({ name, storedMs }) => {
      const restNamedUntilMs = namedUntilMs;
      namedUntilMs = Math.max(namedUntilMs, parseTimeFromName(name) || storedMs);
      return { name, restNamedUntilMs };
    })
    .reverse();
}

/** FILE.json is a manifest only if FILE exists or is named like a snapshot. The store may hold other JSON files. */
function isManifest(name: string, files: ReadonlyMap<string, StoredFile>): boolean {
  if (!name.endsWith(manifestSuffix)) return false;
  const snapshotName = name.slice(0, -manifestSuffix.length);
  return files.has(snapshotName) || parseBackupFileName(snapshotName) !== undefined;
}

function isDamageNote(name: string): boolean {
  return (
    name.endsWith(damageMarkerSuffix) && parseBackupFileName(name.slice(0, -damageMarkerSuffix.length)) !== undefined
  );
}

function fileInfoOf(
  files: ReadonlyMap<string, StoredFile>,
  name: string,
): { name: string; sizeBytes?: number; modifiedAt?: Date } {
  const file = files.get(name);
  return file === undefined ? { name } : { name, sizeBytes: file.sizeBytes, modifiedAt: file.modifiedAt };
}

/**
 * Reads the catalog entry for one snapshot. Returns undefined if the snapshot has been deleted since it was listed.
 * @throws {Failure} from the store.
 */
export async function readCatalogEntry({
  store,
  name,
  files,
  signal,
}: {
  readonly store: Pick<ListableStore, 'url' | 'read'>;
  readonly name: string;
  readonly files: ReadonlyMap<string, StoredFile>;
  readonly signal: AbortSignal;
}): Promise<CatalogEntry | undefined> {
  const file = files.get(name);
  const fileInfo = fileInfoOf(files, name);
  const incompleteEntry = (existingParts: 'file' | 'manifest' | 'both', why: string) => ({
    kind: 'incomplete' as const,
    there: existingParts,
    ...(existingParts === 'file' && { lacksManifest: true }),
    why,
    ...fileInfo,
  });
  const manifestFile = files.get(manifestPath(name));
  if (manifestFile === undefined) {
    return parseBackupFileName(name) === undefined
      ? { kind: 'foreign', ...fileInfo, lacksManifest: true, why: 'it has no manifest: another program wrote it' }
      : incompleteEntry('file', 'it has no manifest: it is being written, or was interrupted');
  }
  let manifest: SnapshotManifest;
  try {
    manifest = await cachedManifest(store.url, manifestFile, () => readStoredManifest(store, name, signal));
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    if (error.reason === 'store-file-missing') return undefined;
    if (!isOneOf(error.reason, 'manifest-unreadable', 'store-file-archived')) throw error;
    const entry = incompleteEntry(file === undefined ? 'manifest' : 'both', messageOf(error));
    return error.reason === 'store-file-archived' ? { ...entry, isArchived: true } : entry;
  }
  if (file === undefined) return incompleteEntry('manifest', 'it has a manifest, but the file is missing');
  const mismatch = describeMismatch(manifest, file);
  if (mismatch !== undefined) return incompleteEntry('both', mismatch);
  // Ignore a damage note that is older than the file, because the file has been replaced since.
  const damageNote = files.get(`${name}${damageMarkerSuffix}`);
  if (damageNote !== undefined && damageNote.modifiedAt >= file.modifiedAt) {
    return incompleteEntry('both', damagedBackupText);
  }
  return {
    kind: 'snapshot',
    ...file,
    manifest,
    ...(file.modifiedAt > manifestFile.modifiedAt ? { isTouched: true } : {}),
  };
}

export const damagedBackupText = 'it is damaged: its content has changed since it was saved';

/** @throws {Failure} `manifest-unreadable`, or the store's error (`store-file-missing`). */
export async function readStoredManifest(
  store: Pick<ListableStore, 'url' | 'read'>,
  name: string,
  signal: AbortSignal,
): Promise<SnapshotManifest> {
  const chunks: Buffer[] = [];
  let readBytes = 0;
  for await (const chunk of store.read(manifestPath(name), undefined, signal)) {
    readBytes += chunk.length;
    if (readBytes > maxManifestBytes) {
      throw new Failure({
        reason: 'manifest-unreadable',
        what: `cannot understand the manifest ${manifestPath(name)}`,
        why: `it is larger than ${maxManifestBytes} bytes`,
      });
    }
    chunks.push(Buffer.from(chunk));
  }
  return parseManifest(Buffer.concat(chunks).toString('utf8'), manifestPath(name));
}

/** Detects a manifest that belongs to a different file, so that its claims aren't trusted for this file. */
function describeMismatch({ stored, sizeBytes }: SnapshotManifest, file: StoredFile): string | undefined {
  if (stored !== undefined && stored.name !== file.name) return `its manifest belongs to ${stored.name}`;
  const expectedBytes = stored?.sizeBytes ?? sizeBytes;
  return expectedBytes === file.sizeBytes
    ? undefined
    : `its manifest says ${expectedBytes} bytes, but it has ${file.sizeBytes}`;
}

function entryTimeMs(entry: CatalogEntry): number {
  if (entry.kind === 'snapshot') return snapshotTimestampMs(entry.manifest, entry.modifiedAt);
  return (parseBackupFileName(entry.name)?.time ?? entry.modifiedAt ?? new Date(0)).getTime();
}

// Manifests are written once, so only new or modified ones need to be read. This cache keeps a manifest for as long as
// anything else references it. A recurring job holds on to its last listing, so it never reads a manifest twice. With
// only a fixed-size cache, a job that needs more manifests than fit would reread all of them on every run.

const manifestCache = new Map<string, WeakRef<SnapshotManifest>>();
const cacheFinalizer = new FinalizationRegistry<string>((key) => {
  if (manifestCache.get(key)?.deref() === undefined) manifestCache.delete(key);
});

/** The most recently used manifests, held for one-off listings such as `snapshot list`. Each takes about 3 KB. */
const recentManifests = new Map<SnapshotManifest, { readonly storeUrl: string; readonly name: string }>();
const maxRecentManifests = 5_000;

/** Without this, an agent would fill its memory with the manifests of expired backups. */
function releaseDeletedManifests(storeUrl: string, files: ReadonlyMap<string, StoredFile>): void {
  for (const [manifest, origin] of recentManifests) {
    if (origin.storeUrl === storeUrl && !files.has(origin.name)) recentManifests.delete(manifest);
  }
}

async function cachedManifest(
  storeUrl: string,
  { name, sizeBytes, modifiedAt }: StoredFile,
  read: () => Promise<SnapshotManifest>,
): Promise<SnapshotManifest> {
  const key = `${storeUrl} ${name} ${sizeBytes} ${modifiedAt.getTime()}`;
  let manifest = manifestCache.get(key)?.deref();
  if (manifest === undefined) {
    manifest = await read();
    manifestCache.set(key, new WeakRef(manifest));
    cacheFinalizer.register(manifest, key);
  }
  recentManifests.delete(manifest);
  recentManifests.set(manifest, { storeUrl, name });
  if (recentManifests.size > maxRecentManifests) {
    recentManifests.delete(recentManifests.keys().next().value ?? manifest);
  }
  return manifest;
}

/**
 * Why a file can't be restored now, if the reason is its archive tier.
 * @throws {Failure} other store errors.
 */
export async function whyArchived(
  store: ListableStore,
  { name, archiveTier }: StoredFile,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (archiveTier === undefined) return undefined;
  try {
    await Array.fromAsync(store.read(name, { offsetBytes: 0, lengthBytes: 1 }, signal));
    return undefined;
  } catch (error) {
    if (error instanceof Failure && error.reason === 'store-file-archived') {
      return `it is archived, in the storage class ${archiveTier}`;
    }
    throw error;
  }
}
