import { existsSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { newestVerifiedRestorePoint } from '../../core/backups/assess.ts';
import { allKeyHolders, chooseEncoding, hasSameRecipients } from '../../core/backups/encoding.ts';
import { intervalToCron } from '../../core/backups/flags/schedule-flags.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import {
  wrongUsage,
  advise,
  asFailure,
  isOneOf,
  refusalFailure,
  exitCode,
  Failure,
  wrongUsageFailure,
  type ExitCode,
  catchFailure,
} from '../../core/base/errors/failure.ts';
import { generateAgeIdentity, recipientsOf } from '../../core/backups/seal/new-identity.ts';
import { decryptAndDecompress } from '../../core/backups/seal/unseal.ts';
import type { StoreDefinition } from '../../core/backups/store/definition.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { createDurably } from '../../core/base/files/durable.ts';
import { listRecentBackups, recipientsIn, type RecentBackup } from './destination.ts';
import { runScheduledBackupNow } from './schedule/run-run.ts';
import { runScheduleSet } from './schedule/run-set.ts';
import { runStoreAdd } from './store/run-add.ts';
import { fetchBackupStates } from '../cluster/backup-states.ts';
import { accessDirectory, keyFileExtension, listSavedAgeKeyFiles } from '../connect/agent/access-directory.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../connect/context.ts';
import { readIdentityFile } from '../snapshot-source/identity-file.ts';
import { loadKnownStores } from '../stores/known-stores.ts';
import {
  connectThroughAgents,
  connectToStore,
  toResolvedStore,
  type StoreContext,
} from '../stores/store-connections.ts';

/** The name of both the store and the schedule that `install` creates. */
const mainName = 'main';
const defaultInterval = '2h';

export type BackupFlags = Partial<
  Record<'backupTo' | 'every' | 'credentialsFile' | 'credentialsSecret' | 'backupKey', string>
> & { readonly credentialsEnv?: boolean; readonly encryptTo?: readonly string[]; readonly encryption?: boolean };

/**
 * Validates the backup flags. Call this before installing anything.
 * @throws {Failure} exit code 2
 */
export function checkBackupFlags({ backupTo, every, ...otherFlags }: BackupFlags): void {
  const { credentialsFile, credentialsSecret, credentialsEnv, encryptTo, backupKey } = otherFlags;
  if (backupTo !== undefined) {
    if (parseStoreUrl(backupTo).kind === 'file') throw localStoreFailure(backupTo);
    intervalToCron(every ?? defaultInterval);
    if (backupKey === undefined || (encryptTo === undefined && otherFlags.encryption !== false)) return;
    throw wrongUsage('--backup-key cannot be used with --encrypt-to or --no-encryption', 'omit one of them');
  }
  const backupFlags = [every, credentialsFile, credentialsSecret, credentialsEnv, encryptTo, backupKey];
  if (backupFlags.every((flag) => flag === undefined)) return;
  throw wrongUsage(
    'no destination given for the backups',
    advise`$ kubectl etcd install --backup-to s3://BUCKET/PREFIX --every 2h`,
  );
}

function localStoreFailure(url: string): Failure {
  return wrongUsageFailure({
    reason: 'store-elsewhere',
    what: `${url} is a directory on this machine, but the nodes write the backups`,
    next: `for a directory on the nodes: --backup-to node://${url.startsWith('/') ? url : '/DIR'}`,
  });
}

/**
 * Refuses to create a key for a script that hasn't named its place. Nobody would read where the key is, and it would be
 * lost with the script's home directory. Call this before installing anything on a cluster that has no key yet.
 * @throws {Failure} `store-needs-key`, exit code 5.
 */
export function assertKeyHasPlace(
  flags: BackupFlags,
  {
    clusterName,
    terminal,
    directory = accessDirectory(),
  }: {
    readonly clusterName: string;
    readonly terminal: Pick<CommandContext['terminal'], 'canAsk'>;
    readonly directory?: string;
  },
): void {
  if (flags.backupTo === undefined || choosesEncryption(flags) || terminal.canAsk) return;
  if (existsSync(defaultKeyPath(directory, clusterName))) return;
  throw refusalFailure({
    reason: 'store-needs-key',
    what: 'the backups need a key',
    why: 'without a terminal, install creates a key only in a file that you name, because losing the key loses every backup',
    next: [
      'add --encrypt-to age1... with your public key',
      'or add --backup-key FILE to create a key there, and keep that file',
      'or pass --no-encryption to store every Secret in plain text',
    ],
  });
}

function choosesEncryption({ encryptTo, encryption, backupKey }: BackupFlags): boolean {
  return encryptTo !== undefined || encryption === false || backupKey !== undefined;
}

function defaultKeyPath(directory: string, clusterName: string): string {
  return join(directory, `${clusterName}${keyFileExtension}`);
}

/**
 * Sets up the store, the schedule and encryption, and takes the first backup. If neither the flags nor the cluster have
 * a key, generates one at a terminal, whose only copy is saved beside the access file.
 */
export async function setUpBackups(options: {
  readonly url: string;
  readonly flags: BackupFlags;
  readonly clusterName: string;
  readonly connection: ClusterConnection;
  readonly context: CommandContext;
  /** The directory for the key file. */
  readonly directory?: string;
}): Promise<ExitCode> {
  const { flags, clusterName, connection, context, directory = accessDirectory() } = options;
  const { terminal, signal } = context;
  const { url } = parseStoreUrl(options.url);
  const storeContext = { flags: {}, context, open: () => Promise.resolve(connection) };
  const loadStore = async () => (await loadKnownStores(storeContext)).stores.find((store) => store.name === mainName);
  const loadSchedule = async () => {
    const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
    return schedules.find((schedule) => schedule.name === mainName);
  };

  // Define the store. It gets only the credentials that a flag names, and an existing one is changed only by flags.
  const { stores } = await loadKnownStores(storeContext);
  const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
  const existingStore = stores.find(({ name }) => name === mainName);
  const isSameStore = existingStore?.url === url;
  const { credentialsFile, credentialsSecret, credentialsEnv, encryptTo, backupKey } = flags;
  const credentialFlags = omitUndefined({ credentialsFile, credentialsSecret, credentialsEnv });
  if (existingStore === undefined && isEmpty(credentialFlags)) await assertNodesHaveAccess(url, connection, signal);
  const needsFirstKey =
    existingStore === undefined && !choosesEncryption(flags) && allKeyHolders({ stores, schedules }).length === 0;
  if (needsFirstKey) {
    assertKeyHasPlace({ backupTo: url }, { clusterName, terminal, directory });
    await mkdir(directory, { recursive: true, mode: 0o700 });
  }
  const keyPath = needsFirstKey ? defaultKeyPath(directory, clusterName) : backupKey && resolve(backupKey);
  const keyFile = keyPath === undefined ? undefined : await ensureKeyFile(keyPath, existingStore);
  const isKeyInUse = keyFile !== undefined && existingStore?.encryptTo?.includes(keyFile.recipient) === true;
  const storeFlags = {
    ...credentialFlags,
    ...omitUndefined(encryptTo === undefined && flags.encryption === false ? { encryption: false } : { encryptTo }),
    ...(keyFile === undefined || isKeyInUse ? {} : { encryptTo: [keyFile.recipient] }),
  };
  const shouldDefineStore = !isSameStore || !isEmpty(storeFlags);
  const storeExitCode = shouldDefineStore
    ? await runStoreAdd({ ...storeContext, name: mainName, url, flags: { ...storeFlags, replace: isSameStore } })
    : exitCode.done;

  // Set the schedule. Keep an existing one's retention: our defaults could delete the user's older backups.
  const existingSchedule = schedules.find(({ name }) => name === mainName);
  const isScheduled = existingSchedule !== undefined;
  const intervalFlags = isScheduled && flags.every === undefined ? {} : { every: flags.every ?? defaultInterval };
  const scheduleExitCode = await runScheduleSet({
    ...storeContext,
    name: mainName,
    flags: { ...intervalFlags, store: mainName, usesDefaultRetention: true },
  });

  // Take a backup, unless the settings are unchanged and a verified backup already exists.
  const [store, schedule] = await Promise.all([loadStore(), loadSchedule()]);
  const hasVerifiedBackup =
    existingSchedule?.store === mainName &&
    isDeepStrictEqual(comparableSettings(existingStore), comparableSettings(store)) &&
    newestVerifiedRestorePoint((await fetchBackupStates(connection, signal)).states) !== undefined;
  const backupExitCode = hasVerifiedBackup ? exitCode.done : await takeFirstBackup(storeContext);

  // Tell the user which key the schedule actually encrypts to.
  let keyExitCode: ExitCode = exitCode.done;
  if ((shouldDefineStore || !hasVerifiedBackup) && store !== undefined && schedule !== undefined) {
    const { encryptTo: recipients } = chooseEncoding(schedule, store);
    keyExitCode = await checkAndReportKey({ store, schedule: mainName, recipients, directory, keyFile, storeContext });
    if (keyFile !== undefined && !recipients.includes(keyFile.recipient)) {
      terminal.note(
        `Snapshots that you save to store ${mainName} by hand are encrypted to the key in ${keyFile.path}, which was not checked.`,
      );
    }
  }
  return Math.max(storeExitCode, scheduleExitCode, backupExitCode, keyExitCode) === exitCode.done
    ? exitCode.done
    : exitCode.degraded;
}

function isEmpty(flags: object): boolean {
  return Object.keys(flags).length === 0;
}

/**
 * Checks that the nodes can open a bucket with their own identity. Other failures are left to the first backup.
 * @throws {Failure} `store-credentials-missing`, exit code 5.
 */
async function assertNodesHaveAccess(url: string, connection: ClusterConnection, signal: AbortSignal): Promise<void> {
  if (!['s3', 'azure', 'google'].includes(parseStoreUrl(url).kind)) return;
  const store = { title: url, definition: undefined, config: { url }, reference: { definition: { url } } };
  const failure = await catchFailure(listRecentBackups(connectThroughAgents(store, connection), signal));
  if (!(failure instanceof Failure)) return;
  if (!isOneOf(failure.reason, 'store-credentials-missing', 'store-credentials-refused', 'store-forbidden')) return;
  throw refusalFailure({
    reason: 'store-credentials-missing',
    what: `the nodes have no credentials for ${url}, so no backups were set up`,
    why: failure.why ?? failure.what,
    next: [
      'add --credentials-file FILE or --credentials-secret NAMESPACE/NAME, which every node and admin access file will hold',
      "or add --credentials-env, to save this shell's credentials there",
    ],
  });
}

/** A definition without the fields that change each time it is sent. */
function comparableSettings(store: StoreDefinition | undefined): object {
  return { ...store, version: 0, by: '', at: '' };
}

/**
 * Runs the schedule once. A failure is only a warning, because the agents are installed and the schedule will try
 * again.
 */
async function takeFirstBackup(input: CommandInput): Promise<ExitCode> {
  const { terminal, signal } = input.context;
  try {
    return await runScheduledBackupNow({ ...input, name: mainName });
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    terminal.doubt(`the first backup failed: ${error.message}`);
    terminal.note(advise`  next  ${error.advice ?? advise`$ kubectl etcd store test ${mainName}`}`);
    return exitCode.degraded;
  }
}

interface KeyFile {
  readonly path: string;
  readonly recipient: string;
  readonly isNew: boolean;
}

/**
 * Creates a key file in age-keygen's format. An existing key is reused, because older backups are encrypted to it.
 * @throws {Failure} `identity-unreadable` if the store has a key and the file is missing. A job that starts in an empty
 * directory would otherwise replace the key on every run.
 */
async function ensureKeyFile(path: string, store: StoreDefinition | undefined): Promise<KeyFile> {
  if (existsSync(path)) {
    const [recipient = ''] = await recipientsOf(await readIdentityFile(path));
    return { path, recipient, isNew: false };
  }
  if (store?.encryptTo !== undefined && store.encryptTo.length > 0) {
    throw refusalFailure({
      reason: 'identity-unreadable',
      what: `${path} does not exist, but store ${store.name} already has a key`,
      why: `its backups are encrypted to ${store.encryptTo.join(', ')}`,
      next: advise`put that key's file back, or omit --backup-key; if the key is lost, create one and install again: $ age-keygen -o ${path}`,
    });
  }
  const { text, recipient } = await generateAgeIdentity();
  await createDurably(path, text).catch((error: unknown) => {
    throw asFailure(error, { reason: 'file-unwritable', what: `cannot create the key file ${path}` });
  });
  return { path, recipient, isNew: true };
}

interface KeyCheck {
  readonly store: StoreDefinition;
  readonly schedule: string;
  /** The recipients of the schedule's next backup. */
  readonly recipients: readonly string[];
  /** The directory with the saved keys. */
  readonly directory: string;
  /** The key file that this run has created or was given, if any. */
  readonly keyFile: KeyFile | undefined;
  readonly storeContext: StoreContext;
}

interface SavedKey {
  readonly path: string;
  readonly identities: readonly string[];
}

/**
 * Tests the saved key on a backup, and tells the user which key decrypts the backups.
 * @returns `degraded` if this machine has the key, but no backup could be decrypted with it.
 */
async function checkAndReportKey(check: KeyCheck): Promise<ExitCode> {
  const { recipients, store, storeContext } = check;
  const { terminal, signal } = storeContext.context;
  if (recipients.length === 0) return exitCode.done;
  const verifyCommand = advise`$ kubectl etcd snapshot verify latest --store ${store.name}`;
  const key = await findSavedKey(check);
  if (key === undefined) {
    terminal.note(
      advise`Backups are encrypted to ${recipients.join(', ')}. Could not check that you can open them, because the private key is not in ${check.directory}. To check: ${verifyCommand} --identity FILE`,
    );
    return exitCode.done;
  }
  const backup = await catchFailure(openNewestBackup(key, check));
  signal.throwIfAborted();
  const keyDescription = `key in ${key.path}${key.path === check.keyFile?.path && check.keyFile.isNew ? ', which is new,' : ''}`;
  const keepAdvice = 'keep a copy outside this machine and this cluster';
  if (backup instanceof Failure || backup === undefined) {
    terminal.note(`The ${keyDescription} is meant to decrypt the backups: ${keepAdvice}.`);
    terminal.doubt(
      advise`could not check that key: ${backup?.what ?? `schedule ${check.schedule} has no backup that is encrypted to it`}. After the next backup: ${verifyCommand}`,
    );
    return exitCode.degraded;
  }
  terminal.note(
    `Backups are encrypted. ${recipients.length === 1 ? 'Only the' : 'The'} ${keyDescription} can decrypt them: ${keepAdvice}. Checked: it opens ${backup.name}.`,
  );
  if (backup.earlierRecipients.length > 0) {
    terminal.note(
      `Earlier backups in store ${store.name} are encrypted to ${backup.earlierRecipients.join(', ')}: keep that key too.`,
    );
  }
  return exitCode.done;
}

/**
 * Finds a saved key that matches one of the recipients. Skips key files that are unreadable or need a passphrase, since
 * they may belong to other clusters.
 */
async function findSavedKey({ directory, keyFile, recipients }: KeyCheck): Promise<SavedKey | undefined> {
  for (const path of [...(keyFile === undefined ? [] : [keyFile.path]), ...(await listSavedAgeKeyFiles(directory))]) {
    const identities = await catchFailure(readIdentityFile(path));
    if (identities instanceof Failure) continue;
    if ((await recipientsOf(identities)).some((candidate) => recipients.includes(candidate))) {
      return { path, identities };
    }
  }
  return undefined;
}

/** Decrypts the beginning of the schedule's newest backup. The agent has already verified the rest. */
async function openNewestBackup({ identities }: SavedKey, { store, schedule, recipients, storeContext }: KeyCheck) {
  const { signal } = storeContext.context;
  await using stores = await connectToStore(toResolvedStore(store), storeContext);
  const matchesSchedule = ({ manifest }: RecentBackup) =>
    manifest.schedule?.name === schedule && hasSameRecipients(recipientsIn(manifest), recipients);
  const recentBackups = await listRecentBackups(stores, signal, matchesSchedule);
  const newestBackup = recentBackups.find(matchesSchedule);
  if (newestBackup === undefined) return undefined;
  for await (const chunk of decryptAndDecompress(newestBackup.store.read(newestBackup.name, signal), { identities })
    .bytes) {
    if (chunk.length > 0) break;
  }
  const earlierRecipientLists = recentBackups
    .filter(({ manifest }) => manifest.cluster.name === newestBackup.manifest.cluster.name)
    .map(({ manifest }) => recipientsIn(manifest))
    .filter((backupRecipients) => !backupRecipients.some((recipient) => recipients.includes(recipient)));
  return { name: newestBackup.name, earlierRecipients: [...new Set(earlierRecipientLists.flat())] };
}
