import { setTimeout as sleep } from 'node:timers/promises';
import { scaledDelayMs } from '../../core/time-scale.ts';
import { checkMemberDatabase } from '../etcd/check-member.ts';
import type { BackupService } from './backups.ts';

const pollEveryMs = 5_000;
/** Interval for rechecking a database file that is already known to be damaged. */
const recheckEveryMs = 10 * 60_000;
/**
 * After a check, pause for this multiple of its duration, so that a large database with frequent backups isn't checked
 * constantly.
 */
const restFactor = 100;

/**
 * Checks this node's member for damage when no backup on this node would: after another node has taken a scheduled
 * backup, and while the member is marked as damaged. Otherwise damage on a leader would go unnoticed, and so would a
 * repair. Runs until `signal` aborts, and never rejects.
 */
export async function runDatabaseCheckLoop(backups: BackupService, signal: AbortSignal): Promise<void> {
  const { etcd, node } = backups.parts;
  const { damage } = etcd;
  if (damage === undefined) return;
  let checkedMs = performance.now();
  let wantedMs = -Infinity;
  damage.onRecord(() => (checkedMs = performance.now()));
  backups.records.onRun(({ kind, result }) => {
    if (kind === 'backup' && result === 'settled') wantedMs = performance.now();
  });
  const isDue = async () =>
    wantedMs > checkedMs ||
    ((await damage.isSuspect()) &&
      ((await damage.current()) === undefined || performance.now() - checkedMs >= recheckEveryMs));
  for (let restMs = 0; !signal.aborted;)
    try {
      await sleep(scaledDelayMs(pollEveryMs + restMs), undefined, { signal, ref: false });
      restMs = 0;
      if (!(await isDue()) || (await backups.held('page check')) !== undefined) continue;
      const begunMs = performance.now();
      await checkMemberDatabase(await etcd.endpoint(), node, signal);
      restMs = Math.min(restFactor * (performance.now() - begunMs), recheckEveryMs);
    } catch {
      // The member doesn't answer, which is reported elsewhere. The check stays due.
    }
}
