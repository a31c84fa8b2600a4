import { stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { hasSameRecipients } from '../../../core/backup/encoding.ts';
import { parseBackupEncodingFlags } from '../../../core/backup/flags/seal-flags.ts';
import {
  putManifest,
  deleteFailedUpload,
  publishSnapshot,
  type PublishOptions,
  type PublishedSnapshot,
} from '../../../core/backup/publish.ts';
import { verifyByReadingBack, type WritableStore } from '../../../core/backup/read-back.ts';
import { ensureReadme } from '../../../core/backup/readme.ts';
import type { StoreReference } from '../../../core/backup/store-messages.ts';
import { snapshotModifiedFailure } from '../../../core/database/member-damaged.ts';
import { checkPages } from '../../../core/database/check-pages.ts';
import { advise, exitCode, Failure, refusalFailure, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { streamFileChunks } from '../../../core/files/file-bytes.ts';
import { openFile } from '../../../core/files/source.ts';
import { once } from '../../../core/once.ts';
import {
  SizeAndSha256Hasher,
  observeChunks,
  encodedFileExtension,
  type BackupEncodingOptions,
} from '../../../core/seal/seal.ts';
import { decryptAndDecompress } from '../../../core/seal/unseal.ts';
import {
  manifestPath,
  readManifest,
  type SnapshotManifest,
  type NamedBackup,
} from '../../../core/snapshot/manifest.ts';
import { recoveryBundleFileName } from '../../../core/snapshot/store-names.ts';
import { chainReadFailure } from '../../../core/unpack/unreadable-link.ts';
import { chooseEncodingFor, recipientsIn } from '../../backups/destination.ts';
import { loadSigningCredentials } from '../../backups/save/put-into-store.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { unpackSnapshotStream } from '../../snapshot-files/unpack.ts';
import { toPlainSnapshotFile } from '../../snapshot-source/local-snapshot.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { tryGetClusterHistory, findStoredSnapshot } from '../../stores/catalog/stored-snapshot.ts';
import { enforceSnapshotSignature, checkFileSignature, createSignatureChecker } from '../../stores/catalog/trust.ts';
import { parseStoreLocation, parseSnapshotLocation } from '../../stores/place.ts';
import { reportDamageToAgents } from '../../stores/report-damage.ts';
import { findStore, connectToStore, chooseStoreForWriting, type StoreContext } from '../../stores/store-connections.ts';
import type { CopyFlags } from './shared-flags.ts';

/** A snapshot to copy, in its stored form. */
interface Source extends NamedBackup {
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
  options: CommandInput<ClusterAccessFlags & CopyFlags> & { readonly given: string; readonly to: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const parts = { flags, context, open: once(options.open) };
  const begunMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the stores');
  const target = await findStore(parseStoreLocation(options.to), parts);
  await using stores = await connectToStore(target, parts);
  const { files: to, node } = chooseStoreForWriting(stores, flags.node);
  const title = node === undefined ? target.title : `${target.title} on ${node}`;
  await using opened = new AsyncDisposableStack();
  const { needs, from, ...source } = await sourceOf(options.given, { store: flags.store, parts, opened });
  const all = [...needs, source];
  const isPlain = ({ manifest }: Source) => recipientsIn(manifest).length === 0;
  const chosen = all.some(isPlain) ? await chooseEncodingFor(target, { encoding, parts, stores }) : undefined;
  const seal = chosen?.encryptTo.length === 0 ? undefined : chosen;
  if (seal !== undefined && !all.every(isPlain)) throw partlyEncrypted(source.name);
  const signerOf = once(() => loadSigningCredentials(parts));
  const trustOf = once(() => createSignatureChecker(parts));
  let copied: Pick<Source, 'name' | 'manifest' | 'sizeBytes'> = source;
  const copyOne = async (each: Source) => {
    const newName = seal === undefined ? each.name : encryptedName(each.name, seal);
    if (each !== source && (await hasManifest(to, newName, signal))) return;
    await checkBeforeCopy(each, { context, progress });
    progress.state(`copying ${each.name} to ${title}`);
    const how = {
      signal,
      onBytes: (doneBytes: number) => progress.bytes(doneBytes, each.sizeBytes),
      onVerify: () => progress.wait('checking that the store has it'),
    };
    if (seal === undefined) {
      await copySnapshotToStore(to, each, how);
      return;
    }
    refuseOtherNames(each.name, each.manifest);
    const signer = (await trustOf()).of(each.manifest).verdict === 'good' ? await signerOf() : undefined;
    const put = await copyEncrypted(to, each, { ...how, seal, signer });
    if (each === source) copied = { ...put, sizeBytes: put.storedBytes };
  };
  for (const each of all)
    await copyOne(each).catch(async (thrown: unknown) => {
      await reportDamageToAgents(chainReadFailure(each.name, thrown), from, parts);
      throw thrown;
    });
  progress.end();
  const { name, manifest, sizeBytes = 0 } = copied;
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ store: to.url, onNode: node, name, manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [name]));
  else
    terminal.print(
      `Copied ${name} to ${title}   ${formatSize(sizeBytes)}, ${copied === source ? '' : 'encrypted, '}checked   ${formatDuration(performance.now() - begunMs)}\n`,
    );
  if (source.manifest.signature !== undefined && manifest.signature === undefined)
    terminal.note(
      `warning: the encrypted copy is not signed, because only an administrator of the installation that signed ${source.name} can sign it again. Reading the copy needs --allow-unsigned`,
    );
  const expected = encoding.encryptTo ?? target.definition?.encryptTo ?? [];
  if (!isPlain(source) && expected.length > 0 && !hasSameRecipients(recipientsIn(manifest), expected))
    terminal.note(
      `warning: ${name} stays encrypted to ${recipientsIn(manifest).join(', ')}, not to ${expected.join(', ')}. To change the key of a snapshot, use snapshot import with --identity`,
    );
  return exitCode.done;
}

async function sourceOf(
  given: string,
  {
    store,
    parts,
    opened,
  }: { readonly store: string | undefined; readonly parts: StoreContext; readonly opened: AsyncDisposableStack },
): Promise<
  Source & {
    /** The chain that an increment needs. */
    readonly needs: readonly Source[];
    /** The source store, if agents can reach it. */
    readonly from?: StoreReference | undefined;
  }
> {
  const { signal, terminal } = parts.context;
  const place = parseSnapshotLocation(given, store);
  if (place.kind === 'node') throw notInStore(given);
  if (place.kind === 'file') {
    const [manifest, { size }] = await Promise.all([
      readManifest(place.file),
      stat(place.file).catch((cause: unknown) => {
        throw missing(place.file, cause);
      }),
    ]);
    if (manifest === undefined) throw withoutManifest(place.file);
    await checkFileSignature(place.file, manifest, { parts, refused: [] });
    const bytesOf = (file: string) => (stop: AbortSignal) => streamFileChunks(file, stop);
    const bundle = manifest.bundle && bytesOf(join(dirname(place.file), manifest.bundle.name));
    const name = manifest.stored?.name ?? basename(place.file);
    return { name, manifest, sizeBytes: size, file: place.file, bytes: bytesOf(place.file), bundle, needs: [] };
  }
  const from = opened.use(await connectToStore(await findStore(place.place, parts), parts));
  const trust = await createSignatureChecker(parts);
  const found = await findStoredSnapshot(from, place.name, {
    cluster: () => tryGetClusterHistory(parts),
    trust,
    terminal,
    signal,
  });
  const { name, manifest } = found;
  if (manifest === undefined) throw withoutManifest(name);
  enforceSnapshotSignature(name, manifest, { trust, refused: [], terminal });
  const needs = found.links?.filter((link) => link.name !== name) ?? [];
  for (const link of needs) enforceSnapshotSignature(link.name, link.manifest, { trust, refused: [], terminal });
  return { ...storedSource({ store: found.store, name, manifest }), needs: needs.map(storedSource), from: from.choice };
}

function storedSource({ store, name, manifest }: StoredBackupChainFile): Source {
  const { stored, bundle, sizeBytes } = manifest;
  return {
    name,
    manifest,
    sizeBytes: stored?.sizeBytes ?? sizeBytes,
    bytes: (stop) => store.read(name, stop),
    bundle: bundle && ((stop) => store.read(bundle.name, stop)),
  };
}

/** The manifest is written last, so it shows that the snapshot is complete. */
async function hasManifest(store: WritableStore, name: string, signal: AbortSignal): Promise<boolean> {
  try {
    const file = store.read(manifestPath(name), undefined, signal)[Symbol.asyncIterator]();
    await file.next();
    await file.return?.();
    return true;
  } catch (thrown) {
    if (thrown instanceof Failure && thrown.reason === 'store-file-missing') return false;
    throw thrown;
  }
}

/**
 * Copies a snapshot and its bundle, then the manifest. The signed manifest says "verified" and can't be changed, so
 * both files are read back before it is written.
 * @throws {Failure} `snapshot-altered`, `snapshot-altered-by-store`; store failures. Partial copies are deleted.
 */
export async function copySnapshotToStore(
  to: WritableStore,
  { name, manifest, sizeBytes, bytes, bundle }: Source,
  how: { readonly signal: AbortSignal; readonly onBytes: (doneBytes: number) => void; readonly onVerify: () => void },
): Promise<void> {
  const { signal, onBytes } = how;
  const { sha256 } = manifest.stored ?? manifest;
  refuseOtherNames(name, manifest);
  let doneBytes = 0;
  const told = observeChunks(bytes(signal), (piece) => onBytes((doneBytes += piece.length)));
  const expected = sizeBytes === undefined ? {} : { expectedBytes: sizeBytes };
  await to.write(name, checked(told, name, sha256), expected, signal);
  const reading = { store: to, alteredReason: 'snapshot-altered-by-store', signal } as const;
  const written = [name];
  try {
    if (bundle !== undefined && manifest.bundle !== undefined) {
      const { name: beside, sha256: sumBeside } = manifest.bundle;
      await to.write(beside, checked(bundle(signal), beside, sumBeside), {}, signal);
      written.unshift(beside);
      await verifyByReadingBack({ ...reading, name: beside, expected: manifest.bundle });
    }
    how.onVerify();
    await verifyByReadingBack({ ...reading, name, expected: { sha256 }, onBytes });
    await putManifest(to, name, manifest, signal);
    await ensureReadme(to, signal);
  } catch (thrown) {
    await deleteFailedUpload(to, name, written);
    throw thrown;
  }
}

/** Rejects a manifest that belongs to another snapshot, or names another bundle. */
function refuseOtherNames(name: string, { stored, bundle }: SnapshotManifest): void {
  if (stored !== undefined && stored.name !== name)
    throw snapshotModifiedFailure(name, `its manifest belongs to ${stored.name}`);
  if (bundle !== undefined && bundle.name !== recoveryBundleFileName(name))
    throw snapshotModifiedFailure(name, `its manifest names the bundle ${bundle.name}`);
}

/** Passes the bytes through and throws if their checksum is wrong. That aborts the write, so the file never appears. */
async function* checked(
  bytes: AsyncIterable<Buffer>,
  name: string,
  sha256: string,
): AsyncGenerator<Buffer, void, undefined> {
  const hash = new SizeAndSha256Hasher();
  yield* observeChunks(bytes, (piece) => hash.update(piece));
  if (hash.finish().sha256 !== sha256) throw snapshotModifiedFailure(name, 'its content does not match its manifest');
}

/** Older agents left such chains. Their encrypted files name the unencrypted ones, which would get new names. */
function partlyEncrypted(name: string): Failure {
  return refusalFailure({
    reason: 'store-is-encrypted',
    what: `${name} cannot be copied to a store that encrypts`,
    why: 'only some of the backups that it builds on are encrypted',
    next: 'join them into one encrypted snapshot with snapshot import, or copy them as they are with --no-encryption',
  });
}

function withoutManifest(name: string): Failure {
  return refusalFailure({
    reason: 'manifest-missing',
    what: `${name} has no manifest`,
    why: 'without a manifest, the cluster that the snapshot belongs to is unknown',
    next: advise`verify the snapshot and create its manifest: $ kubectl etcd snapshot import ${name} STORE`,
  });
}

function missing(file: string, cause: unknown): Failure {
  return wrongUsageFailure({ reason: 'bad-file-name', what: `no such file: ${file}`, cause });
}

function notInStore(given: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-snapshot-name',
    what: `${given} is not in a store`,
    next: advise`to add it to a store:\n$ kubectl etcd snapshot import ${given} STORE`,
  });
}

/**
 * Checks a snapshot's pages before it is copied, unless its signed manifest says that they were checked. Older versions
 * marked damaged databases as verified, and such a copy could push good backups out of the new store.
 * @throws {Failure} `snapshot-not-sound`, exit code 5; `snapshot-altered`; `disk-full` without room to unpack it.
 */
async function checkBeforeCopy(
  { name, manifest, bytes, file }: Source,
  { context, progress }: Pick<StoreContext, 'context'> & { readonly progress: Progress },
): Promise<void> {
  const { pagesChecked, signature, stored, increment } = manifest;
  if (increment !== undefined || (pagesChecked === true && signature !== undefined)) return;
  if ((stored?.encryptTo ?? []).length > 0) {
    if (pagesChecked !== true)
      context.terminal.note(
        advise`warning: the pages of ${name} were never checked, and it is encrypted; to check them: $ kubectl etcd snapshot verify --identity KEY`,
      );
    return;
  }
  const { terminal, signal } = context;
  await using local = await (file === undefined
    ? unpackSnapshotStream({ bytes: bytes(signal), name, title: name, manifest, identities: [], progress, terminal })
    : toPlainSnapshotFile(file, { progress, terminal, signal }));
  await using source = await openFile(local.file);
  progress.wait(`checking every page of ${name}`);
  const verdict = await checkPages(source, signal);
  if ('damage' in verdict)
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${name} is damaged`,
      why: verdict.damage,
      next: advise`it was not copied; use another snapshot`,
    });
}

// Encrypts an unencrypted backup on its way into a store that encrypts.

function encryptedName(name: string, seal: BackupEncodingOptions): string {
  if (name.endsWith('.age')) return name;
  return `${name.replace(/\.(zst|gz)$/, '')}${encodedFileExtension(seal)}`;
}

/**
 * The copy gets a new name and a new manifest. An increment then follows the encrypted copy of the backup before it.
 * @param how.signer pass it only if the original's signature is valid: we would otherwise vouch for unverified claims.
 * @throws {Failure} `snapshot-altered`; as `publishSnapshot`.
 */
async function copyEncrypted(
  to: WritableStore,
  source: Pick<Source, 'name' | 'manifest' | 'bytes'>,
  how: Pick<PublishOptions, 'seal' | 'signer' | 'signal'> & {
    readonly onBytes: (doneBytes: number) => void;
    readonly onVerify: () => void;
  },
): Promise<PublishedSnapshot> {
  const { seal, signer, signal, onBytes } = how;
  const { stored, ...manifest } = source.manifest;
  delete manifest.signature;
  delete manifest.bundle;
  const { increment } = manifest;
  if (increment?.after !== undefined)
    manifest.increment = {
      ...increment,
      after: { ...increment.after, name: encryptedName(increment.after.name, seal) },
    };
  let doneBytes = 0;
  const bytes = observeChunks(source.bytes(signal), (piece) => onBytes((doneBytes += piece.length)));
  const published = await publishSnapshot({
    store: to,
    name: encryptedName(source.name, seal),
    writing: { expectedBytes: manifest.sizeBytes },
    plain: decryptAndDecompress(bytes, { identities: [] }).bytes,
    seal,
    keyIndex: stored?.keyIndex && Buffer.from(stored.keyIndex.data, 'base64'),
    describe: ({ sha256 }) => {
      if (sha256 === manifest.sha256) return manifest;
      throw snapshotModifiedFailure(source.name, 'its content does not match its manifest');
    },
    onReadBack: (readBytes) => (readBytes === 0 ? how.onVerify() : onBytes(readBytes)),
    signer,
    alteredReason: 'snapshot-altered-by-store',
    signal,
  });
  await ensureReadme(to, signal);
  return published;
}
