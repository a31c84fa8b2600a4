import type { RunRecord } from '../../../core/backup/node-state.ts';
import { mergedAway } from '../../../core/backup/retention/merged.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { messageOf } from '../../../core/failure.ts';
import { openIncrement } from '../../etcd/increment.ts';
import type { Backups } from '../backups.ts';
import { heldKey } from '../node-stores.ts';
import { deleteSnapshot } from '../retain.ts';

/**
 * Interval between merged increments. A merge reads the changes from etcd again, and etcd keeps at least five minutes
 * of history.
 */
const mergeEveryMs = 4 * 60_000;

/**
 * Saves the changes since the schedule's last backup, whichever node took it, or starts a new chain. If increments are
 * only seconds apart, a merged increment is taken every few minutes. It holds all changes since the previous merged
 * increment, so the small increments in between can be deleted. Never throws: the record holds the outcome.
 */
export async function takeIncrement(
  backups: Backups,
  { schedule, tick }: { readonly schedule: ScheduleRecord; readonly tick: string },
  signal: AbortSignal,
): Promise<RunRecord> {
  const { compress, encryptTo, name, store } = schedule;
  const plan = { merges: false, startsChain: false };
  const record = await backups.take(
    {
      store: { name: store },
      compress,
      encryptTo,
      cluster: backups.cluster(),
      schedule: { name, tick },
      open: async (own, node, stop) => {
        const { before, lastMerged } = await backups.checks.check(schedule, stop);
        const mergedMs = Date.parse(lastMerged?.manifest.schedule?.tick ?? new Date(0).toISOString());
        plan.merges = schedule.incrementSeconds !== undefined && Date.parse(tick) - mergedMs >= mergeEveryMs;
        const opened = await openIncrement(own, node, before, stop, plan.merges ? { since: lastMerged } : undefined);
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
  return record;
}

async function deleteMerged(backups: Backups, schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
  const { trusted } = await backups.checks.check(schedule, signal);
  const inUse = await backups.filesInUse(signal);
  if (typeof inUse === 'string') return;
  await using opened = await backups.stores.open({ name: schedule.store }, signal);
  const isInUse = (name: string) => inUse.has(heldKey(opened.store.url, name));
  for (const { name } of mergedAway(trusted, { nowMs: Date.now(), isInUse }))
    await deleteSnapshot(opened.store, name, signal);
}
