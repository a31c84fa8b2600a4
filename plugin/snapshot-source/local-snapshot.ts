import { resolve } from 'node:path';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import { SnapshotHasher } from '../../core/data/database/checksum.ts';
import { Failure, catchFailure, refusalFailure } from '../../core/base/errors/failure.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { buildMergedManifest, type Cut } from '../../core/data/snapshot/increment/chain.ts';
import { writeManifest, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { describeDeltasAfter, isNamedLikeSnapshot } from '../../core/backups/survey/names.ts';
import { mergeBackupChain } from '../../core/backups/unpack/join-links.ts';
import { chainReadFailure, UnreadableChainFileFailure } from '../../core/backups/unpack/unreadable-link.ts';
import type { Progress } from '../report/progress.ts';
import { createPartFile } from '../snapshot-files/create-part-file.ts';
import type { InputOptions } from '../snapshot-files/open-input.ts';
import { PrivateTempDirectory } from '../snapshot-files/private-folder.ts';
import { unpackSnapshotStream } from '../snapshot-files/unpack.ts';
import type { StoredBackupChainFile, StoredSnapshot } from '../stores/catalog/catalog.ts';
import { withFallbackBackupHint } from '../stores/catalog/fall-back.ts';
import {
  tryGetClusterHistory,
  findStoredSnapshot,
  isSignedStore,
  readCatalog,
} from '../stores/catalog/stored-snapshot.ts';
import {
  enforceMissingManifest,
  enforceSnapshotSignature,
  enforceSignatureVerdict,
  createSignatureChecker,
  isPlainSave,
  type SignatureVerdictsToReject,
} from '../stores/catalog/trust.ts';
import { parseSnapshotLocation, parseStoreLocation, type StoreLocation } from '../stores/location.ts';
import { splitMoment, type RequestedMoment } from '../stores/parse-moment.ts';
import { reportDamageToAgents } from '../stores/report-damage.ts';
import { reportKeyUse } from '../stores/report-key-use.ts';
import { findStore, connectToStore, type StoreContext, type StoreConnections } from '../stores/store-connections.ts';
import { chooseSnapshot, openOrChooseInArchive, streamedFile, surveyFiles } from './choose/choose-snapshot.ts';
import { listFolder } from './choose/folder-files.ts';
import { openOnNode } from './choose/from-node.ts';
import { isOwnStore, openPath, openFolder, refuseDelta } from './choose/from-path.ts';
import { isOwnEntry, listForeignFiles } from './choose/store-files.ts';
import { assertNotDisputed, doubtIfDisputed } from './disputed.ts';
import { loadDecryptionKeys } from './identities.ts';
import {
  withCaveats,
  type ConnectedOpenOptions,
  type LocalSnapshot,
  type SnapshotOpenOptions,
} from './open-options.ts';

export type { LocalSnapshot, SnapshotSourceFlags } from './open-options.ts';

export interface SnapshotOptions {
  readonly flags: SnapshotOpenOptions['flags'];
  readonly storeContext: StoreContext;
  readonly progress: Progress;
  readonly rejectedVerdicts?: SignatureVerdictsToReject;
  /**
   * Decryption keys that the caller has already loaded, so that several files can share them. By default, they are
   * loaded from the flags.
   */
  readonly identities?: DecryptionKeys;
  /** Leave a member's database as it is, without replaying its log. */
  readonly skipWalReplay?: boolean;
  /**
   * Set if the snapshot will replace a cluster's data. If it is unclear which backup is the newest, we then refuse
   * instead of reporting a doubt.
   */
  readonly isForRestore?: boolean;
  /** Set by commands that test a backup. The agents then learn that its key still exists. */
  readonly reportsKeyUse?: boolean;
  /** Set if `doctor`, and not a person, asks for `latest`. */
  readonly isAutomatic?: boolean;
}

/**
 * Provides the named snapshot, or the best one in a folder, archive or store, as a plain local file. A snapshot in any
 * other form is unpacked into a private folder, which is deleted on disposal. The decryption key never leaves this
 * machine.
 * @param options.rejectedVerdicts the verdicts to reject unless the user allows them. Default: `unsigned`.
 * @throws {Failure} `disk-full` before anything is fetched; `snapshot-altered`; the errors of
 * `enforceSignatureVerdict`, decryption and the store.
 */
export async function resolveLocalSnapshot(snapshotRef: string, options: SnapshotOptions): Promise<LocalSnapshot> {
  const location = parseSnapshotLocation(snapshotRef, options.flags.store);
  if (location.kind === 'node') {
    return await withOpenOptions(options, (openOptions) => openOnNode(location, openOptions));
  }
  if (location.kind === 'file' && !(await isOwnStore(location.file))) {
    return await withOpenOptions(options, (openOptions) => openPath(location.file, openOptions));
  }
  const storedLocation =
    location.kind === 'file' ? { storeLocation: parseStoreLocation(resolve(location.file)), name: 'latest' } : location;
  await using trustedBackup = await findTrustedBackup(storedLocation, options);
  return await downloadSnapshot(trustedBackup, options);
}

async function withOpenOptions(
  options: SnapshotOptions,
  open: (openOptions: ConnectedOpenOptions) => Promise<LocalSnapshot>,
): Promise<LocalSnapshot> {
  const { signal, terminal } = options.storeContext.context;
  const identities = options.identities ?? (await loadDecryptionKeys(options.flags.identity, { terminal, signal }));
  const rejectedVerdicts = rejectedVerdictsOf(options);
  return await withCaveats({ ...options, terminal }, (caveats) =>
    open({ ...options, ...caveats, identities, rejectedVerdicts, terminal, signal }),
  );
}

function rejectedVerdictsOf({ flags, rejectedVerdicts = ['unsigned'] }: SnapshotOptions): SignatureVerdictsToReject {
  return flags.allowUnsigned === true ? [] : rejectedVerdicts;
}

/** A stored backup whose signatures have been checked. Disposal closes the store. */
export interface TrustedBackup extends StoredSnapshot, AsyncDisposable {
  readonly reference: StoreReference | undefined;
  readonly verdict: LocalSnapshot['verdict'];
  readonly identities: DecryptionKeys;
  /**
   * Handles a read error: names the affected file, reports damage to the agents, and suggests a backup that doesn't
   * depend on that file.
   */
  readonly explain: (error: unknown) => Promise<unknown>;
  /** Call it once the backup is unpacked. */
  readonly onOpened: () => Promise<void>;
}

/** Another tool's backup in a store. Disposal closes the store. */
interface ForeignBackup extends AsyncDisposable {
  readonly identities: DecryptionKeys;
  readonly download: Download;
}

/** Finds a backup in its store and checks who signed it, without fetching it. */
export async function findTrustedBackup(
  location: { readonly storeLocation: StoreLocation; readonly name: string; readonly entry?: string },
  options: SnapshotOptions,
): Promise<TrustedBackup | ForeignBackup> {
  const { flags, storeContext, progress } = options;
  const { signal, terminal } = storeContext.context;
  const rejectedVerdicts = rejectedVerdictsOf(options);
  const identities = options.identities ?? (await loadDecryptionKeys(flags.identity, { terminal, signal }));
  progress.wait('connecting to the store');
  await using cleanup = new AsyncDisposableStack();
  const stores = cleanup.use(await connectToStore(await findStore(location.storeLocation, storeContext), storeContext));
  const trust = await createSignatureChecker(storeContext);
  progress.wait('looking for the snapshot');
  const toForeignBackup = (download: Download): ForeignBackup => {
    const resources = cleanup.move();
    return { download, identities, [Symbol.asyncDispose]: () => resources.disposeAsync() };
  };
  const getCluster = () => tryGetClusterHistory(storeContext);
  const latestOptions = {
    differentCluster: flags.differentCluster,
    isForRestore: options.isForRestore,
    isAutomatic: options.isAutomatic,
    allowsForeign: flags.allowUnsigned,
    deadNodes: flags.dead,
  };
  const requested = splitMoment(location.name);
  const isLatest = requested.name === 'latest';
  const storedSnapshot = await catchFailure(
    findStoredSnapshot(stores, location.name, { cluster: getCluster, trust, terminal, signal, ...latestOptions }),
  );
  if (storedSnapshot instanceof Failure) {
    const mayBeForeign = isLatest && storedSnapshot.reason === 'no-verified-snapshot';
    const download = mayBeForeign ? await findLatestForeign(stores, requested.moment, { flags, signal }) : undefined;
    if (download === undefined) throw storedSnapshot;
    return toForeignBackup(download);
  }
  const { name, manifest, links = [] } = storedSnapshot;
  if (manifest === undefined) {
    if (rejectedVerdicts.length > 0 && (await isSignedStore(stores, signal))) {
      enforceMissingManifest(name, trust, rejectedVerdicts);
    }
    terminal.note(`${name} has no manifest: nothing shows its origin or whether it was changed`);
    return toForeignBackup((openOptions) => openForeignBackup(storedSnapshot, location.entry, openOptions));
  }
  const verdict = enforceSnapshotSignature(name, manifest, {
    trust,
    rejectedVerdicts: storedSnapshot.mayBeUnsigned === true ? [] : rejectedVerdicts,
    terminal,
  });
  const fullManifest = links[0]?.manifest ?? manifest;
  if (options.isForRestore === true && isLatest) assertNotDisputed(name, fullManifest);
  doubtIfDisputed(terminal, fullManifest);
  // Prompt before fetching, because the store's connection would time out while the user looks for the key.
  if (typeof identities === 'function' && (manifest.stored?.encryptTo ?? []).length > 0) await identities();
  for (const link of links) {
    if (link.name !== name) {
      enforceSignatureVerdict(link.name, trust.check(link.manifest), trust.isKnown ? rejectedVerdicts : []);
    }
  }
  const explain = async (error: unknown) => {
    const failure = chainReadFailure(name, error);
    if (!(failure instanceof UnreadableChainFileFailure)) return failure;
    progress.wait(`cannot use ${failure.file}; checking the store`);
    await reportDamageToAgents(failure, stores.reference, storeContext);
    return await withFallbackBackupHint(failure, { stores, requestedManifest: manifest, trust, signal });
  };
  const onOpened = async () => {
    // Only a store's name shows that a cluster is at hand. The command has done its job, so ignore a failure here.
    if (options.reportsKeyUse !== true || stores.reference === undefined || !('name' in stores.reference)) return;
    await catchFailure(reportKeyUse(manifest, await storeContext.open(), signal));
  };
  const resources = cleanup.move();
  return {
    ...storedSnapshot,
    onOpened,
    reference: stores.downloadReference,
    verdict,
    identities,
    explain,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}

/** Fetches a backup to this machine, and unpacks it. */
export async function downloadSnapshot(
  backup: TrustedBackup | ForeignBackup,
  options: SnapshotOptions,
): Promise<LocalSnapshot> {
  if ('download' in backup) {
    return await withOpenOptions({ ...options, identities: backup.identities }, backup.download);
  }
  const { store, name, manifest, verdict, identities, cut, moment } = backup;
  const { storeContext, progress } = options;
  const { signal, terminal } = storeContext.context;
  progress.state(fetchingText(backup));
  try {
    if (backup.links !== undefined && manifest !== undefined) {
      const merged = await mergeChain(backup.links, {
        manifest,
        cut,
        title: moment?.snapshot ?? name,
        identities,
        progress,
        signal,
      });
      await backup.onOpened();
      return { ...merged, verdict, moment };
    }
    const bytes = store.read(name, signal);
    const plainSnapshot = await unpackSnapshotStream({
      bytes,
      name,
      manifest,
      identities,
      progress,
      terminal,
      title: name,
    });
    await backup.onOpened();
    return { ...plainSnapshot, storedAt: backup.storedAt, verdict, moment };
  } catch (error) {
    throw await backup.explain(error);
  }
}

/**
 * Provides a local file, folder or stream as a plain snapshot, for commands that need no store.
 * @throws {Failure} the same errors as `resolveLocalSnapshot`.
 */
export async function toPlainSnapshotFile(
  file: string,
  options: Pick<InputOptions, 'progress' | 'terminal' | 'signal'> & {
    readonly identity?: readonly string[] | undefined;
    /** Used to find out which cluster is meant, if a folder has backups of several. */
    readonly storeContext?: StoreContext;
  },
): Promise<LocalSnapshot> {
  const identities = await loadDecryptionKeys(options.identity, options);
  return await withCaveats(options, (caveats) => openPath(file, { ...options, ...caveats, flags: {}, identities }));
}

/** Builds a full snapshot from an increment's chain. */
async function mergeChain(
  links: readonly StoredBackupChainFile[],
  options: Pick<InputOptions, 'identities' | 'progress' | 'signal'> & {
    readonly manifest: SnapshotManifest;
    readonly cut: Cut | undefined;
    readonly title: string;
  },
): Promise<LocalSnapshot> {
  const { manifest, cut, title, progress } = options;
  const totalBytes = links.reduce((sum, link) => sum + link.manifest.sizeBytes, 0);
  await using cleanup = new AsyncDisposableStack();
  // Require disk space for both the chain's files and the merged snapshot.
  const folder = cleanup.use(await PrivateTempDirectory.create(2 * totalBytes));
  const file = folder.file('snapshot.db');
  await using partFile = await createPartFile(file, { expectedBytes: totalBytes, replace: false });
  const hasher = new SnapshotHasher();
  const mergedChunks = mergeBackupChain(links, {
    ...options,
    hash: hasher,
    untilRevision: cut?.revision,
    folder: folder.path,
    read: ({ store, name }) => store.read(name, options.signal),
    onFetched: (doneBytes) => progress.bytes(doneBytes, totalBytes),
  });
  for await (const chunk of mergedChunks) {
    if (partFile.writtenBytes === 0) progress.state(`applying the increments to ${links[0]?.name ?? ''}`);
    await partFile.write(chunk);
    progress.bytes(hasher.sizeBytes, totalBytes);
  }
  await partFile.commit({ replace: false });
  const hashes = hasher.finish();
  await writeManifest(file, buildMergedManifest(manifest, hashes, cut));
  const resources = cleanup.move();
  return { file, title, hashes, timestampFile: file, [Symbol.asyncDispose]: () => resources.disposeAsync() };
}

type Download = (openOptions: SnapshotOpenOptions) => Promise<LocalSnapshot>;

/**
 * Resolves `latest` in a store that has only other tools' files. Such files are never chosen if the store also has our
 * backups, because they are unsigned: anyone who can write to the store could have planted them.
 * A local directory of plain snapshots, which are never signed, is read as if it had been given as a path.
 * @returns undefined if the store is empty, or has other backups that we wrote.
 * @throws {Failure} `no-verified-snapshot` for one of the cluster's own stores, unless the user allows unsigned files.
 */
export async function findLatestForeign(
  stores: StoreConnections,
  moment: RequestedMoment | undefined,
  { flags, signal }: Pick<SnapshotOpenOptions, 'flags' | 'signal'>,
): Promise<Download | undefined> {
  const catalog = await readCatalog(stores, signal);
  const [firstStore] = stores.all;
  if (firstStore === undefined) return undefined;
  const url = parseStoreUrl(firstStore.url);
  const manifests = catalog.entries.flatMap(({ entry }) => (entry.kind === 'snapshot' ? entry.manifest : []));
  if (url.kind === 'file' && manifests.length > 0 && manifests.every(isPlainSave)) {
    return (openOptions) => openFolder(url.directory, openOptions, moment);
  }
  if (catalog.entries.some(isOwnEntry)) return undefined;
  const { files, warnings } = await listForeignFiles({ ...catalog, all: stores.all }, signal);
  if ((url.kind === 'file' ? (await listFolder(url.directory, signal)).files : files).length === 0) return undefined;
  if (stores.isDefined && flags.allowUnsigned !== true) {
    throw refusalFailure({
      reason: 'no-verified-snapshot',
      what: 'the store has no verified and signed snapshot',
      why: `it has only other tools' files, such as ${(files.find(({ name }) => isNamedLikeSnapshot(name)) ?? files[0])?.name}`,
      next: 'to choose among them by their contents, add --allow-unsigned',
    });
  }
  return async (openOptions) => {
    openOptions.remark(
      `the files in ${firstStore.url} have no manifests: nothing shows their origin or whether they were changed`,
    );
    if (url.kind === 'file') return await openFolder(url.directory, openOptions, moment);
    warnings.forEach(openOptions.doubtChoice);
    for (const [node, { what }] of catalog.failuresByNode) {
      openOptions[flags.dead?.includes(node) === true ? 'remark' : 'doubtChoice'](
        `${node} may have a newer snapshot: ${what}`,
      );
    }
    return await chooseSnapshot(
      await surveyFiles(files, openOptions),
      {
        title: firstStore.url,
        moment,
        open: (file, entry) =>
          fetchForeignBackup(
            { ...file, title: file.metadata.path, storedAt: file.metadata.modifiedAt },
            entry,
            openOptions,
          ),
      },
      openOptions,
    );
  };
}

/**
 * Opens a stored file that has no manifest.
 * @param entry selects one database, if the file is an archive.
 */
async function openForeignBackup(
  storedSnapshot: StoredSnapshot,
  entry: string | undefined,
  openOptions: SnapshotOpenOptions,
): Promise<LocalSnapshot> {
  const { store, name, storedAt } = storedSnapshot;
  refuseDelta(name, 'latest');
  const deltaWarning = describeDeltasAfter(
    name,
    await Array.fromAsync(store.list(openOptions.signal), (entry) => entry.name),
  );
  if (deltaWarning !== undefined) openOptions.remark(`${name}: ${deltaWarning}`);
  const file = streamedFile(name, storedAt, (signal) => store.read(name, signal));
  return await openOrChooseInArchive(
    file,
    { entry, open: (chosenEntry) => fetchForeignBackup(storedSnapshot, chosenEntry, openOptions) },
    openOptions,
  );
}

async function fetchForeignBackup(
  {
    store,
    name,
    storedAt,
    title = name,
  }: Pick<StoredSnapshot, 'store' | 'name' | 'storedAt'> & { readonly title?: string },
  entry: string | undefined,
  openOptions: SnapshotOpenOptions,
): Promise<LocalSnapshot> {
  openOptions.progress.state(fetchingText({ store, name }));
  const bytes = store.read(name, openOptions.signal);
  return {
    ...(await unpackSnapshotStream({ ...openOptions, bytes, name, title, entry, manifest: undefined })),
    storedAt,
  };
}

function fetchingText({ store, name }: Pick<StoredSnapshot, 'store' | 'name'>): string {
  return `fetching ${name} from ${store.url}${store.viaNode === undefined ? '' : ` through the agent of ${store.viaNode}`}`;
}
