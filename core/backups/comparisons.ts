/** Reads from the agents' records whether the members had the same data at their backups. Pure. */
import type { BackupState, RunRecord } from './node-state.ts';

/** How often a large database is compared. It is less than a day, so that every daily backup is compared. */
export const compareIntervalMs = 20 * 3_600_000;

/**
 * Whether the last comparison is recent, and found a majority.
 * @param schedule by default, any backup counts.
 */
export function haveMembersAgreedRecently(
  runs: readonly RunRecord[],
  schedule: string | undefined,
  nowMs: number,
): boolean {
  const run = lastComparedRun(runs, schedule);
  return run?.compared?.result === 'agrees' && Math.abs(nowMs - Date.parse(run.startedAt)) < compareIntervalMs;
}

/** The verdict's problem after a dispute. Only a later backup on which the members agree clears it. */
export function disputedBackupProblem(schedule: string, states: readonly BackupState[]) {
  const run = lastComparedRun(
    states.flatMap(({ runs }) => runs),
    schedule,
  );
  if (run?.compared?.result !== 'disputed') return undefined;
  return {
    kind: 'backup-disputed' as const,
    nodes: [run.node],
    what: `the backups of schedule ${schedule} may hold corrupt values, because the members disagree`,
    evidence: [`${run.name} is from ${run.node}: ${run.compared.why}`],
    next: [
      { note: 'compare the members', args: ['check', '--no-writes'] },
      { when: 'once they agree', args: ['schedule', 'run', schedule] },
    ],
  };
}

/** The last backup whose comparison had a result. */
function lastComparedRun(runs: readonly RunRecord[], schedule: string | undefined): RunRecord | undefined {
  return runs
    .filter((run) => run.schedule === (schedule ?? run.schedule) && (run.compared?.result ?? 'unknown') !== 'unknown')
    .sort((a, b) => (a.endedAt < b.endedAt ? 1 : -1))[0];
}
