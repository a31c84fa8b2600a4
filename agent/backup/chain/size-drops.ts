import type { RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { readNamedSnapshot } from '../retain.ts';

/**
 * How many recent runs to search for size-drop warnings. `status` warns only about the newest backup, but that isn't
 * always the last run recorded.
 */
const recentRunCount = 5;

/** The larger snapshots that the schedule's latest backups were compared with, and that have since been deleted. */
export async function findDeletedLargerSnapshots(
  store: Store,
  schedule: ScheduleRecord,
  runs: readonly RunRecord[],
  signal: AbortSignal,
): Promise<string[]> {
  const largerNames = runs
    .filter((run) => run.kind === 'backup' && run.result !== 'failed')
    .filter((run) => (run.schedule ?? schedule.name) === schedule.name && run.store === schedule.store)
    .slice(-recentRunCount)
    .flatMap(({ holdsLess }) => holdsLess?.than ?? []);
  const deletedNames: string[] = [];
  for (const name of new Set(largerNames)) {
    if ((await readNamedSnapshot(store, name, signal)) === undefined) deletedNames.push(name);
  }
  return deletedNames;
}
