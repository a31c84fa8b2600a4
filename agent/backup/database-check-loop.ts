import { setTimeout as sleep } from 'node:timers/promises';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import { checkMemberDatabase } from '../../core/cluster/etcd/check-member.ts';
import type { BackupService } from './backup-service.ts';

const pollIntervalMs = 5_000;
/** Interval for rechecking a database file that is already known to be damaged. */
const recheckIntervalMs = 10 * 60_000;
/**
 * After a check, pause for this multiple of its duration, so that a large database with frequent backups isn't checked
 * constantly.
 */
const pauseFactor = 100;

/**
 * Checks this member's database for damage. Taking a backup includes that check, so this loop covers the other cases:
 * another node has taken the scheduled backup, or the member is marked as damaged. Otherwise damage on a leader would
 * go unnoticed, and so would a repair. Runs until `signal` aborts, and never rejects.
 */
export async function runDatabaseCheckLoop(backups: BackupService, signal: AbortSignal): Promise<void> {
  const { etcd, node } = backups.dependencies;
  const { damage } = etcd;
  if (damage === undefined) return;
  let lastCheckMs = performance.now();
  let checkRequestedMs = -Infinity;
  damage.onRecord(() => (lastCheckMs = performance.now()));
  backups.records.onRun(({ kind, result }) => {
    if (kind === 'backup' && result === 'settled') checkRequestedMs = performance.now();
  });
  const isDue = async () =>
    checkRequestedMs > lastCheckMs ||
    ((await damage.isSuspect()) &&
      ((await damage.current()) === undefined || performance.now() - lastCheckMs >= recheckIntervalMs));
  for (let pauseMs = 0; !signal.aborted;) {
    try {
      await sleep(scaledDelayMs(pollIntervalMs + pauseMs), undefined, { signal, ref: false });
      pauseMs = 0;
      if (!(await isDue()) || (await backups.whyBlocked('page check')) !== undefined) continue;
      const startedMs = performance.now();
      await checkMemberDatabase(await etcd.endpoint(), node, signal);
      if (await damage.isSuspect('hash')) await backups.comparer.compare({}, signal);
      pauseMs = Math.min(pauseFactor * (performance.now() - startedMs), recheckIntervalMs);
    } catch {
      // The member doesn't answer, or is still damaged. Both are reported elsewhere.
    }
  }
}
