import type { BackupState } from '../../core/backup/node-state.ts';
import { advise } from '../../core/failure.ts';
import type { Problem } from '../diagnosis/access.ts';
import type { MemberRow } from './document.ts';

/** Members whose database failed the page check of a backup. */
export function damagedDatabaseProblems(states: readonly BackupState[] = []): Problem[] {
  return states.flatMap(({ node, damage }) =>
    damage === undefined
      ? []
      : [{ node, what: `its database is damaged: ${damage.why}`, next: advise`$ kubectl etcd doctor` }],
  );
}

export function droppedWriteProblems(nodes: readonly string[] = []): Problem[] {
  return nodes.map((node) => ({
    node,
    what: 'etcd serves reads, but drops every write',
    next: advise`$ kubectl etcd doctor`,
  }));
}

export function restartLoopProblems(nodes: readonly string[] = []): Problem[] {
  return nodes.map((node) => ({
    node,
    what: 'etcd runs now, but keeps restarting',
    next: advise`$ kubectl etcd doctor`,
  }));
}

/** Marks the members with these problems as unhealthy, although etcd itself reports them as healthy. */
export function markUnhealthy(rows: readonly MemberRow[], problems: readonly Problem[], status: string): MemberRow[] {
  return rows.map((row) =>
    row.healthy && problems.some(({ node }) => node === row.node) ? { ...row, healthy: false, status } : row,
  );
}
