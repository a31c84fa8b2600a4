/** One backup from request to record: checks that this node may take it, takes it, and records the outcome. */
import { readCertificate } from '../../core/cluster/access/read-certificate.ts';
import { chooseEncoding } from '../../core/backups/encoding.ts';
import { hashOfRecipients } from '../../core/backups/key-use.ts';
import type { BackupEvent } from '../../core/backups/messages.ts';
import type { RunRecord } from '../../core/backups/node-state.ts';
import type { BackupEncodingSettings, ScheduleRecord } from '../../core/backups/schedule.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import { otherClusterAdvice } from '../../core/backups/verdict.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, refusalFailure, type Failure } from '../../core/base/errors/failure.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { memberDamagedFailure } from '../../core/data/database/member-damaged.ts';
import { isQuorumConfirmed } from '../../core/data/snapshot/confirmed.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { localOrRemoteMemberEndpoint } from '../setups/local-etcd.ts';
import type { BackupService } from './backup-service.ts';
import {
  outdatedSettingsFailure,
  settingsInManifest,
  settingsOf,
  undoesNewKey,
  withdrawnKeyFailure,
  type Settings,
} from './newer-settings.ts';
import type { StoreHandle } from './node-stores.ts';
import { causeOfFailedRun, wasCancelled } from './schedule/time-limit.ts';
import { takeBackup, type BackupResult, type TakeBackupOptions } from './take.ts';

/** A request to take a backup now. */
export interface BackupSpec extends BackupEncodingSettings, Pick<TakeBackupOptions, 'cluster' | 'outside' | 'onPlain'> {
  readonly store: StoreReference;
  readonly schedule?: SnapshotManifest['schedule'];
  readonly withPki?: boolean | undefined;
  readonly by?: string | undefined;
  /** For an increment: opens the data to read from the member. */
  readonly open?: TakeBackupOptions['open'];
}

/**
 * Takes a backup and records the outcome, which is also sent as the last event.
 * @returns the record. Throws only the signal's reason.
 */
export async function runBackup(
  backups: BackupService,
  spec: BackupSpec,
  signal: AbortSignal,
  onEvent: (event: BackupEvent) => void,
): Promise<RunRecord> {
  const attempt = newAttempt(backups.node, spec);
  const startedMs = performance.now();
  const tookMs = () => Math.round(performance.now() - startedMs);
  // Don't list increments as running, because they are quick.
  using run =
    spec.open === undefined ? backups.activeRuns.begin({ kind: 'backup', ...scheduleFieldsOf(spec) }) : undefined;
  const onProgress = (event: BackupEvent) => {
    if (event.event === 'progress') run?.progress(event.doneBytes, event.totalBytes);
    onEvent(event);
  };
  try {
    await backups.load();
    await using openedStore = await backups.stores.open(spec.store, signal);
    attempt.storeLabel = openedStore.label;

    const encoding = encodingFor(backups, spec, openedStore);
    const cluster = await identifyCluster(backups, spec);
    attempt.clusterUid = cluster.uid;
    const settings = await checkSettings(backups, spec, openedStore, { seal: encoding, signal });

    const schedule = spec.schedule && { ...spec.schedule, ...(settings && settingsInManifest(settings)) };
    const result = await writeBackup(backups, spec, openedStore, {
      cluster,
      schedule,
      seal: encoding,
      signal,
      onEvent: onProgress,
    });

    const record = successRecordOf(attempt, result);
    await backups.records.append(record);
    const { name, manifest, storedBytes, verifyMs } = result;
    const times = { tookMs: tookMs(), verifyMs: Math.round(verifyMs) };
    onEvent({ event: 'done', name, manifest, storedBytes, ...times, whyUnrecorded: backups.records.whyUnsaved });
    return record;
  } catch (error) {
    const failure = failureToRecord(causeOfFailedRun(error, signal), backups.node);
    const record: RunRecord = { ...recordFieldsOf(attempt), result: 'failed', failure };
    // It is no failure if the backup was cancelled, or if another node was quicker with the same increment.
    const isCancelled = wasCancelled(signal) || (spec.by !== undefined && signal.aborted);
    const isTaken = spec.open !== undefined && failure.reason === 'store-file-exists';
    if (!isCancelled && !isTaken) await backups.records.append(record);
    onEvent({ event: 'failed', tookMs: tookMs(), failure });
    return record;
  }
}

/** @throws {Failure} `pki-needs-encryption`, before anything is read from etcd. */
function encodingFor(backups: BackupService, spec: BackupSpec, openedStore: StoreHandle): TakeBackupOptions['seal'] {
  const encoding = chooseEncoding(spec, openedStore.definition);
  if (spec.withPki === true && encoding.encryptTo.length === 0) throw unencryptedPkiFailure(backups.node);
  return encoding;
}

/** The cluster whose data the member holds. @throws {Failure} `backup-of-other-cluster` for a scheduled backup. */
async function identifyCluster(
  backups: BackupService,
  { cluster, schedule }: BackupSpec,
): Promise<BackupSpec['cluster']> {
  const uid = (await backups.member())?.clusterUid ?? cluster.uid;
  if (schedule !== undefined && uid !== (cluster.uid ?? uid)) throw otherClusterFailure(backups.node, uid, cluster);
  return { ...cluster, uid };
}

/**
 * Checks that this node hasn't missed a change of the encryption keys.
 * @returns the versions of the schedule's settings; undefined without a schedule.
 * @throws {Failure} `settings-outdated`.
 */
async function checkSettings(
  backups: BackupService,
  spec: BackupSpec,
  { label, definition }: StoreHandle,
  { seal, signal }: Pick<TakeBackupOptions, 'seal' | 'signal'>,
): Promise<Settings | undefined> {
  const ownSchedule = backups.schedules.find(({ name }) => name === spec.schedule?.name);
  // A backup without its own encryption keys uses the store's keys. Check all of the store's schedules, since any of
  // them may reveal that those keys were withdrawn.
  const storeSchedules = backups.schedules.filter(({ store }) => store === label && spec.encryptTo === undefined);
  if (ownSchedule === undefined) {
    for (const schedule of storeSchedules) await assertKeyIsCurrent(backups, schedule, seal.encryptTo);
    return undefined;
  }
  const settings = settingsOf(ownSchedule, definition);
  const schedules = [...new Set([ownSchedule, ...storeSchedules.filter(({ paused }) => paused !== true)])];
  await Promise.all(schedules.map((schedule) => backups.checks.refreshIfStale(schedule, signal)));
  const newerBackup = backups.checks.withNewerSettings(settings);
  if (newerBackup !== undefined && undoesNewKey(newerBackup, seal.encryptTo)) {
    throw outdatedSettingsFailure(backups.node, newerBackup);
  }
  for (const schedule of schedules) await assertKeyIsCurrent(backups, schedule, seal.encryptTo);
  return settings;
}

/**
 * Backs up this agent's member, records the backup in the history, and signs its manifest.
 * @throws {Failure} `cannot-sign-now`, or any error from `takeBackup`.
 */
async function writeBackup(
  backups: BackupService,
  spec: BackupSpec,
  { store, label }: StoreHandle,
  options: Pick<TakeBackupOptions, 'cluster' | 'schedule' | 'seal' | 'signal' | 'onEvent'>,
): Promise<BackupResult> {
  const credentials = backups.dependencies.installation.credentials();
  if (credentials !== undefined) assertCanSignNow(credentials.authority, backups.node);
  return await takeBackup({
    ...options,
    node: backups.node,
    store,
    outside: spec.outside,
    compared: await compareMember(backups, spec, options.signal),
    etcd: await localOrRemoteMemberEndpoint(backups.dependencies.etcd),
    bundleSource: spec.withPki === true ? backups.dependencies.operations : undefined,
    peers: backups.dependencies.installation,
    owner: backups.owner(options.cluster),
    // Pass the history only if the agent is enrolled. Without a CA, the agents can't exchange their histories.
    history: credentials && backups.history,
    knownBackups: {
      runs: backups.records.all.filter((run) => run.store === label),
      schedules: backups.schedules.filter((schedule) => schedule.store === label).map(({ name }) => name),
    },
    credentials,
    unfinishedFiles: spec.schedule === undefined ? undefined : backups.unfinishedFiles,
    open: spec.open ?? backups.openSnapshot,
    onPlain: spec.onPlain,
  });
}

/** @throws {Failure} `member-damaged` if the backup must come from another member. */
async function compareMember(
  { comparer, dependencies, node }: BackupService,
  { open, schedule }: BackupSpec,
  signal: AbortSignal,
): Promise<SnapshotManifest['compared']> {
  if (open === undefined) return await comparer.compare({ schedule: schedule?.name }, signal);
  // Increments are too frequent to compare, so they go by the last result.
  const damage = await dependencies.etcd.damage?.current('hash');
  if (damage !== undefined) throw memberDamagedFailure(node, damage.why);
  return undefined;
}

/** @throws {Failure} `settings-outdated` if this node was reverted to a time before these keys were withdrawn. */
async function assertKeyIsCurrent(
  backups: BackupService,
  schedule: ScheduleRecord,
  recipients: readonly string[],
): Promise<void> {
  for (const { name: backup, newerKey } of await backups.checks.unexplainedBackups(schedule)) {
    if (newerKey?.replaces === hashOfRecipients(recipients)) {
      throw withdrawnKeyFailure(backups.node, { schedule: schedule.name, backup, recipients: newerKey.recipients });
    }
  }
}

/** A backup in progress. The store's label and the cluster's UID are updated as they become known. */
interface BackupAttempt {
  readonly node: string;
  readonly spec: BackupSpec;
  readonly startedAt: string;
  storeLabel: string;
  clusterUid: string | undefined;
}

function newAttempt(node: string, spec: BackupSpec): BackupAttempt {
  const storeLabel = 'name' in spec.store ? spec.store.name : '';
  return { node, spec, startedAt: new Date().toISOString(), storeLabel, clusterUid: spec.cluster.uid };
}

function scheduleFieldsOf({ schedule }: BackupSpec): Pick<RunRecord, 'schedule' | 'tick'> {
  return schedule === undefined ? {} : { schedule: schedule.name, tick: schedule.tick };
}

function recordFieldsOf({ node, spec, startedAt, storeLabel, clusterUid }: BackupAttempt): Omit<RunRecord, 'result'> {
  return {
    kind: spec.open === undefined ? 'backup' : 'increment',
    node,
    ...scheduleFieldsOf(spec),
    store: storeLabel,
    startedAt,
    endedAt: new Date().toISOString(),
    ...omitUndefined({ clusterUid, by: spec.by }),
  };
}

function successRecordOf(attempt: BackupAttempt, { name, manifest, storedBytes, lacks }: BackupResult): RunRecord {
  return {
    ...recordFieldsOf(attempt),
    result: 'done',
    name,
    storedBytes,
    sizeBytes: manifest.sizeBytes,
    revision: manifest.revision,
    ...omitUndefined({ unleasedKeys: manifest.unleased?.keys }),
    ...omitUndefined({ number: manifest.lineage?.number, verified: manifest.verified?.how }),
    etcdClusterId: manifest.cluster.etcdClusterId,
    ...(isQuorumConfirmed(manifest) ? {} : { unconfirmed: true }),
    ...omitUndefined({ compared: manifest.compared, holdsLess: manifest.holdsLess, lacks: lacks && [...lacks] }),
  };
}

/**
 * Throws unless the CA is valid now. A signature dated outside the CA's validity counts as forged, so the backup could
 * never be restored.
 */
function assertCanSignNow(authority: string, node: string): void {
  const [{ notBefore, notAfter }, now] = [readCertificate(authority), new Date()];
  if (notBefore <= now && now <= notAfter) return;
  throw refusalFailure({
    reason: 'cannot-sign-now',
    what: "the backup could not be signed, because the agents' CA is not valid at this node's time",
    node,
    why: `it is ${now.toISOString()} there, and the CA is valid from ${notBefore.toISOString()} to ${notAfter.toISOString()}`,
    next: [
      { on: node, note: 'check the clock', run: 'timedatectl' },
      { when: 'if the CA was created under a wrong clock', args: ['access', 'replace-ca'] },
    ],
  });
}

/**
 * The failure that stops schedules when etcd holds another cluster's data. Otherwise retention would delete the
 * original cluster's backups in favor of the new ones.
 */
function otherClusterFailure(node: string, uid: string | undefined, cluster: BackupSpec['cluster']): Failure {
  return refusalFailure({
    reason: 'backup-of-other-cluster',
    what: `etcd holds another cluster's data, so the schedules of ${cluster.name} have stopped`,
    node,
    why: `its kube-system UID is ${uid}, but the agents were installed for ${cluster.uid}`,
    next: otherClusterAdvice,
  });
}

/**
 * The failure for saving the PKI without encryption. The PKI and service-account keys grant full control of the
 * cluster, so they are never stored unencrypted.
 */
export function unencryptedPkiFailure(node: string): Failure {
  return refusalFailure({
    reason: 'pki-needs-encryption',
    what: "cannot store the cluster's certificates and keys without encryption",
    node,
    why: 'neither the command nor the store sets a recipient (an age public key)',
    next: advise`run it again with --encrypt-to age1...; to create a key: $ age-keygen -o FILE`,
  });
}
