import { ensureReadme } from '../../../core/backup/readme.ts';
import { readStatus } from '../../../core/database/status.ts';
import { advise, exitCode, Failure, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import type { Reason } from '../../../core/reasons.ts';
import type { BackupEncodingOptions } from '../../../core/seal/seal.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatNames, formatValue } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import { openStoreDirectly, type ResolvedStore } from '../../stores/store-connections.ts';
import { requestBackup } from './ask-for-backup.ts';
import type { SaveFlags } from './flags.ts';
import { saveFromUndamagedMember } from './from-sound-member.ts';
import { uploadSnapshotToStore, loadSigningCredentials } from './put-into-store.ts';
import { saveSnapshot } from './save.ts';
import { warnAboutSnapshotSource, warnIfSnapshotUnconfirmed } from './unconfirmed.ts';

interface SaveIntoStore {
  readonly found: ResolvedStore;
  /** A user-chosen name in a local directory. */
  readonly fileName?: string;
  readonly seal: BackupEncodingOptions;
  readonly parts: CommandInput<ClusterAccessFlags>;
  readonly flags: SaveFlags;
  readonly format: 'table' | 'json' | 'yaml' | 'name';
}

interface SavedInStore {
  readonly name: string;
  readonly manifest: SnapshotManifest;
  readonly storedBytes: number;
}

/** Saves straight from the node if it can reach the store, and otherwise through this machine. */
export async function saveSnapshotToStore(save: SaveIntoStore): Promise<ExitCode> {
  const { found, parts, flags, format } = save;
  const { terminal, signal } = parts.context;
  const begunMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { kind } = parseStoreUrl(found.openable.url);
  if (flags.withPki === true && kind === 'file') throw pkiStaysOnNodes();
  requireEncryption(save);
  const connection = await parts.open();
  progress.wait('choosing a member');
  const saved = await saveFromUndamagedMember(
    { connection, from: flags.from, withPki: flags.withPki, context: parts.context },
    (node) => {
      const outside =
        flags.from === undefined ? Promise.resolve(undefined) : whyMemberOutsideCluster(connection, node, signal);
      // A temporary agent doesn't write to stores. The PKI never passes through this machine.
      const isRelayed =
        connection.toInstall?.nodes.includes(node.name) === true && kind !== 'node' && flags.withPki !== true;
      return (kind === 'file' || isRelayed ? byThisMachine : byItsAgent)(save, { connection, node, outside, progress });
    },
  );
  progress.end();
  const { name, manifest, storedBytes } = saved;
  const url = found.openable.url;
  if (format === 'json' || format === 'yaml') terminal.print(formatValue({ store: url, name, ...manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [name]));
  else
    terminal.print(
      `Saved ${name} to ${found.title}   ${sizes(manifest, storedBytes)}, revision ${manifest.revision}, ${verifiedText(manifest)}   ${formatDuration(performance.now() - begunMs)}\n`,
    );
  warnAboutSnapshotSource(terminal, manifest);
  warnIfSnapshotUnconfirmed(terminal, manifest);
  return exitCode.done;
}

interface Parts {
  readonly connection: ClusterConnection;
  readonly node: ClusterNodeInfo;
  readonly outside: Promise<string | undefined>;
  readonly progress: Progress;
}

/** Failures specific to the node's route or credentials, where saving through this machine may work. */
const anotherWay = new Set<Reason>([
  'store-unreachable',
  'store-credentials-missing',
  'store-credentials-refused',
  'store-host-key',
  'store-certificate',
  'unknown-request',
]);

async function byItsAgent(save: SaveIntoStore, parts: Parts): Promise<SavedInStore> {
  const { found, seal, flags } = save;
  const { connection, node, outside, progress } = parts;
  const { terminal, signal } = save.parts.context;
  try {
    const withPki = flags.withPki === true;
    const asked = { connection, node, choice: found.choice, seal, withPki, outside: await outside };
    return await requestBackup({ ...asked, progress, signal });
  } catch (thrown) {
    if (!(thrown instanceof Failure) || !anotherWay.has(thrown.reason) || flags.withPki === true) throw thrown;
    progress.wait(`trying ${found.title} from this machine`);
    const store = await openStoreDirectly(found.openable, signal);
    if (store instanceof Failure) throw thrown;
    await store.close();
    terminal.note(`${node.name} cannot reach ${found.title} (${thrown.why ?? thrown.what}); saving via this machine`);
    return await byThisMachine(save, parts);
  }
}

/** Saves to a plain file in a private folder first, so that its keys can be counted before it is sealed. */
async function byThisMachine(
  save: SaveIntoStore,
  { connection, node, outside, progress }: Parts,
): Promise<SavedInStore> {
  const { found } = save;
  const { signal } = save.parts.context;
  const store = await openStoreDirectly(found.openable, signal);
  if (store instanceof Failure) throw store;
  await using opened = new AsyncDisposableStack();
  opened.defer(() => store.close());
  const folder = opened.use(await PrivateTempDirectory.create(0));
  const { file, manifest } = await saveSnapshot({
    connection,
    node,
    outside,
    progress,
    signal,
    file: folder.file('snapshot.db'),
    replace: false,
  });
  progress.wait('counting its keys');
  const keys = await liveKeysIn(file, signal);
  progress.wait(`saving it to ${found.title}`);
  const put = await uploadSnapshotToStore({
    store,
    file,
    signal,
    manifest: { ...manifest, keys },
    ...(save.fileName === undefined ? {} : { name: save.fileName, replace: save.flags.force === true }),
    seal: save.seal,
    signer: await loadSigningCredentials(save.parts),
    onBytes: (doneBytes) => progress.bytes(doneBytes, manifest.sizeBytes),
    onVerify: () => progress.wait('checking that the store has it'),
  });
  // A user-named file isn't in a dedicated backup folder, so leave no README.
  if (save.fileName === undefined) await ensureReadme(store, signal);
  return put;
}

async function liveKeysIn(file: string, signal: AbortSignal): Promise<number> {
  await using source = await openFile(file);
  return (await readStatus(source, { signal })).liveKeys;
}

/**
 * Requires encryption when saving the PKI and service account keys, which give full control of the cluster.
 * @throws {Failure} `pki-needs-encryption`, exit code 2.
 */
function requireEncryption({ flags, seal }: SaveIntoStore): void {
  if (flags.withPki !== true || seal.encryptTo.length > 0) return;
  throw wrongUsageFailure({
    reason: 'pki-needs-encryption',
    what: '--with-pki stores private keys, so it requires encryption',
    next: advise`add --encrypt-to age1...; to create a key and print its public key: $ age-keygen -o key.txt`,
  });
}

/** The failure for --with-pki with a local directory. Refusing is better than silently omitting the PKI. */
function pkiStaysOnNodes(): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: '--with-pki cannot save to a directory on this machine',
    why: 'a node encrypts and stores its private keys itself, so that they pass through no other machine',
    next: advise`$ kubectl etcd snapshot save --store NAME --with-pki; then copy the snapshot and its recovery bundle from that store: $ kubectl etcd snapshot copy latest --store NAME ./`,
  });
}

function sizes({ sizeBytes }: SnapshotManifest, storedBytes: number): string {
  return storedBytes === sizeBytes
    ? formatSize(sizeBytes)
    : `${formatSize(sizeBytes)}, ${formatSize(storedBytes)} stored`;
}

function verifiedText({ verified }: SnapshotManifest): string {
  return verified === undefined ? 'not verified' : `verified (${verified.how})`;
}
