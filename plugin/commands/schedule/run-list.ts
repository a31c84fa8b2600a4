import { redactedSchedule } from '../../../core/backups/notify-url.ts';
import { incrementalIntervalSeconds, type ScheduleRecord } from '../../../core/backups/schedule.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { formatDurationFlag } from '../../../core/base/time/time-flag.ts';
import { formatRetentionRules } from '../../backups/rule-flags.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';

/** `schedule list`. Every agent has the same schedules, so asking one is enough. */
export async function runScheduleList({ flags, context, open }: CommandInput): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { schedules } = await askAnyAgent(await open(), scheduleApi.list.request(), signal);
  progress.end();
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { schedules: schedules.map(redactedSchedule) }, format);
  } else if (format === 'name') {
    terminal.print(
      formatNames(
        'schedule',
        schedules.map(({ name }) => name),
      ),
    );
  } else if (schedules.length === 0) {
    terminal.note(advise`No schedules defined: $ kubectl etcd schedule set NAME --cron "0 */2 * * *" --store NAME`);
  } else {
    terminal.print(
      joinWithNewlines(renderTable(columns, schedules, { widthColumns: terminal.widthColumns, paint: terminal.paint })),
    );
  }
  return exitCode.done;
}

const columns = [
  { header: 'name', cell: ({ name }: ScheduleRecord) => name },
  { header: 'cron', cell: ({ cron }: ScheduleRecord) => cron },
  {
    header: 'increments',
    cell: (schedule: ScheduleRecord) => {
      const seconds = incrementalIntervalSeconds(schedule);
      return seconds === undefined ? '' : formatDurationFlag(seconds);
    },
    canDrop: true,
  },
  { header: 'time zone', cell: ({ timeZone }: ScheduleRecord) => timeZone ?? 'UTC' },
  { header: 'store', cell: ({ store }: ScheduleRecord) => store },
  { header: 'keeps', cell: ({ keep }: ScheduleRecord) => formatRetentionRules(keep), canShrink: true },
  { header: 'drill', cell: ({ drill }: ScheduleRecord) => drill?.cron ?? '' },
  { header: 'state', cell: ({ paused }: ScheduleRecord) => (paused === true ? 'suspended' : 'active') },
];
