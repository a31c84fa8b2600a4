/**
 * The snapshots in a store. The manifest is written last, so a file without a manifest is either incomplete or wasn't
 * written by us.
 */
import { Failure, messageOf } from '../failure.ts';
import type { StoredFile } from '../store/store.ts';
import { manifestPath, parseManifest, type SnapshotManifest } from './manifest.ts';
import { bundleSuffix, damageMarkerSuffix, parseBackupFileName, readmeName } from './store-names.ts';
import { snapshotTimestampMs } from './taken-at.ts';

/** The part of a store (core/store/store.ts) that a catalog needs. */
export interface ListableStore {
  readonly url: string;
  list(signal: AbortSignal): AsyncIterable<StoredFile>;
  read(name: string, range: undefined, signal: AbortSignal): AsyncIterable<Buffer>;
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
    })
  | (Incomplete & {
      readonly kind: 'incomplete';
      /**
       * Which parts exist. `both` means that the file is damaged or this version cannot read the manifest. A newer
       * version may have written it, so the file must not be deleted.
       */
      readonly there: 'file' | 'manifest' | 'both' | 'bundle';
    })
  /** A file that we didn't write. It can be imported. */
  | (Incomplete & { readonly kind: 'foreign' });

interface Incomplete {
  readonly name: string;
  readonly sizeBytes?: number;
  readonly modifiedAt?: Date;
  readonly why: string;
  readonly lacksManifest?: boolean;
}

/** Even the manifest of a cluster with a thousand members is smaller than this. */
const mostManifestBytes = 1024 * 1024;
/** How many manifests are read at once. A remote store takes tenths of a second for each read. */
const readAtOnce = 8;
const manifestEnd = manifestPath('');

/**
 * Lists snapshots, newest first. An unreadable manifest becomes an `incomplete` entry.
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
    .map((entry) => ({ entry, takenMs: timeMs(entry) }))
    .sort((one, other) => other.takenMs - one.takenMs || (one.entry.name < other.entry.name ? -1 : 1))
    .map(({ entry }) => entry);
}

/**
 * Yields the entries lazily, most recently stored first. No snapshot is newer than its time in the store (see
 * `snapshotTimestampMs`), so a search for the newest can stop early. Only a few manifests are read ahead.
 */
export async function* iterateSnapshots(
  store: ListableStore,
  { signal }: { readonly signal: AbortSignal },
): AsyncGenerator<CatalogEntry, void, undefined> {
  yield* readEntries(store, await listFiles(store, signal), signal);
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
): AsyncGenerator<CatalogEntry, void, undefined> {
  const bundles = new Set([...files.keys()].filter((name) => name.endsWith(bundleSuffix)));
  const snapshots = [...files.keys()].filter((name) => !bundles.has(name) && !isDamageNote(name));
  const names = new Set(snapshots.map((name) => (isManifest(name, files) ? name.slice(0, -manifestEnd.length) : name)));
  const storedMs = (name: string) => (files.get(name) ?? files.get(manifestPath(name)))?.modifiedAt.getTime() ?? 0;
  const reading: Promise<CatalogEntry | undefined>[] = [];
  const next = async () => {
    const entry = await reading.shift();
    if (entry?.kind === 'snapshot') bundles.delete(entry.manifest.bundle?.name ?? '');
    return entry === undefined ? [] : [entry];
  };
  for (const name of [...names].sort((one, other) => storedMs(other) - storedMs(one) || (one < other ? 1 : -1))) {
    const entry = readCatalogEntry({ store, name, files, signal });
    // The error is thrown when this entry is awaited, if the caller gets that far.
    entry.catch(() => undefined);
    reading.push(entry);
    if (reading.length === readAtOnce) yield* await next();
  }
  while (reading.length > 0) yield* await next();
  // The remaining bundles have no snapshot: it was either interrupted, or deleted without its bundle.
  for (const name of bundles)
    yield { kind: 'incomplete', there: 'bundle', why: 'a recovery bundle without a snapshot', ...factsOf(files, name) };
}

/** FILE.json is a manifest only if FILE exists or is named like a snapshot. The store may hold other JSON files. */
function isManifest(name: string, files: ReadonlyMap<string, StoredFile>): boolean {
  if (!name.endsWith(manifestEnd)) return false;
  const of = name.slice(0, -manifestEnd.length);
  return files.has(of) || parseBackupFileName(of) !== undefined;
}

function isDamageNote(name: string): boolean {
  return (
    name.endsWith(damageMarkerSuffix) && parseBackupFileName(name.slice(0, -damageMarkerSuffix.length)) !== undefined
  );
}

function factsOf(
  files: ReadonlyMap<string, StoredFile>,
  name: string,
): { name: string; sizeBytes?: number; modifiedAt?: Date } {
  const file = files.get(name);
  return file === undefined ? { name } : { name, sizeBytes: file.sizeBytes, modifiedAt: file.modifiedAt };
}

/** One snapshot, with its manifest; undefined if it was deleted in the meantime. @throws {Failure} as listSnapshots. */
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
  const facts = factsOf(files, name);
  const incomplete = (there: 'file' | 'manifest' | 'both', why: string): CatalogEntry => ({
    kind: 'incomplete',
    there,
    ...(there === 'file' && { lacksManifest: true }),
    why,
    ...facts,
  });
  const listed = files.get(manifestPath(name));
  if (listed === undefined)
    return parseBackupFileName(name) === undefined
      ? { kind: 'foreign', ...facts, lacksManifest: true, why: 'it has no manifest: another program wrote it' }
      : incomplete('file', 'it has no manifest: it is being written, or was interrupted');
  let manifest: SnapshotManifest;
  try {
    const key = `${store.url} ${name} ${listed.sizeBytes} ${listed.modifiedAt.getTime()}`;
    manifest = await cachedManifest(key, () => readStoredManifest(store, name, signal));
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    if (thrown.reason === 'store-file-missing') return undefined;
    if (thrown.reason !== 'manifest-unreadable') throw thrown;
    return incomplete(file === undefined ? 'manifest' : 'both', messageOf(thrown));
  }
  if (file === undefined) return incomplete('manifest', 'it has a manifest, but the file is missing');
  const wrong = contradiction(manifest, file);
  if (wrong !== undefined) return incomplete('both', wrong);
  // Ignore a damage note that is older than the file, because the file has been replaced since.
  const note = files.get(`${name}${damageMarkerSuffix}`);
  if (note !== undefined && note.modifiedAt >= file.modifiedAt) return incomplete('both', damagedBackupText);
  return { kind: 'snapshot', ...file, manifest, ...(file.modifiedAt > listed.modifiedAt ? { isTouched: true } : {}) };
}

export const damagedBackupText = 'it is damaged: its content has changed since it was saved';

/** @throws {Failure} `manifest-unreadable`, or the store's error (`store-file-missing`). */
export async function readStoredManifest(
  store: Pick<ListableStore, 'url' | 'read'>,
  name: string,
  signal: AbortSignal,
): Promise<SnapshotManifest> {
  const pieces: Buffer[] = [];
  let readBytes = 0;
  for await (const piece of store.read(manifestPath(name), undefined, signal)) {
    readBytes += piece.length;
    if (readBytes > mostManifestBytes)
      throw new Failure({
        reason: 'manifest-unreadable',
        what: `cannot understand the manifest ${manifestPath(name)}`,
        why: `it is larger than ${mostManifestBytes} bytes`,
      });
    pieces.push(Buffer.from(piece));
  }
  return parseManifest(Buffer.concat(pieces).toString('utf8'), manifestPath(name));
}

/** Detects a manifest that belongs to a different file, so that its claims aren't trusted for this file. */
function contradiction({ stored, sizeBytes }: SnapshotManifest, file: StoredFile): string | undefined {
  if (stored !== undefined && stored.name !== file.name) return `its manifest belongs to ${stored.name}`;
  const expected = stored?.sizeBytes ?? sizeBytes;
  return expected === file.sizeBytes ? undefined : `its manifest says ${expected} bytes, but it has ${file.sizeBytes}`;
}

function timeMs(entry: CatalogEntry): number {
  if (entry.kind === 'snapshot') return snapshotTimestampMs(entry.manifest, entry.modifiedAt);
  return (parseBackupFileName(entry.name)?.time ?? entry.modifiedAt ?? new Date(0)).getTime();
}

// Manifests are written once, so only new or modified ones need to be read. A manifest stays cached for as long as
// anyone holds a reference to it. A recurring job keeps its last listing, and so never reads a manifest twice, however
// many it needs. A size limit alone would make a job that needs one more than the limit read them all each time.

const cached = new Map<string, WeakRef<SnapshotManifest>>();
const collected = new FinalizationRegistry<string>((key) => {
  if (cached.get(key)?.deref() === undefined) cached.delete(key);
});

/** The most recently used manifests, held for one-off listings such as `snapshot list`. Each takes about 3 KB. */
const recent = new Set<SnapshotManifest>();
const mostRecent = 5_000;

/** @param key identifies one version of one file. */
async function cachedManifest(key: string, read: () => Promise<SnapshotManifest>): Promise<SnapshotManifest> {
  let manifest = cached.get(key)?.deref();
  if (manifest === undefined) {
    manifest = await read();
    cached.set(key, new WeakRef(manifest));
    collected.register(manifest, key);
  }
  recent.delete(manifest);
  recent.add(manifest);
  if (recent.size > mostRecent) recent.delete(recent.values().next().value ?? manifest);
  return manifest;
}
