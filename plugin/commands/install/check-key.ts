/** Tells the user which key opens the backups, after trying it on one. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { hasSameRecipients } from '../../../core/backup/encoding.ts';
import { advise, catchFailure, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { recipientsOf } from '../../../core/seal/new-identity.ts';
import { decryptAndDecompress } from '../../../core/seal/unseal.ts';
import type { StoreDefinition } from '../../../core/store/definition.ts';
import { listRecentBackups, recipientsIn, type RecentBackup } from '../../backups/destination.ts';
import { keyFileExtension } from '../../connect/agent/access-directory.ts';
import { readIdentityFile } from '../../snapshot-source/identity-file.ts';
import { connectToStore, toResolvedStore, type StoreContext } from '../../stores/store-connections.ts';

interface KeyCheck {
  readonly store: StoreDefinition;
  readonly schedule: string;
  /** The recipients of the schedule's next backup. */
  readonly recipients: readonly string[];
  /** The directory with the saved keys. */
  readonly directory: string;
  /** The key file that this run created, if any. */
  readonly newKeyPath: string | undefined;
  readonly parts: StoreContext;
}

interface SavedKey {
  readonly path: string;
  readonly identities: readonly string[];
}

/** @returns `degraded` if this machine has the key, and no backup could be opened with it. */
export async function checkAndReportKey(check: KeyCheck): Promise<ExitCode> {
  const { recipients, store, parts } = check;
  const { terminal, signal } = parts.context;
  if (recipients.length === 0) return exitCode.done;
  const verify = advise`$ kubectl etcd snapshot verify latest --store ${store.name}`;
  const key = await findSavedKey(check);
  if (key === undefined) {
    terminal.note(
      advise`Backups are encrypted to ${recipients.join(', ')}. Could not check that you can open them, because the private key is not in ${check.directory}. To check: ${verify} --identity FILE`,
    );
    return exitCode.done;
  }
  const opened = await catchFailure(openNewestBackup(key, check));
  signal.throwIfAborted();
  const file = `key in ${key.path}${key.path === check.newKeyPath ? ', which is new,' : ''}`;
  const keep = 'keep a copy outside this machine and this cluster';
  if (opened instanceof Failure || opened === undefined) {
    terminal.note(`The ${file} is meant to decrypt the backups: ${keep}.`);
    terminal.note(
      advise`warning: could not check that key: ${opened?.what ?? `schedule ${check.schedule} has no backup that is encrypted to it`}. After the next backup: ${verify}`,
    );
    return exitCode.degraded;
  }
  terminal.note(
    `Backups are encrypted. ${recipients.length === 1 ? 'Only the' : 'The'} ${file} can decrypt them: ${keep}. Checked: it opens ${opened.name}.`,
  );
  if (opened.earlierRecipients.length > 0)
    terminal.note(
      `Earlier backups in store ${store.name} are encrypted to ${opened.earlierRecipients.join(', ')}: keep that key too.`,
    );
  return exitCode.done;
}

/** Skips files that can't be read without a passphrase, or at all: they may belong to other clusters. */
async function findSavedKey({ directory, recipients }: KeyCheck): Promise<SavedKey | undefined> {
  const names = await readdir(directory).catch(() => []);
  for (const name of names.filter((each) => each.endsWith(keyFileExtension))) {
    const path = join(directory, name);
    const identities = await catchFailure(readIdentityFile(path));
    if (identities instanceof Failure) continue;
    if ((await recipientsOf(identities)).some((each) => recipients.includes(each))) return { path, identities };
  }
  return undefined;
}

/** Decrypts the beginning of the schedule's newest backup. The agent has already verified the rest. */
async function openNewestBackup({ identities }: SavedKey, { store, schedule, recipients, parts }: KeyCheck) {
  const { signal } = parts.context;
  await using stores = await connectToStore(toResolvedStore(store), parts);
  const isWanted = ({ manifest }: RecentBackup) =>
    manifest.schedule?.name === schedule && hasSameRecipients(recipientsIn(manifest), recipients);
  const recent = await listRecentBackups(stores, signal, isWanted);
  const newest = recent.find(isWanted);
  if (newest === undefined) return undefined;
  for await (const piece of decryptAndDecompress(newest.store.read(newest.name, signal), { identities }).bytes)
    if (piece.length > 0) break;
  const earlier = recent
    .filter(({ manifest }) => manifest.cluster.name === newest.manifest.cluster.name)
    .map(({ manifest }) => recipientsIn(manifest))
    .filter((own) => !own.some((each) => recipients.includes(each)));
  return { name: newest.name, earlierRecipients: [...new Set(earlier.flat())] };
}
