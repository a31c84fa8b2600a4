import type { RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { messageOf } from '../../../core/failure.ts';
import { findSupersededIncrementals } from '../../../core/retention/merged.ts';
import type { BackupService } from '../backups.ts';
import { cleanUpAfterBackup } from '../clean-up.ts';
import { fileInUseKey } from '../node-stores.ts';
import { deleteSnapshot } from '../retain.ts';

/**
 * Interval between merged increments. A merge reads the changes from etcd again, and etcd keeps at least five minutes
 * of history.
 */
const mergeEveryMs = 4 * 60_000;
/** Retention verifies every signature, so wait this long before it tries again in a store that stays too large. */
const retainsAgainMs = 10 * 60_000;
const retainedAtMs = new WeakMap<ScheduleRecord, number>();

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
  const record = await backups.take(
    {
      store: { name: store },
      compress,
      encryptTo,
      cluster: backups.cluster(),
      schedule: { name, tick },
      open: async (own, node, stop) => {
        const { before, lastMerged, needsFull, storedBytes } = await backups.checks.check(schedule, stop);
        plan.isHealthy = needsFull === undefined;
        plan.storedBytes = storedBytes;
        const mergedMs = Date.parse(lastMerged?.manifest.schedule?.tick ?? new Date(0).toISOString());
        plan.merges = schedule.incrementSeconds !== undefined && Date.parse(tick) - mergedMs >= mergeEveryMs;
        const opened = await backups.openIncrement(
          own,
          node,
          before,
          stop,
          plan.merges ? { since: lastMerged } : undefined,
        );
        plan.startsChain = opened.increment?.facts.increment?.anew !== undefined;
        return opened;
      },
    },
    signal,
    () => undefined,
  );
  if (plan.startsChain && record.result === 'done') backups.checks.wakeKeepers();
  if (plan.merges && record.result === 'done')
    await deleteMerged(backups, schedule, signal).catch((thrown: unknown) => {
      // Only log the error. The next merge tries again, and retention reports a store that refuses deletions.
      if (!signal.aborted) backups.parts.say(`schedule ${name}: cannot delete merged increments: ${messageOf(thrown)}`);
    });
  // An increment that can't be restored must not push out a backup that can.
  if (record.result === 'done' && plan.isHealthy && !plan.startsChain)
    await keepWithinSize(
      backups,
      { schedule, after: record },
      plan.storedBytes + (record.storedBytes ?? record.sizeBytes ?? 0),
      signal,
    );
  return record;
}

/** The next full backup may be a day away, and increments could fill the store before its retention runs. */
async function keepWithinSize(
  backups: BackupService,
  { schedule, after }: { readonly schedule: ScheduleRecord; readonly after: RunRecord },
  storedBytes: number,
  signal: AbortSignal,
): Promise<void> {
  if (storedBytes <= (schedule.keep.totalBytes ?? Infinity)) retainedAtMs.delete(schedule);
  else if (Date.now() - (retainedAtMs.get(schedule) ?? 0) >= retainsAgainMs) {
    retainedAtMs.set(schedule, Date.now());
    await cleanUpAfterBackup(backups, schedule, { after, stopped: signal }, signal);
  }
}

async function deleteMerged(backups: BackupService, schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
  const { trusted, copies } = await backups.checks.check(schedule, signal);
  const inUse = await backups.filesInUse(await backups.peers(signal));
  // Another copy of the cluster may build on the small increments. Retention knows which ones it doesn't.
  if (typeof inUse === 'string' || copies.length > 0) return;
  await using opened = await backups.stores.open({ name: schedule.store }, signal);
  const isInUse = (name: string) => inUse.has(fileInUseKey(opened.store.url, name));
  for (const { name } of findSupersededIncrementals(trusted, { nowMs: Date.now(), isInUse }))
    await deleteSnapshot(opened.store, name, signal);
}
