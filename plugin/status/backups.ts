import type { BackupState } from '../../core/backup/node-state.ts';
import { judgeBackups } from '../../core/backup/verdict.ts';
import { advise } from '../../core/failure.ts';
import type { Problem } from '../diagnosis/access.ts';
import { reportedProblem } from '../diagnosis/restorable-text.ts';
import type { BackupsSummary } from './document.ts';

/** Returns null if no agent reported a backup state, as with agents that predate backups. */
export function summarizeBackups(states: readonly BackupState[] | undefined, nowMs: number): BackupsSummary | null {
  if (states === undefined || states.length === 0) return null;
  const { verdict, problems, schedules, newest } = judgeBackups(states, nowMs);
  return {
    verdict,
    problems: problems.map(reportedProblem),
    newestVerified:
      newest === undefined
        ? null
        : {
            name: newest.name,
            store: newest.store,
            time: newest.time,
            revision: newest.revision,
            ageSeconds: Math.max(0, Math.round((nowMs - Date.parse(newest.time)) / 1000)),
          },
    schedules: schedules.length,
    overdue: schedules.filter(({ overdue }) => overdue).map(({ name }) => name),
    broken: schedules.flatMap(({ name: schedule, broken }) => broken.map((chain) => ({ schedule, ...chain }))),
    failing: schedules.flatMap(({ name: schedule, failures }) =>
      failures.map(({ node, failure }) => ({ schedule, node, what: failure?.what ?? 'unknown reason' })),
    ),
  };
}

/** The headline says if there is no schedule. That is no problem of the cluster, since other tools may back it up. */
export function backupProblems(backups: BackupsSummary | null): Problem[] {
  return (backups?.problems ?? [])
    .filter(({ kind }) => kind !== 'no-backup-schedule')
    .map(({ kind, schedule, what, evidence: [why] }) => ({
      node: null,
      what: why === undefined || kind === 'backup-overdue' ? what : `${what}: ${why}`,
      next: advise`$ kubectl etcd schedule ${['status', ...(schedule === null ? [] : [schedule])]}`,
    }));
}
