import { readdir } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { catchFailure, Failure, formatFailureSummary } from '../../../core/failure.ts';
import { bundleSuffix } from '../../../core/snapshot/store-names.ts';
import { loadAccessFiles } from '../../connect/agent/access-directory.ts';
import { resolveAccessFile } from '../../connect/find-access.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { parseStoreLocation, type SnapshotLocation, type StoreLocation } from '../../stores/place.ts';
import { connectToStore, findStore, type StoreContext } from '../../stores/store-connections.ts';
import { readBundledRegister, updateAgentSettings, type AgentSettings } from './agent-settings.ts';
import type { RebuildBackup } from './read-backup.ts';

/** The bundle's agent settings, updated from the user's access files and the later backups beside it. Only reads. */
export async function readCurrentAgentSettings(
  { files, snapshot, bundlePlace, identities }: RebuildBackup,
  parts: StoreContext,
): Promise<AgentSettings | undefined> {
  if (readBundledRegister(files) === undefined) return undefined;
  const { signal, environment } = parts.context;
  const named = await catchFailure(resolveAccessFile(parts.flags.access, parts.flags, environment));
  const found = [...(await loadAccessFiles()).found, ...(named instanceof Failure ? [] : [named])];
  const sources = { manifest: snapshot.manifest, accessFiles: found.map(({ access }) => access), identities, signal };
  const withStore = async (place: StoreLocation) => {
    await using stores = await connectToStore(await findStore(place, parts), parts);
    return await updateAgentSettings(files, { ...sources, entries: (await readCatalog(stores, signal)).entries });
  };
  const place = await storeOf(bundlePlace);
  const updated = place && (await catchFailure(withStore(place)));
  signal.throwIfAborted();
  if (updated !== undefined && !(updated instanceof Failure)) return updated;
  const settings = await updateAgentSettings(files, { ...sources, entries: [] });
  if (settings === undefined || updated === undefined) return settings;
  const doubt = `cannot look for newer settings in the store: ${formatFailureSummary(updated)}`;
  return { ...settings, doubts: [doubt, ...settings.doubts] };
}

/** A local folder counts as a store if it has other bundles too. */
async function storeOf(bundle: SnapshotLocation | undefined): Promise<StoreLocation | undefined> {
  if (bundle?.kind === 'stored') return bundle.place;
  if (bundle?.kind !== 'file') return undefined;
  const folder = resolve(dirname(bundle.file));
  const names = await readdir(folder).catch(() => []);
  return names.filter((name) => name.endsWith(bundleSuffix)).length > 1 ? parseStoreLocation(folder) : undefined;
}
