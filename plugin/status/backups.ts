import type { BackupState } from '../../core/backup/node-state.ts';
import { newestVerifiedRestorePoint } from '../cluster/backup-states.ts';
import type { Problem } from '../diagnosis/access.ts';
import { assessSchedules } from '../diagnosis/judge-backups.ts';
import type { BackupsSummary } from './document.ts';

/** Returns null if no agent reported a backup state, as with agents that predate backups. */
export function summarizeBackups(states: readonly BackupState[] | undefined, nowMs: number): BackupsSummary | null {
  if (states === undefined || states.length === 0) return null;
  const newest = newestVerifiedRestorePoint(states);
  const schedules = assessSchedules(states, nowMs);
  return {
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

export function backupProblems(backups: BackupsSummary | null): Problem[] {
  const { overdue = [], broken = [], failing = [] } = backups ?? {};
  return [
    ...overdue.map((name) => ({
      node: null,
      what: `the backup for schedule ${name} is overdue`,
      next: `kubectl etcd schedule status ${name}`,
    })),
    ...broken.map(({ schedule, node, why }) => ({
      node,
      what: `the newest backups of schedule ${schedule} cannot be restored: ${why}`,
      next: `kubectl etcd schedule status ${schedule}`,
    })),
    ...failing.map(({ schedule, node, what }) => ({
      node,
      what: `a backup for schedule ${schedule} failed: ${what}`,
      next: `kubectl etcd schedule status ${schedule}`,
    })),
  ];
}
