/**
 * Decides how to encrypt and compress a snapshot. Gathers the destination store's settings and passes them to
 * `chooseEncoding`.
 */
import * as v from 'valibot';
import {
  chooseEncoding,
  describeDestination,
  hasSameRecipients,
  isEncryptionTurnedOff,
  type EncodingDefinitions,
  type EncodingSettings,
} from '../../core/backups/encoding.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import {
  catchFailure,
  exitCode,
  Failure,
  refusalFailure,
  advise,
  wrongUsageFailure,
} from '../../core/base/errors/failure.ts';
import type { BackupEncodingOptions } from '../../core/backups/seal/seal.ts';
import type { SnapshotManifest, NamedBackup } from '../../core/data/snapshot/manifest.ts';
import { parseBackupFileName } from '../../core/data/snapshot/store-names.ts';
import { storeDefinition } from '../../core/backups/store/definition.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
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

/**
 * Chooses the encoding of a snapshot that a command writes to `target`. Uses the agents' store definitions, or the
 * access file's if no agent answers. Also checks the store's newest backups, unless an up-to-date definition has a key
 * or turns encryption off. We never adopt a key from those backups, because anyone who can write to the store could
 * plant one.
 * @param stores the open store, if the caller has it.
 * @throws {Failure} `store-is-encrypted`, `store-has-several-keys`; exit code 5.
 */
export async function chooseEncodingFor(
  target: ResolvedStore,
  options: {
    readonly encoding: EncodingSettings;
    readonly storeContext: StoreContext;
    readonly stores?: StoreConnections;
  },
): Promise<BackupEncodingOptions> {
  const { encoding: requestedEncoding, storeContext } = options;
  const { terminal } = storeContext.context;
  const definitions = await loadEncodingDefinitions(storeContext);
  const { store, otherKeyHolders } = describeDestination(target.definition ?? target.config, definitions);
  const encoding = chooseEncoding(requestedEncoding, store, otherKeyHolders);
  if (requestedEncoding.encryptTo !== undefined) return encoding;
  const keyHolder = otherKeyHolders.find(({ encryptTo }) => hasSameRecipients(encryptTo, encoding.encryptTo));
  if (keyHolder !== undefined && (target.definition?.encryptTo ?? []).length === 0) {
    terminal.note(`Encrypting to the key of ${keyHolder.title}: ${keyHolder.encryptTo.join(', ')}`);
  }
  if (encoding.encryptTo.length === 0) {
    const isTurnedOff = definitions.isCurrent && isEncryptionTurnedOff(target.definition ?? target.config, definitions);
    if (!isTurnedOff) await refusePlainAmongEncrypted(target, { ...options, what: 'this snapshot' });
  } else if (store === undefined || !definitions.isCurrent) {
    const [newestBackup] = await findEncryptedBackups(target, options);
    if (newestBackup !== undefined && !hasSameRecipients(recipientsIn(newestBackup.manifest), encoding.encryptTo)) {
      terminal.note(
        `warning: the access file's key for ${target.title} may be outdated: ${describeKeyOf(newestBackup)}. To choose the key, pass --encrypt-to age1...`,
      );
    }
  }
  return encoding;
}

interface StoreLookupOptions {
  readonly storeContext: StoreContext;
  /** The open store, if the caller has it. */
  readonly stores?: StoreConnections | undefined;
}

/**
 * Call before writing unencrypted backups, unless the user passed `--no-encryption`. A store may hold encrypted backups
 * even if its definition has no key: the definition may use another name for the same server, or belong to a second
 * installation.
 * @param options.what what would be stored, for the message.
 * @throws {Failure} `store-is-encrypted`, exit code 5, if one of the store's newest backups is encrypted.
 */
export async function refusePlainAmongEncrypted(
  target: ResolvedStore,
  options: StoreLookupOptions & { readonly what: string },
): Promise<void> {
  const encryptedBackups = await findEncryptedBackups(target, options);
  const [newestBackup] = encryptedBackups;
  if (newestBackup === undefined) return;
  // A user's local directory may well mix encrypted and plain backups, so only warn, unless a schedule writes there.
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
  options.storeContext.context.terminal.note(
    `warning: ${options.what} is not encrypted, although ${describeKeyOf(newestBackup)}`,
  );
}

export function describeKeyOf({ name, manifest }: RecentBackup): string {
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
 * Returns those of the store's newest backups that are encrypted, newest first. A store that can't be listed may still
 * accept a snapshot, so a failure here is only a warning.
 */
export async function findEncryptedBackups(
  target: ResolvedStore,
  { storeContext, stores }: StoreLookupOptions,
): Promise<readonly RecentBackup[]> {
  const { terminal, signal } = storeContext.context;
  const listBackups = async () => {
    const isOpen = stores?.all.every(({ node }) => node === undefined) === true;
    const connection = target.definition === undefined || isOpen ? undefined : await catchFailure(storeContext.open());
    if (connection !== undefined && !(connection instanceof Failure)) {
      return await listRecentWithTimeout(connectThroughAgents(target, connection), signal);
    }
    await using cleanup = new AsyncDisposableStack();
    return await listRecentBackups(stores ?? cleanup.use(await connectToStore(target, storeContext)), signal);
  };
  const backups = await catchFailure(listBackups());
  signal.throwIfAborted();
  if (!(backups instanceof Failure)) return backups.filter(({ manifest }) => recipientsIn(manifest).length > 0);
  // Don't warn about an invalid URL: the write that follows reports it.
  if (backups.exit !== exitCode.usage) {
    terminal.note(`warning: cannot check whether the backups in ${target.title} are encrypted: ${backups.what}`);
  }
  return [];
}

/** Kept short, so that an unreachable store or node doesn't delay a command that can work without it. */
const listTimeoutMs = 3_000;

/**
 * Like `listRecentBackups`, but ignores agents that don't reply in time. For a shared store, the first reply is enough.
 */
async function listRecentWithTimeout({ all }: StoreConnections, signal: AbortSignal): Promise<RecentBackup[]> {
  const abortOnFirstReply = new AbortController();
  using deadline = new Deadline(listTimeoutMs, AbortSignal.any([signal, abortOnFirstReply.signal]));
  const listStore = async (store: StoreConnection) => {
    try {
      const backups = await listRecentBackups({ all: [store] }, deadline.signal);
      if (store.node === undefined) abortOnFirstReply.abort();
      return backups;
    } catch (error) {
      if (!deadline.signal.aborted) throw error;
      throw new Failure({ reason: 'store-unreachable', what: `no answer within ${listTimeoutMs / 1000} s` });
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
