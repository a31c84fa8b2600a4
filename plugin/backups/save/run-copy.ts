import { stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { hasSameRecipients } from '../../../core/backups/encoding.ts';
import { parseBackupEncodingFlags, type BackupEncodingFlagValues } from '../../../core/backups/flags/encoding-flags.ts';
import type { StoreReference } from '../../../core/backups/store-messages.ts';
import { checkPages } from '../../../core/data/database/check-pages.ts';
import {
  advise,
  exitCode,
  type Failure,
  refusalFailure,
  wrongUsageFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { streamFileChunks } from '../../../core/base/files/file-bytes.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { once } from '../../../core/base/async/once.ts';
import { chainReadFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import { chooseEncodingFor, recipientsIn } from '../destination.ts';
import {
  assertManifestMatchesName,
  copyEncrypted,
  copySnapshotToStore,
  encryptedName,
  hasManifest,
  type SourceBackup,
} from './copy-backup.ts';
import { copyChain, explainLeftovers, type ChainTurn } from './copy-chain.ts';
import { loadSigningCredentials } from './upload-to-store.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatCount } from '../../report/format-count.ts';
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

type CopiedBackup = Pick<SourceBackup, 'name' | 'manifest' | 'sizeBytes'>;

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
  const targetConnection = chooseStoreForWriting(stores, flags.node);
  const { files: targetStore, node } = targetConnection;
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
  const nameOfCopy = ({ name }: SourceBackup) => (encryption === undefined ? name : encryptedName(name, encryption));
  // Show the backup that the others wait for.
  let shownIndex = 0;
  const show = (index: number) => {
    shownIndex = index;
    const text = `copying ${backups[index]?.name} to ${title}${chain.length === 0 ? '' : `, ${index + 1} of ${backups.length}`}`;
    if (index === 0) progress.state(text);
    else progress.wait(text);
  };
  const copyBackup = async (backup: SourceBackup, turn: ChainTurn): Promise<CopiedBackup | undefined> => {
    const { index } = turn;
    if (backup !== source && (await hasManifest(targetStore, nameOfCopy(backup), signal))) return undefined;
    await checkBeforeCopy(backup, { context, progress });
    if (index === 0) show(0);
    const copyOptions = {
      signal,
      beforeManifest: turn.wait,
      onBytes: (doneBytes: number) => (index === shownIndex ? progress.bytes(doneBytes, backup.sizeBytes) : undefined),
      onVerify: () => (index === 0 ? progress.wait('checking that the store has it') : undefined),
    };
    if (encryption === undefined) {
      await copySnapshotToStore(targetStore, backup, copyOptions);
      return backup;
    }
    assertManifestMatchesName(backup.name, backup.manifest);
    const signer =
      (await getSignatureChecker()).check(backup.manifest).verdict === 'good' ? await getSigner() : undefined;
    const encryptedCopy = await copyEncrypted(targetStore, backup, { ...copyOptions, seal: encryption, signer });
    return { ...encryptedCopy, sizeBytes: encryptedCopy.storedBytes };
  };
  const results = await copyChain(backups, { copy: copyBackup, onTurn: show }).catch(async (error: unknown) => {
    await reportDamageToAgents(chainReadFailure(backups[shownIndex]?.name ?? '', error), sourceStore, storeContext);
    throw await explainLeftovers(error, {
      target: targetConnection,
      title: target.title,
      names: backups.map(nameOfCopy),
      signal,
    });
  });
  progress.end();
  const copies = results.filter((copy) => copy !== undefined);
  const { name, manifest } = copies.at(-1) ?? source;
  const copied = { backups: copies.length, sizeBytes: copies.reduce((sum, { sizeBytes = 0 }) => sum + sizeBytes, 0) };
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { store: targetStore.url, onNode: node, name, manifest, copied }, format);
  } else if (format === 'name') terminal.print(formatNames('snapshot', [name]));
  else {
    const summary = summarize(copied, { chainLength: backups.length, isEncrypted: encryption !== undefined });
    terminal.print(`Copied ${name} to ${title}   ${summary}   ${formatDuration(performance.now() - startMs)}\n`);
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

function summarize(
  copied: { readonly backups: number; readonly sizeBytes: number },
  { chainLength, isEncrypted }: { readonly chainLength: number; readonly isEncrypted: boolean },
): string {
  const skippedText = copied.backups === chainLength ? '' : ` (${chainLength - copied.backups} already there)`;
  const countText = chainLength === 1 ? '' : `${formatCount(copied.backups, 'backup')}${skippedText}, `;
  return `${countText}${formatSize(copied.sizeBytes)}, ${isEncrypted ? 'encrypted, ' : ''}checked`;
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
