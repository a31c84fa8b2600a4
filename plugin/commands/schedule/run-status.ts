import { newestScheduleRecords } from '../../../core/backup/assess.ts';
import { judgeBackups } from '../../../core/backup/verdict.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { unknownScheduleFailure } from '../../backups/schedule/run-run.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import type { CommandInput } from '../../connect/context.ts';
import { reportedProblem } from '../../diagnosis/restorable-text.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatScheduleStatus } from './status-lines.ts';

/** `schedule status`. Exits with 3 if the backups have a problem, or a node that might hold one is unreachable. */
export async function runScheduleStatus({
  name,
  flags,
  context,
  open,
}: CommandInput & { readonly name: string | undefined }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  progress.wait(`asking ${formatCount(connection.nodes.length, 'node')}`);
  const { states, unreached } = await fetchBackupStates(connection, signal);
  if (states.length === 0) for (const failure of unreached.values()) throw failure;
  progress.end();
  const nowMs = Date.now();
  const judged = judgeBackups(states, nowMs, { only: name });
  const { verdict, problems, schedules, newest = null } = judged;
  if (name !== undefined && schedules.length === 0)
    throw unknownScheduleFailure(
      name,
      newestScheduleRecords(states).map((schedule) => schedule.name),
    );
  if (format === 'json' || format === 'yaml') {
    const notReached = [...unreached].map(([node, { reason, message }]) => ({ node, reason, message }));
    const document = {
      verdict,
      problems: problems.map(reportedProblem),
      newestVerified: newest,
      schedules,
      notReached,
    };
    terminal.print(formatValue(document, format));
  } else terminal.printAdvice(formatScheduleStatus(judged, nowMs, terminal));
  for (const [node, { message }] of unreached) terminal.note(`warning: ${node} was not asked: ${message}`);
  return verdict === 'at-risk' || unreached.size > 0 ? exitCode.degraded : exitCode.done;
}
