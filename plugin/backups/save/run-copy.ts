import { stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { hasSameRecipients } from '../../../core/backups/encoding.ts';
import { parseBackupEncodingFlags, type BackupEncodingFlagValues } from '../../../core/backups/flags/encoding-flags.ts';
import {
  putManifest,
  deleteFailedUpload,
  publishSnapshot,
  type PublishOptions,
  type PublishedSnapshot,
} from '../../../core/backups/publish.ts';
import { verifyByReadingBack, type WritableStore } from '../../../core/backups/read-back.ts';
import { ensureReadme } from '../../../core/backups/readme.ts';
import type { StoreReference } from '../../../core/backups/store-messages.ts';
import { snapshotModifiedFailure } from '../../../core/data/database/member-damaged.ts';
import { checkPages } from '../../../core/data/database/check-pages.ts';
import {
  advise,
  exitCode,
  Failure,
  refusalFailure,
  wrongUsageFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { streamFileChunks } from '../../../core/base/files/file-bytes.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  SizeAndSha256Hasher,
  observeChunks,
  encodedFileExtension,
  type BackupEncodingOptions,
} from '../../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../../core/backups/seal/unseal.ts';
import { manifestPath, type SnapshotManifest, type NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { recoveryBundleFileName } from '../../../core/data/snapshot/store-names.ts';
import { chainReadFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import { chooseEncodingFor, recipientsIn } from '../destination.ts';
import { loadSigningCredentials } from './upload-to-store.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { checkManifestBeside, readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import { unpackSnapshotStream } from '../../snapshot-files/unpack.ts';
import { toPlainSnapshotFile } from '../../snapshot-source/local-snapshot.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { tryGetClusterHistory, findStoredSnapshot } from '../../stores/catalog/stored-snapshot.ts';
import { enforceSnapshotSignature, checkFileSignature, createSignatureChecker } from '../../stores/catalog/trust.ts';
import { parseStoreLocation, parseSnapshotLocation } from '../../stores/location.ts';
import { reportDamageToAgents } from '../../stores/report-damage.ts';
import { findStore, connectToStore, chooseStoreForWriting, type StoreContext } from '../../stores/store-connections.ts';

/** A snapshot to copy, in its stored form. */
interface SourceBackup extends NamedBackup {
  readonly sizeBytes: number | undefined;
  readonly bytes: (signal: AbortSignal) => AsyncIterable<Buffer>;
  /** The snapshot's path, if it is on this machine. */
  readonly file?: string;
  /** The recovery bundle, if the manifest names one. */
  readonly bundle: ((signal: AbortSignal) => AsyncIterable<Buffer>) | undefined;
}

/**
 * `snapshot copy`: copies a snapshot between stores through this machine, unchanged unless it has to be encrypted. The
 * manifest is written last.
 */
export async function runSnapshotCopy(
  options: CommandInput<
    ClusterAccessFlags &
      BackupEncodingFlagValues & { readonly store?: string; readonly node?: string; readonly output?: string }
  > & { readonly snapshotRef: string; readonly to: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const storeContext = { flags, context, open: once(options.open) };
  const startMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the stores');
  const target = await findStore(parseStoreLocation(options.to), storeContext);
  await using stores = await connectToStore(target, storeContext);
  const { files: targetStore, node } = chooseStoreForWriting(stores, flags.node);
  const title = node === undefined ? target.title : `${target.title} on ${node}`;
  await using resources = new AsyncDisposableStack();
  const { chain, sourceStore, ...source } = await resolveSource(options.snapshotRef, {
    store: flags.store,
    storeContext,
    resources,
  });
  const backups = [...chain, source];
  const isUnencrypted = ({ manifest }: SourceBackup) => recipientsIn(manifest).length === 0;
  const targetEncoding = backups.some(isUnencrypted)
    ? await chooseEncodingFor(target, { encoding, storeContext, stores })
    : undefined;
  const encryption = targetEncoding?.encryptTo.length === 0 ? undefined : targetEncoding;
  if (encryption !== undefined && !backups.every(isUnencrypted)) throw partlyEncryptedFailure(source.name);
  const getSigner = once(() => loadSigningCredentials(storeContext));
  const getSignatureChecker = once(() => createSignatureChecker(storeContext));
  let copiedSnapshot: Pick<SourceBackup, 'name' | 'manifest' | 'sizeBytes'> = source;
  const copyBackup = async (backup: SourceBackup) => {
    const newName = encryption === undefined ? backup.name : encryptedName(backup.name, encryption);
    if (backup !== source && (await hasManifest(targetStore, newName, signal))) return;
    await checkBeforeCopy(backup, { context, progress });
    progress.state(`copying ${backup.name} to ${title}`);
    const copyOptions = {
      signal,
      onBytes: (doneBytes: number) => progress.bytes(doneBytes, backup.sizeBytes),
      onVerify: () => progress.wait('checking that the store has it'),
    };
    if (encryption === undefined) {
      await copySnapshotToStore(targetStore, backup, copyOptions);
      return;
    }
    assertManifestMatchesName(backup.name, backup.manifest);
    const signer =
      (await getSignatureChecker()).check(backup.manifest).verdict === 'good' ? await getSigner() : undefined;
    const encryptedCopy = await copyEncrypted(targetStore, backup, { ...copyOptions, seal: encryption, signer });
    if (backup === source) copiedSnapshot = { ...encryptedCopy, sizeBytes: encryptedCopy.storedBytes };
  };
  for (const backup of backups) {
    await copyBackup(backup).catch(async (error: unknown) => {
      await reportDamageToAgents(chainReadFailure(backup.name, error), sourceStore, storeContext);
      throw error;
    });
  }
  progress.end();
  const { name, manifest, sizeBytes = 0 } = copiedSnapshot;
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { store: targetStore.url, onNode: node, name, manifest }, format);
  } else if (format === 'name') terminal.print(formatNames('snapshot', [name]));
  else {
    terminal.print(
      `Copied ${name} to ${title}   ${formatSize(sizeBytes)}, ${copiedSnapshot === source ? '' : 'encrypted, '}checked   ${formatDuration(performance.now() - startMs)}\n`,
    );
  }
  if (source.manifest.signature !== undefined && manifest.signature === undefined) {
    terminal.note(
      `The encrypted copy is not signed, because only an administrator of the installation that signed ${source.name} can sign it again. Reading the copy needs --allow-unsigned`,
    );
  }
  const expectedRecipients = encoding.encryptTo ?? target.definition?.encryptTo ?? [];
  if (
    !isUnencrypted(source) &&
    expectedRecipients.length > 0 &&
    !hasSameRecipients(recipientsIn(manifest), expectedRecipients)
  ) {
    terminal.doubt(
      `${name} stays encrypted to ${recipientsIn(manifest).join(', ')}, not to ${expectedRecipients.join(', ')}. To change the key of a snapshot, use snapshot import with --identity`,
    );
  }
  return exitCode.done;
}

async function resolveSource(
  snapshotRef: string,
  {
    store,
    storeContext,
    resources,
  }: {
    readonly store: string | undefined;
    readonly storeContext: StoreContext;
    readonly resources: AsyncDisposableStack;
  },
): Promise<
  SourceBackup & {
    /** If the source is an incremental backup, the earlier backups that it builds on. */
    readonly chain: readonly SourceBackup[];
    /** The source store, if agents can reach it. */
    readonly sourceStore?: StoreReference | undefined;
  }
> {
  const { signal, terminal } = storeContext.context;
  const location = parseSnapshotLocation(snapshotRef, store);
  if (location.kind === 'node') throw notInStoreFailure(snapshotRef);
  if (location.kind === 'file') {
    const [manifest, { size }] = await Promise.all([
      checkManifestBeside(location.file, { signal, warn: (text) => terminal.note(text) }).then(readOwnManifest),
      stat(location.file).catch((cause: unknown) => {
        throw missingFileFailure(location.file, cause);
      }),
    ]);
    if (manifest === undefined) throw missingManifestFailure(location.file);
    await checkFileSignature(location.file, manifest, { storeContext, rejectedVerdicts: [] });
    const readerFor = (file: string) => (abortSignal: AbortSignal) => streamFileChunks(file, abortSignal);
    const readBundle = manifest.bundle && readerFor(join(dirname(location.file), manifest.bundle.name));
    const name = manifest.stored?.name ?? basename(location.file);
    return {
      name,
      manifest,
      sizeBytes: size,
      file: location.file,
      bytes: readerFor(location.file),
      bundle: readBundle,
      chain: [],
    };
  }
  const connections = resources.use(
    await connectToStore(await findStore(location.storeLocation, storeContext), storeContext),
  );
  const signatureChecker = await createSignatureChecker(storeContext);
  const storedSnapshot = await findStoredSnapshot(connections, location.name, {
    cluster: () => tryGetClusterHistory(storeContext),
    trust: signatureChecker,
    terminal,
    signal,
  });
  const { name, manifest, cut } = storedSnapshot;
  if (cut !== undefined) {
    terminal.note(`The copy has all of ${name}. To use that moment there, give ${name}@r${cut.revision}`);
  }
  if (manifest === undefined) throw missingManifestFailure(name);
  enforceSnapshotSignature(name, manifest, { trust: signatureChecker, rejectedVerdicts: [], terminal });
  const chain = storedSnapshot.links?.filter((link) => link.name !== name) ?? [];
  for (const link of chain) {
    enforceSnapshotSignature(link.name, link.manifest, { trust: signatureChecker, rejectedVerdicts: [], terminal });
  }
  return {
    ...toSourceBackup({ store: storedSnapshot.store, name, manifest }),
    chain: chain.map(toSourceBackup),
    sourceStore: connections.reference,
  };
}

function toSourceBackup({ store, name, manifest }: StoredBackupChainFile): SourceBackup {
  const { stored, bundle, sizeBytes } = manifest;
  return {
    name,
    manifest,
    sizeBytes: stored?.sizeBytes ?? sizeBytes,
    bytes: (abortSignal) => store.read(name, abortSignal),
    bundle: bundle && ((abortSignal) => store.read(bundle.name, abortSignal)),
  };
}

/**
 * Tells whether the store already has a complete copy of the snapshot. Checking the manifest is enough, because it is
 * written last.
 */
async function hasManifest(store: WritableStore, name: string, signal: AbortSignal): Promise<boolean> {
  try {
    const chunks = store.read(manifestPath(name), undefined, signal)[Symbol.asyncIterator]();
    await chunks.next();
    await chunks.return?.();
    return true;
  } catch (error) {
    if (error instanceof Failure && error.reason === 'store-file-missing') return false;
    throw error;
  }
}

/**
 * Copies a snapshot and its bundle, then the manifest. The signed manifest says "verified" and can't be changed, so
 * both files are read back before it is written.
 * @throws {Failure} `snapshot-altered`, `snapshot-altered-by-store`; store failures. Partial copies are deleted.
 */
export async function copySnapshotToStore(
  targetStore: WritableStore,
  { name, manifest, sizeBytes, bytes: readSnapshot, bundle: readBundle }: SourceBackup,
  options: {
    readonly signal: AbortSignal;
    readonly onBytes: (doneBytes: number) => void;
    readonly onVerify: () => void;
  },
): Promise<void> {
  const { signal, onBytes } = options;
  const { sha256 } = manifest.stored ?? manifest;
  assertManifestMatchesName(name, manifest);
  let doneBytes = 0;
  const countedBytes = observeChunks(readSnapshot(signal), (chunk) => onBytes((doneBytes += chunk.length)));
  const writeOptions = sizeBytes === undefined ? {} : { expectedBytes: sizeBytes };
  await targetStore.write(name, withChecksumCheck(countedBytes, name, sha256), writeOptions, signal);
  const readBackOptions = { store: targetStore, alteredReason: 'snapshot-altered-by-store', signal } as const;
  const writtenNames = [name];
  try {
    if (readBundle !== undefined && manifest.bundle !== undefined) {
      const { name: bundleName, sha256: bundleSha256 } = manifest.bundle;
      await targetStore.write(bundleName, withChecksumCheck(readBundle(signal), bundleName, bundleSha256), {}, signal);
      writtenNames.unshift(bundleName);
      await verifyByReadingBack({ ...readBackOptions, name: bundleName, expected: manifest.bundle });
    }
    options.onVerify();
    await verifyByReadingBack({ ...readBackOptions, name, expected: { sha256 }, onBytes });
    await putManifest(targetStore, name, manifest, signal);
    await ensureReadme(targetStore, signal);
  } catch (error) {
    await deleteFailedUpload(targetStore, name, writtenNames);
    throw error;
  }
}

/** Rejects a manifest that belongs to another snapshot, or names another bundle. */
function assertManifestMatchesName(name: string, { stored, bundle }: SnapshotManifest): void {
  if (stored !== undefined && stored.name !== name) {
    throw snapshotModifiedFailure(name, `its manifest belongs to ${stored.name}`);
  }
  if (bundle !== undefined && bundle.name !== recoveryBundleFileName(name)) {
    throw snapshotModifiedFailure(name, `its manifest names the bundle ${bundle.name}`);
  }
}

/** Passes the bytes through and throws if their checksum is wrong. That aborts the write, so the file never appears. */
async function* withChecksumCheck(
  bytes: AsyncIterable<Buffer>,
  name: string,
  sha256: string,
): AsyncGenerator<Buffer, void, undefined> {
  const hash = new SizeAndSha256Hasher();
  yield* observeChunks(bytes, (chunk) => hash.update(chunk));
  if (hash.finish().sha256 !== sha256) throw snapshotModifiedFailure(name, 'its content does not match its manifest');
}

/**
 * Refuses to encrypt a partly encrypted backup chain, as written by earlier releases. Encryption renames files, which would
 * break the references from the already encrypted backups to the unencrypted ones.
 */
function partlyEncryptedFailure(name: string): Failure {
  return refusalFailure({
    reason: 'store-is-encrypted',
    what: `${name} cannot be copied to a store that encrypts`,
    why: 'only some of the backups that it builds on are encrypted',
    next: 'join them into one encrypted snapshot with snapshot import, or copy them as they are with --no-encryption',
  });
}

function missingManifestFailure(name: string): Failure {
  return refusalFailure({
    reason: 'manifest-missing',
    what: `${name} has no manifest`,
    why: 'without a manifest, the cluster that the snapshot belongs to is unknown',
    next: advise`verify the snapshot and create its manifest: $ kubectl etcd snapshot import ${name} STORE`,
  });
}

function missingFileFailure(file: string, cause: unknown): Failure {
  return wrongUsageFailure({ reason: 'bad-file-name', what: `no such file: ${file}`, cause });
}

function notInStoreFailure(snapshotRef: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-snapshot-name',
    what: `${snapshotRef} is not in a store`,
    next: advise`to add it to a store:\n$ kubectl etcd snapshot import ${snapshotRef} STORE`,
  });
}

/**
 * Checks a snapshot's pages before it is copied, unless its signed manifest says that they were checked. Older versions
 * marked damaged databases as verified, and copying such a snapshot could make retention delete good backups from the
 * target store.
 * @throws {Failure} `snapshot-not-sound`, exit code 5; `snapshot-altered`; `disk-full` if there isn't enough disk space
 * to unpack the snapshot.
 */
async function checkBeforeCopy(
  { name, manifest, bytes: readSnapshot, file }: SourceBackup,
  { context, progress }: Pick<StoreContext, 'context'> & { readonly progress: Progress },
): Promise<void> {
  const { pagesChecked, signature, stored, increment } = manifest;
  if (increment !== undefined || (pagesChecked === true && signature !== undefined)) return;
  if ((stored?.encryptTo ?? []).length > 0) {
    if (pagesChecked !== true) {
      context.terminal.doubt(
        advise`the pages of ${name} were never checked, and it is encrypted; to check them: $ kubectl etcd snapshot verify --identity KEY`,
      );
    }
    return;
  }
  const { terminal, signal } = context;
  await using localSnapshot = await (file === undefined
    ? unpackSnapshotStream({
        bytes: readSnapshot(signal),
        name,
        title: name,
        manifest,
        identities: [],
        progress,
        terminal,
      })
    : toPlainSnapshotFile(file, { progress, terminal, signal }));
  await using source = await openFile(localSnapshot.file);
  progress.wait(`checking every page of ${name}`);
  const verdict = await checkPages(source, signal);
  if ('damage' in verdict) {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${name} is damaged`,
      why: verdict.damage,
      next: advise`it was not copied; use another snapshot`,
    });
  }
}

function encryptedName(name: string, encryption: BackupEncodingOptions): string {
  if (name.endsWith('.age')) return name;
  return `${name.replace(/\.(zst|gz)$/, '')}${encodedFileExtension(encryption)}`;
}

/**
 * Writes an encrypted copy of a backup, with a new name and a new manifest. An increment's new manifest refers to the
 * encrypted copy of the previous backup.
 * @param options.signer signs the new manifest. Pass it only if the original's signature is valid, or we would be
 * signing unverified claims.
 * @throws {Failure} `snapshot-altered`, and the failures of `publishSnapshot`.
 */
async function copyEncrypted(
  targetStore: WritableStore,
  source: Pick<SourceBackup, 'name' | 'manifest' | 'bytes'>,
  options: Pick<PublishOptions, 'seal' | 'signer' | 'signal'> & {
    readonly onBytes: (doneBytes: number) => void;
    readonly onVerify: () => void;
  },
): Promise<PublishedSnapshot> {
  const { seal: encryption, signer, signal, onBytes } = options;
  const { stored, ...manifest } = source.manifest;
  delete manifest.signature;
  delete manifest.bundle;
  const { increment } = manifest;
  if (increment?.after !== undefined) {
    manifest.increment = {
      ...increment,
      after: { ...increment.after, name: encryptedName(increment.after.name, encryption) },
    };
  }
  let doneBytes = 0;
  const bytes = observeChunks(source.bytes(signal), (chunk) => onBytes((doneBytes += chunk.length)));
  const publishedSnapshot = await publishSnapshot({
    store: targetStore,
    name: encryptedName(source.name, encryption),
    writeOptions: { expectedBytes: manifest.sizeBytes },
    plain: decryptAndDecompress(bytes, { identities: [] }).bytes,
    seal: encryption,
    keyIndex: stored?.keyIndex && Buffer.from(stored.keyIndex.data, 'base64'),
    describe: ({ sha256 }) => {
      if (sha256 === manifest.sha256) return manifest;
      throw snapshotModifiedFailure(source.name, 'its content does not match its manifest');
    },
    onReadBack: (readBytes) => (readBytes === 0 ? options.onVerify() : onBytes(readBytes)),
    signer,
    alteredReason: 'snapshot-altered-by-store',
    signal,
  });
  await ensureReadme(targetStore, signal);
  return publishedSnapshot;
}
