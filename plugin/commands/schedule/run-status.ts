import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { unknownScheduleFailure } from '../../backups/schedule/run-run.ts';
import { fetchBackupStates, newestVerifiedRestorePoint } from '../../cluster/backup-states.ts';
import type { CommandInput } from '../../connect/context.ts';
import { assessSchedules } from '../../diagnosis/judge-backups.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatScheduleStatus } from './status-lines.ts';

/**
 * `schedule status`. Exits with 3 if a schedule is overdue, its chain is broken, its last backup shrank sharply, or a
 * node that might hold the backup is unreachable.
 */
export async function runScheduleStatus({
  name,
  flags,
  context,
  open,
}: CommandInput & { readonly name: string | undefined }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const reach = await open();
  progress.wait(`asking ${formatCount(reach.nodes.length, 'node')}`);
  const { states, unreached } = await fetchBackupStates(reach, signal);
  if (states.length === 0) for (const failure of unreached.values()) throw failure;
  progress.end();
  const nowMs = Date.now();
  const all = assessSchedules(states, nowMs);
  const schedules = all.filter((schedule) => name === undefined || schedule.name === name);
  if (name !== undefined && schedules.length === 0)
    throw unknownScheduleFailure(
      name,
      all.map((schedule) => schedule.name),
    );
  const newest = newestVerifiedRestorePoint(states);
  if (format === 'json' || format === 'yaml') {
    const notReached = [...unreached].map(([node, { reason, message }]) => ({ node, reason, message }));
    terminal.print(formatValue({ newestVerified: newest ?? null, schedules, notReached }, format));
  } else if (schedules.length === 0) {
    terminal.note('No schedules defined: kubectl etcd schedule set NAME --cron "0 */2 * * *" --store NAME');
  } else terminal.printAdvice(formatScheduleStatus({ schedules, newest, nowMs }, terminal));
  for (const [node, { message }] of unreached) terminal.note(`warning: ${node} was not asked: ${message}`);
  const isDoubtful = schedules.some(
    ({ overdue, broken, lastSuccess }) => overdue || broken.length > 0 || lastSuccess?.holdsLess !== undefined,
  );
  return isDoubtful || unreached.size > 0 ? exitCode.degraded : exitCode.done;
}
