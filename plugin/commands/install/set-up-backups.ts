import { mkdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { newestVerifiedRestorePoint } from '../../../core/backup/assess.ts';
import { schedulesReply } from '../../../core/backup/messages.ts';
import { backupPath } from '../../../core/backup/paths.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { exitCode, Failure, systemErrorCode, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { generateAgeIdentity, recipientsOf } from '../../../core/seal/new-identity.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { runScheduledBackupNow } from '../../backups/schedule/run-run.ts';
import { intervalToCron, runScheduleSet } from '../../backups/schedule/run-set.ts';
import { runStoreAdd } from '../../backups/store/run-add.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import { accessDirectory, keyFileExtension } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/reach.ts';
import { createSecretFile } from '../../connect/agent/replace-access-file.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { readIdentityFile } from '../../snapshot-source/identity-file.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';

/** The name of both the store and the schedule that `install` creates. */
const name = 'main';
const usualTime = '2h';
/** Hourly backups for a day, daily for a week, weekly for a month. */
const keep = { keepLast: '3', keepHourly: '24', keepDaily: '7', keepWeekly: '4' };

export interface BackupFlags {
  readonly backupTo?: string;
  readonly every?: string;
  readonly credentialsFile?: string;
  readonly credentialsSecret?: string;
  readonly encryptTo?: readonly string[];
  /** False with --no-encryption. */
  readonly encryption?: boolean;
}

/** Call before installing anything. @throws {Failure} exit code 2 */
export function checkBackupFlags({ backupTo, every, ...others }: BackupFlags): void {
  if (backupTo !== undefined) {
    if (parseStoreUrl(backupTo).kind === 'file') throw onThisMachine(backupTo);
    intervalToCron(every ?? usualTime);
    return;
  }
  const { credentialsFile, credentialsSecret, encryptTo } = others;
  if ([every, credentialsFile, credentialsSecret, encryptTo].every((flag) => flag === undefined)) return;
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: 'no destination given for the backups',
    next: 'kubectl etcd install --backup-to s3://BUCKET/PREFIX --every 2h',
  });
}

function onThisMachine(url: string): Failure {
  return wrongUsageFailure({
    reason: 'store-elsewhere',
    what: `${url} is a directory on this machine, but the nodes write the backups`,
    next: `for a directory on the nodes: --backup-to node://${url.startsWith('/') ? url : '/DIR'}`,
  });
}

/** Creates store, schedule and encryption, and takes the first backup. Without a recipient, creates a key beside the access file, and nowhere else. */
export async function setUpBackups(options: {
  readonly url: string;
  readonly flags: BackupFlags;
  readonly clusterName: string;
  readonly reach: ClusterConnection;
  readonly context: CommandContext;
  /** The directory for the key file. */
  readonly directory?: string;
}): Promise<ExitCode> {
  const { url, flags, clusterName, reach, context, directory = accessDirectory() } = options;
  const { terminal, environment, signal } = context;
  const common = { context, open: () => Promise.resolve(reach) };
  const { stores } = await loadKnownStores({ flags: {}, ...common });
  const before = stores.find((store) => store.name === name);
  const isThere = before?.url === url;
  const key =
    flags.encryption === false || flags.encryptTo !== undefined || isThere
      ? undefined
      : await keyIn(directory, clusterName);
  const encryptTo = key === undefined ? flags.encryptTo : [key.recipient];
  const { credentialsFile, credentialsSecret } = flags;
  const hasAws = /^s3:/.test(url) && (environment['AWS_ACCESS_KEY_ID'] ?? '') !== '';
  const access =
    credentialsFile !== undefined
      ? { credentialsFile }
      : credentialsSecret !== undefined
        ? { credentialsSecret }
        : hasAws
          ? { credentialsEnv: true }
          : {};
  const storeFlags = {
    ...access,
    ...omitUndefined({ encryptTo }),
    ...(isThere ? { replace: true } : {}),
    ...(isThere && flags.encryption === false ? { encryption: false } : {}),
  };
  // Without new credentials or encryption flags, leave an existing store unchanged.
  const stored =
    isThere && Object.keys(access).length === 0 && flags.encryptTo === undefined && flags.encryption !== false
      ? exitCode.done
      : await runStoreAdd({ name, url, flags: storeFlags, ...common });
  const known = { target: backupPath.schedules, schema: schedulesReply };
  const { schedules } = await askAnyAgent(reach, known, signal);
  const isScheduled = schedules.some((schedule) => schedule.name === name);
  // Keep an existing schedule's retention: our defaults could delete the user's older backups.
  const rules = isScheduled ? {} : keep;
  const time = isScheduled && flags.every === undefined ? {} : { cron: intervalToCron(flags.every ?? usualTime) };
  const scheduled = await runScheduleSet({ name, flags: { ...time, store: name, ...rules }, ...common });
  if (key !== undefined)
    terminal.note(
      `Backups are encrypted. Only the key in ${key.path}${key.isNew ? ', which is new,' : ''} can decrypt them: keep a copy outside this machine and this cluster.`,
    );
  const hasBackup =
    isScheduled && newestVerifiedRestorePoint((await fetchBackupStates(reach, signal)).states) !== undefined;
  const backedUp = hasBackup ? exitCode.done : await firstBackup({ flags: {}, ...common });
  return Math.max(stored, scheduled, backedUp) === exitCode.done ? exitCode.done : exitCode.degraded;
}

/** A failure is only a warning, because the agents are installed and the schedule will try again. */
async function firstBackup(input: CommandInput): Promise<ExitCode> {
  const { terminal, signal } = input.context;
  try {
    return await runScheduledBackupNow({ ...input, name });
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    terminal.note(`warning: the first backup failed: ${thrown.message}`);
    terminal.note(`  next  ${thrown.next ?? `kubectl etcd store test ${name}`}`);
    return exitCode.degraded;
  }
}

/** Creates a key file in age-keygen's format. An existing key is reused, because older backups are encrypted to it. */
async function keyIn(directory: string, clusterName: string) {
  const path = join(directory, `${clusterName}${keyFileExtension}`);
  try {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    const { text, recipient } = await generateAgeIdentity();
    await createSecretFile(path, text);
    return { path, recipient, isNew: true };
  } catch (thrown) {
    if (systemErrorCode(thrown) !== 'EEXIST') throw thrown;
    const [recipient = ''] = await recipientsOf(await readIdentityFile(path));
    return { path, recipient, isNew: false };
  }
}
