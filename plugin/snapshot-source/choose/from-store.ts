/** Opens the backups that other tools have put into a store. */
import { refusalFailure } from '../../../core/failure.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { describeDeltasAfter, isNamedLikeSnapshot } from '../../../core/survey/names.ts';
import { unpackSnapshotStream } from '../../snapshot-files/unpack.ts';
import type { StoredSnapshot } from '../../stores/catalog/catalog.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import type { StoreConnections } from '../../stores/store-connections.ts';
import type { LocalSnapshot, Opening } from '../opening.ts';
import { chooseSnapshot, openOrChooseInArchive, streamedFile, surveyFiles } from './choose-snapshot.ts';
import { listFolder } from './folder-files.ts';
import { openFolder, refuseDelta } from './from-path.ts';
import { isOwnEntry, listForeignFiles } from './store-files.ts';

export type Download = (opening: Opening) => Promise<LocalSnapshot>;

/**
 * Resolves `latest` in a store that has only other tools' files. They are unsigned, so they never stand in for backups
 * of ours: anyone who can write to the store could have planted them.
 * @returns undefined if the store is empty, or has backups of ours.
 * @throws {Failure} `no-verified-snapshot` for one of the cluster's own stores, unless the user allows unsigned files.
 */
export async function findLatestForeign(
  stores: StoreConnections,
  beforeMs: number | undefined,
  { flags, signal }: Pick<Opening, 'flags' | 'signal'>,
): Promise<Download | undefined> {
  const catalog = await readCatalog(stores, signal);
  const [first] = stores.all;
  if (first === undefined || catalog.entries.some(isOwnEntry)) return undefined;
  const url = parseStoreUrl(first.url);
  const { files, warnings } = await listForeignFiles({ ...catalog, all: stores.all }, signal);
  if ((url.kind === 'file' ? (await listFolder(url.directory, signal)).files : files).length === 0) return undefined;
  if (stores.isDefined && flags.allowUnsigned !== true)
    throw refusalFailure({
      reason: 'no-verified-snapshot',
      what: 'the store has no verified and signed snapshot',
      why: `it has only other tools' files, such as ${(files.find(({ name }) => isNamedLikeSnapshot(name)) ?? files[0])?.name}`,
      next: 'to choose among them by their contents, add --allow-unsigned',
    });
  return async (opening) => {
    opening.warn(
      `the files in ${first.url} have no manifests: nothing shows their origin or whether they were changed`,
    );
    if (url.kind === 'file') return await openFolder(url.directory, opening, beforeMs);
    warnings.forEach(opening.warn);
    for (const [node, { what }] of catalog.unreached) opening.warn(`${node} may have a newer snapshot: ${what}`);
    return await chooseSnapshot(
      await surveyFiles(files, opening),
      {
        title: first.url,
        beforeMs,
        open: (file, entry) =>
          fetchForeign({ ...file, title: file.listed.path, storedAt: file.listed.modifiedAt }, entry, opening),
      },
      opening,
    );
  };
}

/** Opens a file without a manifest. @param entry a database in it, if it is an archive. */
export async function openForeign(
  stored: StoredSnapshot,
  entry: string | undefined,
  opening: Opening,
): Promise<LocalSnapshot> {
  const { store, name, storedAt } = stored;
  refuseDelta(name, 'latest');
  const notApplied = describeDeltasAfter(name, await Array.fromAsync(store.list(opening.signal), (each) => each.name));
  if (notApplied !== undefined) opening.warn(`${name}: ${notApplied}`);
  const file = streamedFile(name, storedAt, (signal) => store.read(name, signal));
  return await openOrChooseInArchive(file, { entry, open: (chosen) => fetchForeign(stored, chosen, opening) }, opening);
}

async function fetchForeign(
  {
    store,
    name,
    storedAt,
    title = name,
  }: Pick<StoredSnapshot, 'store' | 'name' | 'storedAt'> & { readonly title?: string },
  entry: string | undefined,
  opening: Opening,
): Promise<LocalSnapshot> {
  opening.progress.state(fetchingText({ store, name }));
  const bytes = store.read(name, opening.signal);
  return { ...(await unpackSnapshotStream({ ...opening, bytes, name, title, entry, manifest: undefined })), storedAt };
}

export function fetchingText({ store, name }: Pick<StoredSnapshot, 'store' | 'name'>): string {
  return `fetching ${name} from ${store.url}${store.via === undefined ? '' : ` through the agent of ${store.via}`}`;
}
