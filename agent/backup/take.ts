import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { BackupIndex } from '../../core/backups/backup-index.ts';
import type { BackupEvent } from '../../core/backups/messages.ts';
import { publishSnapshot, type PublishedSnapshot } from '../../core/backups/publish.ts';
import { verifyByReadingBack } from '../../core/backups/read-back.ts';
import { ensureReadme } from '../../core/backups/readme.ts';
import { assessBackup, hasExternalEtcd } from '../../core/backups/bundle/assess-backup.ts';
import { listCaKeys, mergeCaKeys } from '../../core/backups/bundle/authorities.ts';
import { encodeBundle } from '../../core/backups/bundle/bundle.ts';
import { damageFromError, type PageCheckListener } from '../../core/data/database/check-pages.ts';
import { SnapshotHasher, type FileHashes } from '../../core/data/database/checksum.ts';
import { memberDamagedFailure } from '../../core/data/database/member-damaged.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import type { SnapshotOwner } from '../../core/backups/retention/ownership.ts';
import { encodedFileExtension, type BackupEncodingOptions } from '../../core/backups/seal/seal.ts';
import { isBeforeDecision } from '../../core/data/snapshot/lineage.ts';
import {
  type NamedBackup,
  incrementalManifestFormat,
  manifestPath,
  type SnapshotManifest,
} from '../../core/data/snapshot/manifest.ts';
import {
  snapshotNamePrefix,
  formatBackupFileName,
  recoveryBundleFileName,
} from '../../core/data/snapshot/store-names.ts';
import {
  assertHasConfirmedRevision,
  assertCompleteSnapshot,
  buildSnapshotManifest,
} from '../../core/data/snapshot/new-snapshot.ts';
import type { Store } from '../../core/backups/store/store.ts';
import { MemberClient, type MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import { openSnapshot, type SnapshotStream, type SnapshotOptions } from '../../core/cluster/etcd/snapshot.ts';
import type { InstallationClient } from '../access/installation.ts';
import type { PersistentCache } from '../host/fs/persistent-cache.ts';
import { bytesByPath, collectRecoveryBundleFiles, collectSettledBundle, type BundleSource } from './collect-bundle.ts';
import { detectSnapshotShrinkage, findEarlierSnapshots, type KnownBackups } from './earlier-backups.ts';
import { fetchEtcdMachines } from './etcd-machines.ts';
import { seriesOf, type BackupHistoryKeeper, type PendingBackup } from './history.ts';
import { fileInUseKey } from './node-stores.ts';
import type { StoredSnapshot } from './retain.ts';
import { SnapshotRecordReader } from './snapshot-records.ts';
import { settingVersionsOf } from './unsaved-settings.ts';

export interface TakeBackupOptions {
  readonly node: string;
  readonly etcd: MemberEndpoint;
  readonly store: Store;
  readonly seal: BackupEncodingOptions;
  readonly cluster: { readonly name: string; readonly uid?: string | undefined };
  /** Set for a scheduled backup. */
  readonly schedule?: { readonly name: string; readonly tick: string } | undefined;
  /** Why the member may not belong to the cluster. */
  readonly outside?: string | undefined;
  readonly compared?: SnapshotManifest['compared'];
  /** If set, a recovery bundle of this host's files is stored with the snapshot. */
  readonly bundleSource?: BundleSource | undefined;
  /** Reaches the machines of an external etcd, whose files belong in that bundle too. */
  readonly peers?: Pick<InstallationClient, 'askEach' | 'register'> | undefined;
  /** Identifies this cluster's earlier snapshots, which the new one is compared with. */
  readonly owner: SnapshotOwner;
  readonly knownBackups: KnownBackups;
  /** Numbers the backup and records it in the cluster's history. */
  readonly history?: BackupHistoryKeeper | undefined;
  /** Signs the manifest. If undefined, the manifest is unsigned. */
  readonly credentials: CertificateAndKey | undefined;
  /** Aborts the backup, which then doesn't appear in listings. */
  readonly signal: AbortSignal;
  readonly onEvent: (event: BackupEvent) => void;
  /**
   * Tracks the file's name until its manifest is written or the file is deleted, so that a file left over from a crash
   * can be identified.
   */
  readonly unfinishedFiles?: Pick<PersistentCache, 'set' | 'forget'> | undefined;
  /** Opens the data to read from the member. Defaults to a full snapshot. */
  readonly open?: typeof openSnapshot | undefined;
  /**
   * Receives each chunk before compression and encryption. The backup waits for the returned promise before it reads
   * the next chunk.
   */
  readonly onPlain?: ((chunk: Buffer) => Promise<void>) | undefined;
}

export interface BackupResult extends PublishedSnapshot {
  /** What the bundle lacks for a rebuild from scratch; undefined without a bundle. */
  readonly lacks: readonly string[] | undefined;
}

/**
 * How many names to try. If a name is in use, perhaps by an agent that this one can't reach, the timestamp in the name
 * is advanced by a second.
 */
const maxNameAttempts = 20;
const progressIntervalMs = 250;
/** Timeout for counting the keys. etcd counts a million in less than a second. */
const countTimeoutMs = 5_000;

/**
 * Takes one backup: reads from etcd, checks the pages, compresses and encrypts the data, and writes it to the store.
 * @throws {Failure} `member-damaged`, `summary-not-in-stream`, `backup-altered`, or errors from etcd, encoding or the
 * store. The backup then doesn't appear in listings.
 */
export async function takeBackup(options: TakeBackupOptions): Promise<BackupResult> {
  const { node, store, history, seal, schedule, unfinishedFiles, signal, onEvent } = options;
  const startedAt = new Date();
  const hasher = new SnapshotHasher();
  const index = seal.compress === 'zstd' ? new BackupIndex() : undefined;
  const recordReader = await createRecordReader(options);

  // Opening an increment puts a hold on etcd's database. Always abort on exit to release the hold, even if the store
  // fails before reading the first byte.
  const readController = new AbortController();
  using _abortReadOnExit = { [Symbol.dispose]: () => readController.abort() };
  const snapshot = await openSource(
    { ...options, signal: AbortSignal.any([signal, readController.signal]) },
    { sharedHasher: hasher, listener: combineListeners([index, recordReader]) },
  );
  const { source, increment } = snapshot;
  onEvent({ event: 'source', source });

  const pendingBackup = history?.begin(seriesOf(store, node, schedule?.name, increment !== undefined), signal);
  const comparison = increment ? undefined : startComparison(options, startedAt);
  const name = await findUnusedName(options, startedAt, increment ? 'inc' : 'db');
  const fileKey = fileInUseKey(store.url, name);
  const expectedBytes = increment?.sizeBytes ?? source.dbSizeBytes;

  // A full snapshot is opened only once the store is ready for its first bytes, which can take a while.
  let readAt = increment?.readAt;
  const onPlain = async (chunk: Buffer) => {
    readAt ??= new Date();
    await options.onPlain?.(chunk);
  };
  let missingBundleItems: BackupResult['lacks'];
  const published = await publishSnapshot({
    store,
    name,
    writeOptions: { expectedBytes },
    plain: observeProgress(snapshot.bytes, expectedBytes, { ...options, onPlain }),
    hash: hasher,
    seal,
    index,
    keyIndex: increment?.keyIndex,
    describe: (hashes) => buildManifest(snapshot, { hashes, time: readAt ?? startedAt }, options),
    onNamed: async () => await unfinishedFiles?.set(fileKey, startedAt.toISOString()),
    onReadBack: createThrottledProgress('verify', onEvent),
    complete: async (manifest) => {
      const result = await completeManifest(
        { name, manifest },
        { startedAt, comparison, pendingBackup, recordReader },
        options,
      );
      missingBundleItems = result.lacks;
      return result.manifest;
    },
    onRolledBack: async () => await unfinishedFiles?.forget(fileKey),
    signer: options.credentials,
    alteredReason: 'backup-altered',
    signal,
  });

  await pendingBackup?.markPublished(name, published.manifest);
  await unfinishedFiles?.forget(fileKey);
  await ensureReadme(store, signal);
  return { ...published, lacks: missingBundleItems };
}

/** Undefined if the backup has no bundle. */
async function createRecordReader({ bundleSource, node, signal }: TakeBackupOptions) {
  if (bundleSource === undefined) return undefined;
  // If the files can't be read, writing the bundle fails and says why.
  const files = Array.fromAsync(collectRecoveryBundleFiles({ root: bundleSource.root, node, signal }));
  return new SnapshotRecordReader(bytesByPath(await files.catch(() => [])));
}

function combineListeners(listeners: readonly (PageCheckListener | undefined)[]): PageCheckListener {
  return {
    addLeaf: (page) => listeners.forEach((listener) => listener?.addLeaf(page)),
    finish: (summary) => listeners.forEach((listener) => listener?.finish(summary)),
  };
}

/** The earlier backups that a new full backup is compared with. */
interface Comparison {
  readonly earlierSnapshots: Promise<readonly StoredSnapshot[]>;
  /** The highest revision found in backups that a copy of this cluster wrote. Await `earlierSnapshots` first. */
  readonly maxCopyRevision: () => number;
}

/**
 * Starts searching the store for earlier backups, in parallel with the upload. If the store can't be listed, the
 * comparison is skipped.
 */
function startComparison(
  { store, owner, knownBackups, history, signal }: TakeBackupOptions,
  startedAt: Date,
): Comparison {
  let maxCopyRevision = 0;
  const onCopy = (copy: SnapshotManifest) => {
    history?.detectWriterClash(copy);
    maxCopyRevision = Math.max(maxCopyRevision, copy.revision);
  };
  return {
    earlierSnapshots: findEarlierSnapshots({ store, owner, knownBackups, startedAt, onCopy, signal }).catch(() => []),
    maxCopyRevision: () => maxCopyRevision,
  };
}

/**
 * Runs after the snapshot is stored, and before its manifest is signed. Counts the keys, checks for a loss of data,
 * writes the recovery bundle, and numbers the backup.
 * @param run.comparison undefined for an increment, which is neither counted nor compared.
 */
async function completeManifest(
  { name, manifest }: NamedBackup,
  run: {
    readonly startedAt: Date;
    readonly comparison: Comparison | undefined;
    readonly pendingBackup: PendingBackup | undefined;
    readonly recordReader: SnapshotRecordReader | undefined;
  },
  { node, etcd, store, history, seal, schedule, compared, bundleSource: source, peers, signal }: TakeBackupOptions,
): Promise<Pick<BackupResult, 'manifest' | 'lacks'>> {
  const { startedAt, comparison, pendingBackup, recordReader } = run;
  const keyCount = comparison && (await countKeys(etcd, manifest.revision));
  const manifestWithCount = { ...manifest, ...omitUndefined({ keys: keyCount }) };
  const earlierSnapshots = (await comparison?.earlierSnapshots) ?? [];
  const shrinkage = detectSnapshotShrinkage({ name, manifest: manifestWithCount }, earlierSnapshots);
  const hasLaterCopy = comparison !== undefined && comparison.maxCopyRevision() > manifest.revision;
  // For a manual backup, record here that the store has newer data. Only schedules have the periodic store check that
  // would otherwise notice it.
  if (schedule === undefined && hasLaterCopy) await history?.recordLaterData();
  const bundleResult =
    source &&
    (await writeRecoveryBundle({
      store,
      name,
      encryptTo: seal.encryptTo,
      at: startedAt,
      source,
      peers,
      recordReader,
      node,
      signal,
    }));
  const lineage = await pendingBackup?.assignNumber();
  const fields = omitUndefined({ schedule, compared, bundle: bundleResult?.bundle, holdsLess: shrinkage, lineage });
  return { manifest: { ...manifestWithCount, ...fields }, lacks: bundleResult?.lacks };
}

/**
 * Opens the data to back up. An increment reads only the newest pages; if those are damaged, the member is marked as
 * damaged, just as in a full backup.
 */
async function openSource(options: TakeBackupOptions, snapshotOptions: SnapshotOptions): Promise<SnapshotStream> {
  const { etcd, node, signal } = options;
  try {
    return await (options.open ?? openSnapshot)(etcd, node, signal, snapshotOptions);
  } catch (error) {
    const damage = damageFromError(error);
    if (damage === undefined) throw error;
    await etcd.onChecked?.(damage);
    throw memberDamagedFailure(node, damage);
  }
}

/**
 * Builds the manifest, once the snapshot's stream is fully consumed.
 * @throws {Failure} if the snapshot is incomplete, unchecked, or lacks confirmed writes.
 */
function buildManifest(
  snapshot: SnapshotStream,
  { hashes, time }: { readonly hashes: FileHashes; readonly time: Date },
  { node, cluster, outside }: TakeBackupOptions,
): SnapshotManifest {
  const { source, increment } = snapshot;
  assertCompleteSnapshot(hashes, snapshot.end());
  const verdict = snapshot.verdict?.();
  const intactVerdict = verdict !== undefined && 'summary' in verdict ? verdict : undefined;
  const summary = increment?.summary ?? intactVerdict?.summary;
  if (summary === undefined) throw uncheckedDatabaseFailure(node);
  assertHasConfirmedRevision(source, summary);
  return {
    ...buildSnapshotManifest({ source, hashes, summary, cluster, time, outside, unleased: intactVerdict?.unleased }),
    ...snapshot.fingerprint?.(),
    ...(increment && { format: incrementalManifestFormat, ...increment.facts }),
  };
}

function uncheckedDatabaseFailure(node: string): Failure {
  return new Failure({
    reason: 'summary-not-in-stream',
    what: "cannot check the member's database, so the backup was discarded",
    node,
    why: "the agent cannot read etcd's database file, and its state directory has no room for a temporary copy",
    next: advise`free some space on the node, or save to a file on your machine: $ kubectl etcd snapshot save FILE`,
  });
}

/** Counts keys at the snapshot's revision. Undefined if that revision was compacted or the member doesn't reply. */
async function countKeys(etcd: MemberEndpoint, revision: number): Promise<number | undefined> {
  try {
    using client = new MemberClient(etcd);
    return await client.countKeys(revision, countTimeoutMs);
  } catch {
    return undefined;
  }
}

async function* observeProgress(
  bytes: AsyncIterable<Buffer>,
  totalBytes: number,
  { onPlain, onEvent }: TakeBackupOptions,
): AsyncGenerator<Buffer, void, undefined> {
  const reportProgress = createThrottledProgress('save', onEvent);
  let doneBytes = 0;
  for await (const chunk of bytes) {
    await onPlain?.(chunk);
    reportProgress((doneBytes += chunk.length), totalBytes);
    yield chunk;
  }
}

/**
 * Finds an unused name. A scheduled backup is named after its tick, so that agents that can't see each other try the
 * same name. The exception is a tick from before a restore, whose name would promise the earlier data.
 */
async function findUnusedName(
  { store, seal: encoding, cluster, schedule, owner, signal }: TakeBackupOptions,
  startedAt: Date,
  kind: 'db' | 'inc',
): Promise<string> {
  const startedMs = startedAt.getTime();
  const tickMs = schedule === undefined ? startedMs : Date.parse(schedule.tick);
  const fromMs = isBeforeDecision(tickMs, owner.history, startedMs) ? startedMs : tickMs;
  for (let attempt = 0; attempt < maxNameAttempts; attempt += 1) {
    const time = new Date(fromMs + attempt * 1000);
    const [prefix, suffix] = [snapshotNamePrefix(cluster.name, schedule?.name), encodedFileExtension(encoding)];
    const name = formatBackupFileName({ cluster: prefix, time, kind, suffix });
    if (!(await fileExists(store, name, signal)) && !(await fileExists(store, manifestPath(name), signal))) return name;
  }
  throw new Failure({
    reason: 'backup-names-taken',
    what: `cannot find an unused file name for this backup in ${store.url}`,
    why: `${maxNameAttempts} were tried`,
    next: advise`$ kubectl etcd snapshot list ${store.url}`,
  });
}

async function fileExists(store: Store, name: string, signal: AbortSignal): Promise<boolean> {
  try {
    await store.stat(name, signal);
    return true;
  } catch (error) {
    if (error instanceof Failure && error.reason === 'store-file-missing') return false;
    throw error;
  }
}

/** Turns byte counts into at most four progress events a second. */
export function createThrottledProgress(
  phase: 'save' | 'verify',
  onEvent: (event: BackupEvent) => void,
): (doneBytes: number, totalBytes: number) => void {
  let lastEmitMs = -Infinity;
  return (doneBytes, totalBytes) => {
    const nowMs = performance.now();
    if (nowMs - lastEmitMs < progressIntervalMs) return;
    lastEmitMs = nowMs;
    onEvent({ event: 'progress', phase, doneBytes, totalBytes });
  };
}

/**
 * Writes this node's encrypted recovery bundle next to a snapshot, and reads it back. The bundle is part of the
 * snapshot: the manifest has its name and digest, and they are copied and deleted together.
 * @returns the manifest entry, and what the bundle lacks for a rebuild from scratch.
 * @throws {Failure} `bundle-not-encrypted`, `bundle-incomplete`, or store errors. No file is left behind.
 */
export async function writeRecoveryBundle(options: {
  readonly store: Store;
  /** The snapshot's name. */
  readonly name: string;
  readonly encryptTo: readonly string[];
  readonly at: Date;
  readonly source: BundleSource;
  readonly peers?: TakeBackupOptions['peers'];
  readonly recordReader?: SnapshotRecordReader | undefined;
  readonly node: string;
  readonly signal: AbortSignal;
}): Promise<{ readonly bundle: NonNullable<SnapshotManifest['bundle']>; readonly lacks: readonly string[] }> {
  const { store, encryptTo, at, source, peers, node, signal } = options;
  const name = recoveryBundleFileName(options.name);
  // Read these first, so that the bundle's settings are at least as new.
  const settings = peers && settingVersionsOf(peers.register());
  const collectedFiles = await collectSettledBundle(source, node, signal);
  const files = bytesByPath(collectedFiles);
  const etcd = peers && hasExternalEtcd(files) ? await fetchEtcdMachines(peers, encryptTo, signal) : undefined;
  const encryptedBundle = encodeBundle([...(etcd?.files ?? []), ...collectedFiles], { encryptTo, at });
  await store.write(name, encryptedBundle.bytes, {}, signal);
  try {
    const { stored } = encryptedBundle.end();
    await verifyByReadingBack({ store, name, expected: stored, alteredReason: 'backup-altered', signal });
    const records = options.recordReader?.records(files);
    const { limits, defects, warnings, whyNoKeys } = assessBackup(files, records);
    const why = [...limits, ...defects, ...(etcd?.gaps ?? [])];
    const machines = etcd && {
      etcdMachines: [...etcd.nodes],
      ...(etcd.missing.length > 0 && { missingEtcdMachines: [...etcd.missing] }),
    };
    // Sound files alone don't prove that a rebuild works: the snapshot must have been read too.
    const isUnproven = why.length === 0 && records === undefined;
    const scope = isUnproven ? undefined : { canRebuild: why.length === 0, why, ...machines };
    const [defect, ...others] = whyNoKeys === undefined ? defects : [];
    const whyIncomplete = others.length === 0 ? defect : `${defect} (and ${others.length} more)`;
    const hasAllFiles = whyIncomplete === undefined ? undefined : assessBackup(files).defects.length === 0;
    const caKeys = mergeCaKeys([listCaKeys(files), ...(etcd?.caKeys ?? [])]);
    const findings = { scope, whyNoKeys, whyIncomplete, hasAllFiles, settings };
    const bundle = { name, ...stored, caKeys, ...omitUndefined(findings) };
    return { bundle, lacks: [...why, ...warnings] };
  } catch (error) {
    await store.delete(name, AbortSignal.timeout(10_000)).catch(() => undefined);
    throw error;
  }
}
