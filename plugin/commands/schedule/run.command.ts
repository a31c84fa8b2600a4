import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { scheduleArgument } from './shared-flags.ts';

export const run = defineCommand({
  name: 'run',
  summary: 'Run a scheduled backup now',
  arguments: scheduleArgument,
  flags: outputFlag('json, yaml or name'),
  examples: { 'Test a new schedule': 'kubectl etcd schedule run main' },
  exits: { done: 'saved and verified' },
  run: async (given, { name }) =>
    (await import('../../backups/schedule/run-run.ts')).runScheduledBackupNow({ ...given, name }),
});
