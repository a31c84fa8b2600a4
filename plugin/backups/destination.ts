/** Gathers what is known about the store that a command writes to, and lets `chooseEncoding` decide. */
import * as v from 'valibot';
import {
  chooseEncoding,
  describeDestination,
  hasSameRecipients,
  type EncodingDefinitions,
  type EncodingSettings,
} from '../../core/backup/encoding.ts';
import { schedulesReply } from '../../core/backup/messages.ts';
import { backupPath, storePath } from '../../core/backup/paths.ts';
import { storesReply } from '../../core/backup/store-messages.ts';
import { catchFailure, exitCode, Failure, refusalFailure } from '../../core/failure.ts';
import type { BackupEncodingOptions } from '../../core/seal/seal.ts';
import type { SnapshotManifest } from '../../core/snapshot/manifest.ts';
import { parseBackupFileName } from '../../core/snapshot/store-names.ts';
import { storeDefinition } from '../../core/store/definition.ts';
import { parseStoreUrl } from '../../core/store/parse-store-url.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import { resolveAccessFile } from '../connect/find-access.ts';
import { connectToStore, type ResolvedStore, type StoreConnections, type StoreContext } from '../stores/reach-store.ts';
import type { StoreConnection } from '../stores/reached-store.ts';

/**
 * The encoding of a snapshot that a command writes to `target`. The agents' definitions decide, or else the access
 * file's. Without a definition that is known to be current, the store's newest backups are checked too. A key is never
 * taken from them, because anyone who can write to the store could plant one.
 * @param stores the open store, if the caller has it.
 * @throws {Failure} `store-is-encrypted`, `store-has-several-keys`; exit code 5.
 */
export async function chooseEncodingFor(
  target: ResolvedStore,
  options: { readonly wish: EncodingSettings; readonly parts: StoreContext; readonly stores?: StoreConnections },
): Promise<BackupEncodingOptions> {
  const { wish, parts } = options;
  const { terminal } = parts.context;
  const known = await loadEncodingDefinitions(parts);
  const { store, others } = describeDestination(target.definition ?? target.openable, known);
  const encoding = chooseEncoding(wish, store, others);
  if (wish.encryptTo !== undefined) return encoding;
  const holder = others.find(({ encryptTo }) => hasSameRecipients(encryptTo, encoding.encryptTo));
  if (holder !== undefined && (target.definition?.encryptTo ?? []).length === 0)
    terminal.note(`Encrypting to the key of ${holder.title}: ${holder.encryptTo.join(', ')}`);
  if (store !== undefined && known.isCurrent) return encoding;

  const encrypted = (await lookInto(target, options)).filter(({ manifest }) => recipientsIn(manifest).length > 0);
  const [newest] = encrypted;
  if (newest === undefined) return encoding;
  const recipients = recipientsIn(newest.manifest);
  const found = `${newest.name} is encrypted to ${recipients.join(', ')}`;
  if (encoding.encryptTo.length > 0) {
    if (!hasSameRecipients(recipients, encoding.encryptTo))
      terminal.note(
        `warning: the access file's key for ${target.title} may be outdated: ${found}. To choose the key, pass --encrypt-to age1...`,
      );
    return encoding;
  }
  // A user's own directory may well hold both kinds, unless a schedule fills it.
  const isOwnFolder =
    parseStoreUrl(target.openable.url).kind === 'file' &&
    encrypted.every(({ manifest }) => manifest.schedule === undefined);
  if (!isOwnFolder)
    throw refusalFailure({
      reason: 'store-is-encrypted',
      what: `${target.title} holds encrypted backups, and this snapshot would be stored there unencrypted`,
      why: found,
      next: 'add --encrypt-to age1... with your public key, or --no-encryption to store every Secret in plain text',
    });
  terminal.note(`warning: this snapshot is not encrypted, although ${found}`);
  return encoding;
}

export function recipientsIn({ stored }: SnapshotManifest): readonly string[] {
  return stored?.encryptTo ?? [];
}

const storeSettings = v.pick(storeDefinition, ['name', 'url', 'options', 'encryptTo', 'compress', 'removed']);

/** Asks only for what every role may read. `isCurrent` is false if no agent answered. */
async function loadEncodingDefinitions({
  open,
  flags,
  context: { signal, environment },
}: StoreContext): Promise<EncodingDefinitions & { readonly isCurrent: boolean }> {
  const decoded = (records: readonly unknown[]) =>
    records.flatMap((record) => (v.is(storeSettings, record) && record.removed !== true ? [record] : []));
  try {
    const reach = await open();
    const [{ stores }, { schedules }] = await Promise.all([
      askAnyAgent(reach, { target: storePath.stores, schema: storesReply }, signal),
      askAnyAgent(reach, { target: backupPath.schedules, schema: schedulesReply }, signal),
    ]);
    return { stores: decoded(stores), schedules, isCurrent: true };
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    const file = await resolveAccessFile(flags.access, flags, environment).catch(() => undefined);
    return { stores: decoded(file?.access.stores ?? []), schedules: [], isCurrent: false };
  }
}

/** A store that can't be listed may still accept the snapshot, so a failure here is only a warning. */
async function lookInto(
  target: ResolvedStore,
  { parts, stores }: { readonly parts: StoreContext; readonly stores?: StoreConnections },
): Promise<readonly RecentBackup[]> {
  const { terminal, signal } = parts.context;
  const look = async () => {
    await using opened = new AsyncDisposableStack();
    return await listRecentBackups(stores ?? opened.use(await connectToStore(target, parts)), signal);
  };
  const found = await catchFailure(look());
  signal.throwIfAborted();
  if (!(found instanceof Failure)) return found;
  // The write itself reports a wrong URL.
  if (found.exit !== exitCode.usage)
    terminal.note(`warning: cannot check whether the backups in ${target.title} are encrypted: ${found.what}`);
  return [];
}

export interface RecentBackup {
  readonly store: StoreConnection;
  readonly name: string;
  readonly modifiedAt: string;
  readonly manifest: SnapshotManifest;
}

/** More than one, so that a single unencrypted snapshot doesn't hide that the store encrypts. */
const recentCount = 8;

/**
 * The backups that were stored last, newest first. Skips files that a user named, and nodes that don't answer.
 * @param isWanted the list goes further back until it has such a backup.
 * @throws {Failure} the store's, if it can't be listed on any node.
 */
export async function listRecentBackups(
  { all }: StoreConnections,
  signal: AbortSignal,
  isWanted: (backup: RecentBackup) => boolean = () => true,
): Promise<RecentBackup[]> {
  const recentIn = async (store: StoreConnection) => {
    const found: RecentBackup[] = [];
    let hasWanted = false;
    for await (const entry of store.list(signal)) {
      if (entry.kind !== 'snapshot' || parseBackupFileName(entry.name) === undefined) continue;
      const backup = { ...entry, store };
      found.push(backup);
      hasWanted ||= isWanted(backup);
      if (hasWanted && found.length >= recentCount) break;
    }
    return found;
  };
  const lists = await Promise.all(all.map((store) => catchFailure(recentIn(store))));
  if (lists.every((list) => list instanceof Failure)) for (const failure of lists) throw failure;
  return lists
    .flatMap((list) => (list instanceof Failure ? [] : list))
    .sort((one, other) => Date.parse(other.modifiedAt) - Date.parse(one.modifiedAt));
}
