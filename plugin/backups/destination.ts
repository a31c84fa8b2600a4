/** Decides how to encrypt and compress a snapshot that a command writes, from the settings and content of its store. */
import * as v from 'valibot';
import {
  chooseEncoding,
  defaultEncryption,
  hasSameRecipients,
  type EncodingDefinitions,
  type EncodingSettings,
} from '../../core/backups/encoding.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { catchFailure, Failure, refusalFailure, advise, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import type { BackupEncodingOptions } from '../../core/backups/seal/seal.ts';
import type { SnapshotManifest, NamedBackup } from '../../core/data/snapshot/manifest.ts';
import { parseBackupFileName } from '../../core/data/snapshot/store-names.ts';
import { storeDefinition } from '../../core/backups/store/definition.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { storesAt } from '../../core/backups/store/same-location.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import { resolveAccessFile } from '../connect/find-access.ts';
import {
  connectThroughAgents,
  connectToStore,
  type ResolvedStore,
  type StoreConnections,
  type StoreContext,
} from '../stores/store-connections.ts';
import type { StoreConnection } from '../stores/store-connection.ts';
import { chooseRecipients } from './choose-key.ts';

/**
 * Chooses the encoding of a snapshot that a command writes to `target`. Uses the agents' definitions, or the access
 * file's if no agent answers. Unless an up-to-date definition settles the matter, also checks the store's newest
 * backups. We never adopt a key from those backups, because anyone who can write to the store could plant one.
 * @throws {Failure} `store-is-encrypted`, exit code 5; the failures of `chooseRecipients`; the store's failure.
 */
export async function chooseEncodingFor(
  target: ResolvedStore,
  options: StoreLookupOptions & {
    readonly encoding: EncodingSettings;
    /** True if the snapshot comes from an encrypted backup, which an old store without a key must not decrypt. */
    readonly wasEncrypted?: boolean;
  },
): Promise<BackupEncodingOptions> {
  const { encoding: requested, storeContext } = options;
  const { context } = storeContext;
  const { definition, title } = target;
  const destination = definition ?? target.config;
  const { isCurrent, ...known } = await loadEncodingDefinitions(storeContext);
  const isListed = definition === undefined || known.stores.some(({ name }) => name === definition.name);
  const stores = isListed ? known.stores : [...known.stores, definition];
  const storesThere = storesAt(destination, stores);
  const { compress } = chooseEncoding(requested, definition ?? storesThere[0]);
  if (requested.encryptTo !== undefined) return { compress, encryptTo: requested.encryptTo };

  // The access file's other keys may have been withdrawn, or belong to another cluster than `--endpoints` names.
  const definitions = isCurrent ? { ...known, stores } : { stores: storesThere, schedules: [] };
  const decision = defaultEncryption(destination, definitions, { continuesBackups: options.wasEncrypted !== true });
  const encryptTo = await chooseRecipients(decision, definition === undefined ? title : `store ${title}`, context);
  if (decision.kind === 'tolerated' || (decision.kind === 'plain' && !isCurrent)) {
    await refusePlainAmongEncrypted(target, { ...options, what: 'this snapshot' });
  }
  if (decision.kind === 'key' && !isCurrent) {
    const [newestBackup] = await findEncryptedBackups(target, options);
    if (newestBackup !== undefined && !hasSameRecipients(recipientsIn(newestBackup.manifest), encryptTo)) {
      context.terminal.doubt(
        `the access file's key for ${title} may be outdated: ${describeKeyOf(newestBackup)}. To choose the key, pass --encrypt-to age1...`,
      );
    }
  }
  return { compress, encryptTo };
}

interface StoreLookupOptions {
  readonly storeContext: StoreContext;
  /** The open store, if the caller has it. */
  readonly stores?: StoreConnections | undefined;
}

/**
 * Call before writing plain text that the user hasn't chosen with `--no-encryption`. A store may hold encrypted backups
 * even if its definition has no key: the definition may use another name for the same server, or belong to a second
 * installation.
 * @param options.what what would be stored, for the message.
 * @throws {Failure} `store-is-encrypted`, exit code 5, if one of the store's newest backups is encrypted; the
 * store's failure, if that can't be checked.
 */
export async function refusePlainAmongEncrypted(
  target: ResolvedStore,
  options: StoreLookupOptions & { readonly what: string },
): Promise<void> {
  const encryptedBackups = await findEncryptedBackups(target, options);
  const [newestBackup] = encryptedBackups;
  if (newestBackup === undefined) return;
  // A user's local directory may well mix encrypted and plain backups, so allow that, unless a schedule writes there.
  const isPersonalDirectory =
    parseStoreUrl(target.config.url).kind === 'file' &&
    encryptedBackups.every(({ manifest }) => manifest.schedule === undefined);
  if (!isPersonalDirectory) {
    throw refusalFailure({
      reason: 'store-is-encrypted',
      what: `${target.title} holds encrypted backups, and ${options.what} would be stored there unencrypted`,
      why: describeKeyOf(newestBackup),
      next: 'add --encrypt-to age1... with your public key, or --no-encryption to store every Secret in plain text',
    });
  }
  options.storeContext.context.terminal.note(`Not encrypting ${options.what}, although ${describeKeyOf(newestBackup)}`);
}

function describeKeyOf({ name, manifest }: RecentBackup): string {
  return `${name} is encrypted to ${recipientsIn(manifest).join(', ')}`;
}

export function recipientsIn({ stored }: SnapshotManifest): readonly string[] {
  return stored?.encryptTo ?? [];
}

const storeSettingsSchema = v.pick(storeDefinition, ['name', 'url', 'options', 'encryptTo', 'compress', 'removed']);

/**
 * Loads the store and schedule definitions, using only requests that every role may make. If no agent answers, falls
 * back to the access file and sets `isCurrent` to false.
 */
async function loadEncodingDefinitions({
  open,
  flags,
  context: { signal, environment },
}: StoreContext): Promise<EncodingDefinitions & { readonly isCurrent: boolean }> {
  const decodeStores = (records: readonly unknown[]) =>
    records.flatMap((record) => (v.is(storeSettingsSchema, record) && record.removed !== true ? [record] : []));
  try {
    const connection = await open();
    const [{ stores }, { schedules }] = await Promise.all([
      askAnyAgent(connection, storeApi.list.request(), signal),
      askAnyAgent(connection, scheduleApi.list.request(), signal),
    ]);
    return { stores: decodeStores(stores), schedules, isCurrent: true };
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    const file = await resolveAccessFile(flags.access, flags, { environment, signal }).catch(() => undefined);
    return { stores: decodeStores(file?.access.stores ?? []), schedules: [], isCurrent: false };
  }
}

/**
 * Returns those of the store's newest backups that are encrypted, newest first.
 * @throws {Failure} if the store can't be listed now. One that forbids listing counts as empty, because it never will
 * be listed and still accepts backups. So does a broken local directory, which the write that follows reports.
 */
async function findEncryptedBackups(
  target: ResolvedStore,
  { storeContext, stores }: StoreLookupOptions,
): Promise<readonly RecentBackup[]> {
  const { signal } = storeContext.context;
  const listThroughAgents = async () =>
    await listRecentInTime(target, connectThroughAgents(target, await storeContext.open()), signal);
  const listFromHere = async () => {
    await using cleanup = new AsyncDisposableStack();
    return await listRecentInTime(target, stores ?? cleanup.use(await connectToStore(target, storeContext)), signal);
  };
  // Ask the agents first, because this machine may not reach a store that was defined for the nodes.
  const isOpen = stores?.all.every(({ node }) => node === undefined) === true;
  const fromAgents = target.definition === undefined || isOpen ? undefined : await catchFailure(listThroughAgents());
  const isSettled = fromAgents !== undefined && !(fromAgents instanceof Failure && fromAgents.reason !== 'store-hangs');
  const backups = isSettled ? fromAgents : await catchFailure(listFromHere());
  signal.throwIfAborted();
  if (!(backups instanceof Failure)) return backups.filter(({ manifest }) => recipientsIn(manifest).length > 0);
  const isForbidden = [fromAgents, backups].some((one) => one instanceof Failure && one.reason === 'store-forbidden');
  const isLocal = parseStoreUrl(target.config.url).kind === 'file';
  if (isForbidden || (isLocal && backups.reason !== 'store-hangs')) return [];
  throw backups;
}

const listTimeoutMs = 120_000;
/** How long the other nodes get once one has listed its directory, so that a hung node doesn't delay a backup. */
const otherNodesTimeoutMs = 3_000;

/** Like `listRecentBackups`, with a time limit. For a shared store, the first reply is enough. */
async function listRecentInTime(
  { title }: ResolvedStore,
  { all }: StoreConnections,
  signal: AbortSignal,
): Promise<RecentBackup[]> {
  const afterFirstReply = new AbortController();
  using timers = new DisposableStack();
  const deadline = timers.use(new Deadline(listTimeoutMs, AbortSignal.any([signal, afterFirstReply.signal])));
  const listStore = async (store: StoreConnection) => {
    try {
      const backups = await listRecentBackups({ all: [store] }, deadline.signal);
      const waitMs = store.node === undefined ? 0 : otherNodesTimeoutMs;
      timers.adopt(
        setTimeout(() => afterFirstReply.abort(), waitMs),
        clearTimeout,
      );
      return backups;
    } catch (error) {
      if (!deadline.signal.aborted) throw error;
      throw refusalFailure({
        reason: 'store-hangs',
        what: `cannot check whether the backups in ${title} are encrypted`,
        why: `they were not listed within ${listTimeoutMs / 1000} s`,
        next: 'try again, or choose with --encrypt-to age1... or --no-encryption',
      });
    }
  };
  return mergeLists(await Promise.all(all.map((store) => catchFailure(listStore(store)))));
}

export interface RecentBackup extends NamedBackup {
  readonly store: StoreConnection;
  readonly modifiedAt: string;
}

/**
 * How many recent backups to check. With only one, a stray unencrypted snapshot would hide that the others are
 * encrypted.
 */
const recentBackupCount = 8;

/**
 * The most recently stored backups, newest first. Skips files with user-chosen names, and nodes that don't answer.
 * @param isWanted listing continues into older backups until one matches.
 * @throws {Failure} the store's failure, if it can't be listed on any node.
 */
export async function listRecentBackups(
  { all }: Pick<StoreConnections, 'all'>,
  signal: AbortSignal,
  isWanted: (backup: RecentBackup) => boolean = () => true,
): Promise<RecentBackup[]> {
  const listRecentIn = async (store: StoreConnection) => {
    const backups: RecentBackup[] = [];
    let hasMatch = false;
    for await (const entry of store.list(signal)) {
      if (entry.kind !== 'snapshot' || parseBackupFileName(entry.name) === undefined) continue;
      const backup = { ...entry, store };
      backups.push(backup);
      hasMatch ||= isWanted(backup);
      if (hasMatch && backups.length >= recentBackupCount) break;
    }
    return backups;
  };
  return mergeLists(await Promise.all(all.map((store) => catchFailure(listRecentIn(store)))));
}

function mergeLists(lists: readonly (RecentBackup[] | Failure)[]): RecentBackup[] {
  if (lists.every((list) => list instanceof Failure)) for (const failure of lists) throw failure;
  return lists
    .flatMap((list) => (list instanceof Failure ? [] : list))
    .sort((a, b) => Date.parse(b.modifiedAt) - Date.parse(a.modifiedAt));
}

/** The PKI and the service account keys give full control of the cluster, so we never store them unencrypted. */
export function unencryptedPkiFailure(): Failure {
  return wrongUsageFailure({
    reason: 'pki-needs-encryption',
    what: '--with-pki stores private keys, so it requires encryption',
    next: advise`add --encrypt-to age1...; to create a key and print its public key: $ age-keygen -o key.txt`,
  });
}
