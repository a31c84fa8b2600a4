import type { LastNotification } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import type { BackupProblem, BackupVerdict } from '../../../core/backup/verdict.ts';

export interface BackupNotice {
  readonly event: 'failed' | 'overdue' | 'working';
  /** The text that follows `CLUSTER: `. */
  readonly text: string;
  /** The kinds of the problems that it reports. */
  readonly problems: readonly string[];
}

/** Signs of one outage. After the first, only `backup-overdue` is news. */
const notSaving: ReadonlySet<string> = new Set([
  'backup-failed',
  'backup-chain-broken',
  'backup-store-unreadable',
  'backup-outdated',
  'backup-overdue',
]);

/**
 * The message for a schedule's webhooks. Undefined if its problems are those that were last reported, or it is too early
 * to tell. Pure.
 */
export function backupNoticeFor(
  { name, store }: Pick<ScheduleRecord, 'name' | 'store'>,
  { problems: all, schedules }: BackupVerdict,
  last: LastNotification | undefined,
): BackupNotice | undefined {
  const told = last?.problems ?? { failed: ['backup-failed'], overdue: ['backup-overdue'] }[last?.event ?? ''] ?? [];
  const wasTold = ({ kind }: BackupProblem) => told.some((each) => topicOf(each) === topicOf(kind));
  const own = all.filter(({ schedule }) => (schedule ?? name) === name);
  const problems = own.filter((problem) => problem.isSettling !== true || wasTold(problem));
  // We advise suspending a clone's schedules. Its webhooks are the original's, where that message would be a false alarm.
  if (told.includes('backup-other-writer') && own.some(({ kind }) => kind === 'no-backup-schedule')) return undefined;
  const kinds = problems.map(({ kind }) => kind);
  const isOverdue = kinds.includes('backup-overdue');
  const isSame = problems.every(wasTold) && told.every((each) => kinds.some((kind) => topicOf(kind) === topicOf(each)));
  if (isSame && (!isOverdue || told.includes('backup-overdue'))) return undefined;
  const schedule = schedules.find((each) => each.name === name);
  const point = schedule?.restorable;
  const latest = point ? `The latest restore point is ${point.time}.` : 'No backup is known to be restorable.';
  if (problems.length === 0)
    return own.length > 0 || !point || schedule.paused
      ? undefined
      : { event: 'working', text: `backups of schedule ${name} to ${store} work again. ${latest}`, problems: [] };
  const text = problems.map(({ what, evidence: [why] }) => (why === undefined ? what : `${what}: ${why}`)).join('; ');
  return {
    event: isOverdue ? 'overdue' : 'failed',
    text:
      schedule === undefined
        ? `${text}: schedule ${name} was removed.`
        : `${text}. ${latest} Next: kubectl etcd schedule status ${name}`,
    problems: kinds,
  };
}

function topicOf(kind: string): string {
  return notSaving.has(kind) ? 'saving' : kind;
}
