import { mkdir, stat } from 'node:fs/promises';
import { join, basename, dirname, resolve, sep } from 'node:path';
import { inLines } from '../../../core/advice.ts';
import { chooseEncoding, type EncodingSettings } from '../../../core/backup/encoding.ts';
import { parseBackupEncodingFlags } from '../../../core/backup/flags/seal-flags.ts';
import { storePath } from '../../../core/backup/paths.ts';
import { ensureReadme } from '../../../core/backup/readme.ts';
import { storesReply } from '../../../core/backup/store-messages.ts';
import { readStatus } from '../../../core/database/status.ts';
import { wrongUsageFailure, wrongUsage, advise, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import { once } from '../../../core/once.ts';
import type { Reason } from '../../../core/reasons.ts';
import type { BackupEncodingOptions } from '../../../core/seal/seal.ts';
import type { SnapshotManifest, NamedBackup } from '../../../core/snapshot/manifest.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { isUrl, storeNamePattern } from '../../../core/store/store-name.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import { describeApiServerView } from '../../cluster/not-installed.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { isPrivateMountError, privateMountAdvice } from '../../connect/container-nodes.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { glyphs } from '../../report/glyphs.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize, formatFileTimestamp } from '../../report/units.ts';
import type { SalvageContext } from '../../salvage/find-remains.ts';
import { salvageNode } from '../../salvage/salvage-node.ts';
import { requireExactSalvage, writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import { parseStoreLocation, type StoreLocation } from '../../stores/place.ts';
import { findStore, type ResolvedStore, openStoreDirectly } from '../../stores/store-connections.ts';
import type { NodeCall } from '../../transfer/on-node.ts';
import { chooseEncodingFor } from '../destination.ts';
import { requestBackup } from './ask-for-backup.ts';
import type { SaveFlags } from './flags.ts';
import { saveFromUndamagedMember } from './from-sound-member.ts';
import { uploadSnapshotToStore, loadSigningCredentials } from './put-into-store.ts';
import { saveSnapshot, type SaveResult, requireUnusedPath } from './save.ts';
import { warnAboutSnapshotSource, warnIfSnapshotUnconfirmed } from './unconfirmed.ts';

/** `snapshot save`: chooses a member and a destination, saves, and prints the result. */
export async function runSave(
  options: CommandInput<SaveFlags> & {
    /** A store's name or URL, or a local path. */
    readonly to: string | undefined;
  },
): Promise<ExitCode> {
  const { to, flags, context } = options;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const parts = { flags, context, open: once(async () => requireAgents(await options.open())) };
  const target = await resolveSaveTarget(to, { flags, encoding, parts });
  if (flags.allowDamaged === true && (target.kind === 'store' || flags.from === undefined))
    throw wrongUsage(
      '--allow-damaged saves one member to a plain file',
      advise`$ kubectl etcd snapshot save --node NODE --allow-damaged FILE`,
    );
  if (flags.stopped === true && (target.kind === 'store' || flags.allowDamaged === true || flags.etcd !== undefined))
    throw wrongUsage(
      "--stopped saves a member of the API server's etcd to a plain, sound file",
      advise`$ kubectl etcd snapshot save --stopped FILE`,
    );
  if (target.kind !== 'store') return await saveIntoFile({ target, parts, flags, format });
  // Agents save only the cluster's main etcd to stores.
  if (flags.etcd !== undefined && target.fileName === undefined)
    throw wrongUsage('--etcd saves to a file on this machine', advise`$ kubectl etcd snapshot save --etcd WHICH FILE`);
  return await saveSnapshotToStore({ ...target, parts, flags, format });
}

/** Advises a flag instead of a whole command, which would lack the user's destination and encryption. */
function requireAgents(connection: ClusterConnection): ClusterConnection {
  const { apiServerView: view } = connection;
  if (view === undefined) return connection;
  const flag = view.whyNoPods === null ? '--temporary-pods' : '--ssh root@NODE';
  throw new Failure({
    reason: 'no-agents',
    what: 'there is no agent on any control-plane node',
    why: describeApiServerView(view).join('\n'),
    next: isPrivateMountError(view.whyNoPods)
      ? inLines(privateMountAdvice)
      : advise`to save without installing anything, add ${flag}\nor install the agents: $ kubectl etcd install`,
  });
}

interface SaveCommand {
  readonly parts: CommandInput<ClusterAccessFlags>;
  readonly flags: SaveFlags;
  readonly format: 'table' | 'json' | 'yaml' | 'name';
}

async function saveIntoFile({
  target,
  parts,
  flags,
  format,
}: SaveCommand & { readonly target: Exclude<SaveTarget, { kind: 'store' }> }): Promise<ExitCode> {
  const { terminal, signal } = parts.context;
  const begunMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await parts.open();
  const file =
    target.kind === 'file'
      ? target.file
      : // A kubeconfig may name a cluster by its URL, with slashes.
        join(
          target.folder ?? '',
          `${connection.cluster.name.replaceAll('/', '-')}-${formatFileTimestamp(new Date())}.db`,
        );
  // Create the folder as a directory store would. Path errors are reported when the file is created.
  if (target.kind === 'folder' && target.folder !== undefined)
    await mkdir(target.folder, { mode: 0o700 }).catch(() => undefined);
  progress.wait('choosing a member');
  const { force: replace = false, allowDamaged = false } = flags;
  const saved =
    flags.stopped === true
      ? await saveSnapshotFromDataDir({ file, replace, node: flags.from }, { ...parts, progress })
      : await saveFromUndamagedMember({ connection, from: flags.from, context: parts.context }, (node) => {
          const outside = flags.from === undefined ? undefined : whyMemberOutsideCluster(connection, node, signal);
          return saveSnapshot({ connection, node, file, replace, allowDamaged, outside, progress, signal });
        });
  progress.end();

  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ file: saved.file, ...saved.manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [saved.file]));
  else terminal.print(sentence(saved, performance.now() - begunMs));
  warnAboutSnapshotSource(terminal, saved.manifest);
  if (flags.stopped !== true) warnIfSnapshotUnconfirmed(terminal, saved.manifest);
  return exitCode.done;
}

function sentence({ file, manifest }: Pick<SaveResult, 'file' | 'manifest'>, tookMs: number): string {
  const { sizeBytes, revision, sha256 } = manifest;
  return `Saved ${file}   ${formatSize(sizeBytes)}, revision ${revision}, sha256 ${sha256.slice(0, 6)}${glyphs.ellipsis}   ${formatDuration(tookMs)}\n`;
}

/** Saves a stopped member, including the writes that are only in its log. @throws {Failure} `salvage-inexact`. */
async function saveSnapshotFromDataDir(
  { file, replace, node }: { readonly file: string; readonly replace: boolean; readonly node: string | undefined },
  parts: Omit<SalvageContext, 'held'>,
): Promise<Pick<SaveResult, 'file' | 'manifest'>> {
  const { progress, context } = parts;
  await requireUnusedPath(file, replace);
  await using held = new AsyncDisposableStack();
  const salvaged = await salvageNode({ node, donors: [], isOfMemberOnly: true }, { ...parts, held });
  requireExactSalvage(
    salvaged,
    advise`to save what there is: $ kubectl etcd salvage --node ${salvaged.name} --to ${file}`,
  );
  const { cluster } = await parts.open();
  const manifest = await writeSalvagedSnapshot(salvaged, { file, replace, cluster, progress, signal: context.signal });
  progress.end();
  context.terminal.note(`warning: ${salvaged.name} is stopped, so other members may have later writes`);
  return { file, manifest };
}

// Decides where `snapshot save` puts a snapshot, and in which form. Encryption flags don't affect the destination.

type SaveTarget =
  /** `fileName` is the user's choice. Without it, the name is generated. */
  | ({ readonly kind: 'store' } & Pick<SaveIntoStore, 'found' | 'seal' | 'fileName'>)
  /** A plain file, as etcd writes it. */
  | { readonly kind: 'file'; readonly file: string }
  /** A plain file in this folder; undefined means the current one. */
  | { readonly kind: 'folder'; readonly folder: string | undefined };

/**
 * Resolves a store's name, a URL or a path. A path that doesn't exist is a file unless it ends in a slash, because
 * scripts save to dated names and then open them.
 * @throws {Failure} `wrong-usage`, `bad-file-name`, exit code 2; `file-exists`, exit code 5; as `chooseEncodingFor`.
 */
async function resolveSaveTarget(
  to: string | undefined,
  {
    flags,
    encoding,
    parts,
  }: {
    readonly flags: SaveFlags;
    readonly encoding: EncodingSettings;
    readonly parts: CommandInput<ClusterAccessFlags>;
  },
): Promise<SaveTarget> {
  const inStore = async (place: StoreLocation) => {
    using _ = new Progress(parts.context.terminal, 'connecting to the cluster');
    const found = await findStore(place, parts);
    return { kind: 'store', found, seal: await chooseEncodingFor(found, { encoding, parts }) } as const;
  };
  if (flags.store !== undefined) {
    if (to === undefined) return await inStore(parseStoreLocation(flags.store));
    throw wrongUsage('choose one destination: a file or --store', advise`$ kubectl etcd snapshot save --store NAME`);
  }
  if (to === '' || to === '-')
    throw wrongUsageFailure({
      reason: 'bad-file-name',
      what: `a snapshot needs a file, not "${to}"`,
      next: advise`name a file: $ kubectl etcd snapshot save FILE`,
    });
  if (to !== undefined && isUrl(to)) return await inStore({ kind: 'url', url: to });
  if (to !== undefined && storeNamePattern.test(to) && (await isStore(to, parts)))
    return await inStore({ kind: 'name', name: to });
  const isSealed = (flags.encryptTo ?? []).length > 0 || flags.compress !== undefined || flags.withPki === true;
  if (to === undefined || (await isFolder(to))) {
    if (isSealed) return await inStore({ kind: 'url', url: resolve(to ?? '.') });
    // A named folder may be an encrypting store. The root directory is never a store, and the rescue flags write only
    // plain files.
    const isPlain =
      to === undefined || dirname(resolve(to)) === resolve(to) || flags.stopped === true || flags.allowDamaged === true;
    const store = isPlain ? undefined : await inStore({ kind: 'url', url: resolve(to) });
    return store !== undefined && store.seal.encryptTo.length > 0 ? store : { kind: 'folder', folder: to };
  }
  if (!isSealed) return { kind: 'file', file: to };
  await requireUnusedPath(to, flags.force === true);
  const found = await findStore({ kind: 'url', url: dirname(resolve(to)) }, parts);
  return { kind: 'store', found, seal: chooseEncoding(encoding, undefined), fileName: basename(to) };
}

async function isStore(name: string, parts: CommandInput<ClusterAccessFlags>): Promise<boolean> {
  using progress = new Progress(parts.context.terminal, 'connecting to the cluster');
  const request = { target: storePath.stores, schema: storesReply };
  const { stores: known } = await askAnyAgent(await parts.open(), request, parts.context.signal);
  const stores = known.map((store) => store.name);
  progress.end();
  if (stores.includes(name)) return true;
  if (stores.length > 0)
    parts.context.terminal.note(
      `warning: there is no store named ${name} (defined: ${stores.join(', ')}); saving to the file ./${name}`,
    );
  return false;
}

async function isFolder(path: string): Promise<boolean> {
  const found = await stat(resolve(path)).catch(() => undefined);
  if (found !== undefined) return found.isDirectory();
  return path.endsWith('/') || path.endsWith(sep);
}

interface SaveIntoStore extends SaveCommand {
  readonly found: ResolvedStore;
  /** A user-chosen name in a local directory. */
  readonly fileName?: string;
  readonly seal: BackupEncodingOptions;
}

interface SavedInStore extends NamedBackup {
  readonly storedBytes: number;
}

/** Saves straight from the node if it can reach the store, and otherwise through this machine. */
async function saveSnapshotToStore(save: SaveIntoStore): Promise<ExitCode> {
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

interface Parts extends Omit<NodeCall, 'signal'> {
  readonly outside: Promise<string | undefined>;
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
