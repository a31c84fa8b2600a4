import type { BackupState } from '../../../core/backup/node-state.ts';
import type { Problem } from './document.ts';

/** Members whose database failed the page check of a backup. */
export function damageProblems(states: readonly BackupState[] = []): Problem[] {
  return states.flatMap(({ node, damage }) =>
    damage === undefined ? [] : [{ node, what: `its database is damaged: ${damage.why}`, next: 'kubectl etcd doctor' }],
  );
}
