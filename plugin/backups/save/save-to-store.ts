import { ensureReadme } from '../../../core/backups/readme.ts';
import { readStatus } from '../../../core/data/database/status.ts';
import { wrongUsageFailure, advise, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { openFile } from '../../../core/base/files/source.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import type { SnapshotManifest, NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { parseStoreUrl, type StoreUrl } from '../../../core/backups/store/parse-store-url.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import { formatNames, printResult } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { Terminal } from '../../report/terminal.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import { openStoreDirectly } from '../../stores/store-connections.ts';
import type { NodeCall } from '../../transfer/download-to-node.ts';
import { requestBackup, warnIfUnrecorded } from './request-backup.ts';
import { saveFromUndamagedMember } from './from-undamaged-member.ts';
import { uploadSnapshotToStore, loadSigningCredentials } from './upload-to-store.ts';
import { saveSnapshot } from './save.ts';
import { warnAboutSnapshotSource, warnIfSnapshotUnconfirmed } from './unconfirmed.ts';
import type { SaveCommand, StoreSaveTarget } from './save-target.ts';
import { unencryptedPkiFailure } from '../destination.ts';

type StoreSaveCommand = SaveCommand & StoreSaveTarget;

interface SavedBackup extends NamedBackup {
  readonly storedBytes: number;
  readonly whyUnrecorded?: string | undefined;
}

/** Saves straight from the node if it can reach the store, and otherwise through this machine. */
export async function saveToStore(command: StoreSaveCommand): Promise<ExitCode> {
  const { resolvedStore, storeContext, flags } = command;
  const { context } = storeContext;
  const startedMs = performance.now();
  using progress = new Progress(context.terminal, 'connecting to the cluster');
  const { kind } = parseStoreUrl(resolvedStore.config.url);
  if (flags.withPki === true && kind === 'file') throw localPkiFailure();
  if (flags.withPki === true && command.seal.encryptTo.length === 0) throw unencryptedPkiFailure();
  const connection = await storeContext.open();

  progress.wait('choosing a member');
  const { from, withPki } = flags;
  const result = await saveFromUndamagedMember({ connection, from, withPki, context }, (node) =>
    saveFromMember(command, kind, { connection, node, progress }),
  );
  progress.end();

  printSaved(context.terminal, command, { ...result, tookMs: performance.now() - startedMs });
  warnAboutSnapshotSource(context.terminal, result.manifest);
  warnIfSnapshotUnconfirmed(context.terminal, result.manifest);
  warnIfUnrecorded(context.terminal, result);
  return exitCode.done;
}

function saveFromMember(
  command: StoreSaveCommand,
  storeKind: StoreUrl['kind'],
  { connection, node, progress }: Omit<NodeCall, 'signal'>,
): Promise<SavedBackup> {
  const { from, withPki } = command.flags;
  const { signal } = command.storeContext.context;
  const pendingOutsideReason =
    from === undefined ? Promise.resolve(undefined) : whyMemberOutsideCluster(connection, node, signal);
  const source = { connection, node, outside: pendingOutsideReason, progress };
  // Relay the snapshot through this machine if the credentials are here, or if the agent is temporary and so doesn't
  // write to stores. Never relay with --with-pki: the PKI must not pass through here.
  const isTemporaryAgent = connection.toInstall?.nodes.includes(node.name) === true || node.agent?.isInPlugin === true;
  const isRelayed =
    storeKind === 'file' ||
    ((isTemporaryAgent || command.resolvedStore.usesLocalCredentials === true) &&
      storeKind !== 'node' &&
      withPki !== true);
  return isRelayed ? saveThroughThisMachine(command, source) : saveThroughAgent(command, source);
}

interface SaveSource extends Omit<NodeCall, 'signal'> {
  readonly outside: Promise<string | undefined>;
}

/** Failures specific to the node's route or credentials, where saving through this machine may work. */
const fallbackReasons = new Set<Reason>([
  'store-unreachable',
  'store-credentials-missing',
  'store-credentials-refused',
  'store-host-key',
  'store-certificate',
]);

async function saveThroughAgent(command: StoreSaveCommand, source: SaveSource): Promise<SavedBackup> {
  const { resolvedStore, seal: encoding, flags } = command;
  const { node, progress } = source;
  const { terminal, signal } = command.storeContext.context;
  try {
    const withPki = flags.withPki === true;
    const { reference } = resolvedStore;
    return await requestBackup({
      ...source,
      reference,
      seal: encoding,
      withPki,
      outside: await source.outside,
      signal,
    });
  } catch (error) {
    if (!(error instanceof Failure) || flags.withPki === true) throw error;
    if (!fallbackReasons.has(error.reason)) throw error;
    progress.wait(`trying ${resolvedStore.title} from this machine`);
    const store = await openStoreDirectly(resolvedStore.config, signal);
    if (store instanceof Failure) throw error;
    await store.close();
    terminal.note(
      `${node.name} cannot reach ${resolvedStore.title} (${error.why ?? error.what}); saving via this machine`,
    );
    return await saveThroughThisMachine(command, source);
  }
}

/**
 * Saves to a plain file in a private folder first, so that we can count its keys before compressing, encrypting and
 * uploading it.
 */
async function saveThroughThisMachine(
  command: StoreSaveCommand,
  { connection, node, outside, progress }: SaveSource,
): Promise<SavedBackup> {
  const { resolvedStore } = command;
  const { signal } = command.storeContext.context;
  const store = await openStoreDirectly(resolvedStore.config, signal);
  if (store instanceof Failure) throw store;
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => store.close());
  const tempDirectory = cleanup.use(await PrivateTempDirectory.create(0));
  const { file, manifest } = await saveSnapshot({
    connection,
    node,
    outside,
    progress,
    signal,
    file: tempDirectory.file('snapshot.db'),
    replace: false,
  });
  progress.wait('counting its keys');
  const keyCount = await countLiveKeys(file, signal);
  progress.wait(`saving it to ${resolvedStore.title}`);
  const publishedSnapshot = await uploadSnapshotToStore({
    store,
    file,
    signal,
    manifest: { ...manifest, keys: keyCount },
    ...(command.fileName === undefined ? {} : { name: command.fileName, replace: command.flags.force === true }),
    seal: command.seal,
    signer: await loadSigningCredentials(command.storeContext),
    onBytes: (doneBytes) => progress.bytes(doneBytes, manifest.sizeBytes),
    onVerify: () => progress.wait('checking that the store has it'),
  });
  // If the user named the file, its folder isn't dedicated to backups, so don't add a README there.
  if (command.fileName === undefined) await ensureReadme(store, signal);
  return publishedSnapshot;
}

async function countLiveKeys(file: string, signal: AbortSignal): Promise<number> {
  await using source = await openFile(file);
  return (await readStatus(source, { signal })).liveKeys;
}

/** The failure for --with-pki with a local directory. Refusing is better than silently omitting the PKI. */
function localPkiFailure(): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: '--with-pki cannot save to a directory on this machine',
    why: 'a node encrypts and stores its private keys itself, so that they pass through no other machine',
    next: advise`$ kubectl etcd snapshot save --store NAME --with-pki; then copy the snapshot and its recovery bundle from that store: $ kubectl etcd snapshot copy latest --store NAME ./`,
  });
}

function printSaved(
  terminal: Terminal,
  { resolvedStore: { config, title }, format }: StoreSaveCommand,
  { name, manifest, storedBytes, tookMs }: SavedBackup & { readonly tookMs: number },
): void {
  if (format === 'json' || format === 'yaml') {
    return printResult(terminal, { store: config.url, name, ...manifest }, format);
  }
  if (format === 'name') return terminal.print(formatNames('snapshot', [name]));
  terminal.print(
    `Saved ${name} to ${title}   ${formatSizes(manifest, storedBytes)}, revision ${manifest.revision}, ${verifiedText(manifest)}   ${formatDuration(tookMs)}\n`,
  );
}

function formatSizes({ sizeBytes }: SnapshotManifest, storedBytes: number): string {
  return storedBytes === sizeBytes
    ? formatSize(sizeBytes)
    : `${formatSize(sizeBytes)}, ${formatSize(storedBytes)} stored`;
}

function verifiedText({ verified }: SnapshotManifest): string {
  return verified === undefined ? 'not verified' : `verified (${verified.how})`;
}
