import type { RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import { messageOf } from '../../../core/base/errors/failure.ts';
import { findSupersededIncrementals } from '../../../core/backups/retention/merged.ts';
import type { SnapshotStream } from '../../../core/cluster/etcd/snapshot.ts';
import type { NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import type { BackupService } from '../backup-service.ts';
import { cleanUpAfterBackup } from '../clean-up.ts';
import { fileInUseKey } from '../node-stores.ts';
import { deleteSnapshot } from '../retain.ts';
import { runBackup } from '../run-backup.ts';

/**
 * Interval between merged increments. A merge reads the changes from etcd again, and etcd keeps at least five minutes
 * of history.
 */
const mergeIntervalMs = scaledDelayMs(4 * 60_000);
/**
 * How long to wait before running retention again if the store stays over its size limit. Retention is expensive,
 * because it verifies every signature.
 */
const retentionRetryMs = 10 * 60_000;
const lastRetentionMs = new WeakMap<ScheduleRecord, number>();

/**
 * Saves the changes since the schedule's last backup, whichever node took it, or starts a new chain. If increments are
 * only seconds apart, a merged increment is taken every few minutes. It holds all changes since the previous merged
 * increment, so the small increments in between can be deleted. Applies retention once the store exceeds the
 * schedule's size limit. Never throws: the record holds the outcome.
 */
export async function takeIncrementalBackup(
  backups: BackupService,
  { schedule, tick }: { readonly schedule: ScheduleRecord; readonly tick: string },
  signal: AbortSignal,
): Promise<RunRecord> {
  const { compress, encryptTo, name, store } = schedule;
  const plan = { merges: false, startsChain: false, isHealthy: false, storedBytes: 0 };
  const record = await runBackup(
    backups,
    {
      store: { name: store },
      compress,
      encryptTo,
      cluster: backups.cluster(),
      schedule: { name, tick },
      open: async (endpoint, node, openSignal) => {
        const check = await backups.checks.check(schedule, openSignal);
        const { incrementBase, incrementBeforeFull, lastMerged, needsFull, storedBytes } = check;
        plan.isHealthy = needsFull === undefined;
        plan.storedBytes = storedBytes;
        const lastMergedMs = Date.parse(lastMerged?.manifest.schedule?.tick ?? new Date(0).toISOString());
        plan.merges = schedule.incrementSeconds !== undefined && Date.parse(tick) - lastMergedMs >= mergeIntervalMs;
        const earlier = [plan.merges ? lastMerged : undefined, incrementBeforeFull].filter(
          (base) => base !== undefined,
        );
        const stream = await backups.openIncrement(endpoint, node, incrementBase, openSignal, {
          earlier,
          isMerged: plan.merges,
        });
        plan.startsChain = stream.increment?.facts.increment?.anew !== undefined;
        return await withMarks(stream, { backups, stored: check.trusted }, openSignal);
      },
    },
    signal,
    () => undefined,
  );
  if (plan.startsChain && record.result === 'done') backups.checks.requestCheck();
  if (plan.merges && record.result === 'done') {
    await deleteMergedIncrements(backups, schedule, signal).catch((error: unknown) => {
      // Only log the error. The next merge tries again, and retention reports a store that refuses deletions.
      if (!signal.aborted) {
        backups.dependencies.log(`schedule ${name}: cannot delete merged increments: ${messageOf(error)}`);
      }
    });
  }
  // Enforce the size limit only if the new increment can be restored. Otherwise we could delete a usable backup to make
  // space for an unusable one.
  if (record.result === 'done' && plan.isHealthy && !plan.startsChain) {
    await enforceSizeLimit(
      backups,
      { schedule, after: record },
      plan.storedBytes + (record.storedBytes ?? record.sizeBytes ?? 0),
      signal,
    );
  }
  return record;
}

/** Adds the times of an increment's revisions to its manifest. */
async function withMarks(
  stream: SnapshotStream,
  { backups, stored }: { readonly backups: BackupService; readonly stored: readonly NamedBackup[] },
  signal: AbortSignal,
): Promise<SnapshotStream> {
  const { increment } = stream;
  const predecessor = stored.find(({ name }) => name === increment?.facts.increment?.after?.name);
  if (increment?.facts.increment === undefined || predecessor === undefined) return stream;
  const replacedIncrements = stored.slice(0, stored.indexOf(predecessor)).map(({ manifest }) => manifest);
  const end = { revision: increment.summary.revision, timeMs: increment.readAt.getTime() };
  const marks = await backups.revisions.marksAfter(predecessor.manifest, end, replacedIncrements, signal);
  const facts = { ...increment.facts, increment: { ...increment.facts.increment, marks } };
  return { ...stream, increment: { ...increment, facts } };
}

/**
 * Runs retention now if the backups exceed the size limit. Retention normally follows a full backup, which may be a day
 * away, and increments could fill the store by then.
 */
async function enforceSizeLimit(
  backups: BackupService,
  { schedule, after: backupRun }: { readonly schedule: ScheduleRecord; readonly after: RunRecord },
  storedBytes: number,
  signal: AbortSignal,
): Promise<void> {
  if (storedBytes <= (schedule.keep.totalBytes ?? Infinity)) lastRetentionMs.delete(schedule);
  else if (Date.now() - (lastRetentionMs.get(schedule) ?? 0) >= retentionRetryMs) {
    lastRetentionMs.set(schedule, Date.now());
    await cleanUpAfterBackup(backups, schedule, { backupRun, stopSignal: signal }, signal);
  }
}

async function deleteMergedIncrements(
  backups: BackupService,
  schedule: ScheduleRecord,
  signal: AbortSignal,
): Promise<void> {
  const { trusted, copies } = await backups.checks.check(schedule, signal);
  const peers = await backups.peers(signal);
  const filesInUse = (await backups.whyMayBeClone(peers)) ?? (await backups.filesInUse(peers));
  // Another copy of the cluster may build on the small increments. Leave them to retention, which knows which are safe
  // to delete.
  if (typeof filesInUse === 'string' || copies.length > 0) return;
  if ((await backups.checks.unexplainedBackups(schedule)).length > 0) return;
  await using openedStore = await backups.stores.open({ name: schedule.store }, signal);
  const isInUse = (name: string) => filesInUse.has(fileInUseKey(openedStore.store.url, name));
  for (const { name } of findSupersededIncrementals(trusted, { nowMs: Date.now(), isInUse })) {
    await deleteSnapshot(openedStore.store, name, signal);
  }
}
