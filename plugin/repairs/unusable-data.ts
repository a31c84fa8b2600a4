/** Recognizes a member whose data is unusable, so that no new setting, certificate or address can start it. Pure. */
import type { NodeState } from '../../core/operation/messages.ts';
import type { Reason } from '../../core/errors/reasons.ts';

const damageReasons = new Set<Reason | undefined>([
  'member-damaged',
  'database-stale',
  'not-a-database',
  'snapshot-damaged',
  'wal-damaged',
  'wal-missing',
  'log-behind-database',
]);

/** Whether etcd is down, and can't start on its files. Files that couldn't be read don't count. */
export function hasDamagedData({ status, noRaft, places }: NodeState): boolean {
  return status === undefined && places?.hasMember !== false && damageReasons.has(noRaft?.reason);
}

/** Whether etcd is down, and its data is damaged or gone. */
export function hasUnusableData(state: NodeState): boolean {
  return hasDamagedData(state) || (state.status === undefined && state.places?.hasMember === false);
}
