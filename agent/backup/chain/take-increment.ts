import type { RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { openIncrement } from '../../etcd/increment.ts';
import type { Backups } from '../backups.ts';

/**
 * Saves the changes since the schedule's last backup, whichever node took it, or starts a new chain. Never throws: the
 * record holds the outcome.
 */
export async function takeIncrement(
  backups: Backups,
  { schedule, tick }: { readonly schedule: ScheduleRecord; readonly tick: string },
  signal: AbortSignal,
): Promise<RunRecord> {
  const { compress, encryptTo, name, store } = schedule;
  return await backups.take(
    {
      store: { name: store },
      compress,
      encryptTo,
      cluster: backups.cluster(),
      schedule: { name, tick },
      open: async (own, node, stop) => {
        const { before } = await backups.checks.check(schedule, stop);
        return await openIncrement(own, node, before, stop);
      },
    },
    signal,
    () => undefined,
  );
}
