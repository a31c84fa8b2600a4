import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const status = defineCommand({
  name: 'status',
  summary: 'Show whether the backups can be restored, and what failed',
  details: 'Shows the last and the next backup of each schedule, the last error, and the last drill.',
  arguments: { '[name]': 'Only this schedule; default: all' },
  flags: outputFlag('json or yaml'),
  examples: {
    'Check the backups': 'kubectl etcd schedule status',
    'Check them from a monitoring system': 'kubectl etcd schedule status -o json',
  },
  anyRole: true,
  exits: {
    done: 'a recent backup can be restored, or the first one is not due yet',
    degraded: 'the backups have a problem, no schedule takes any, or an agent does not answer',
  },
  run: async (given, { name }) => (await import('./run-status.ts')).runScheduleStatus({ ...given, name }),
});
