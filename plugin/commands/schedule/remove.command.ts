import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { scheduleArgument } from './shared-flags.ts';

export const remove = defineCommand({
  name: 'remove',
  summary: 'Remove a schedule, but keep its snapshots',
  arguments: scheduleArgument,
  flags: outputFlag('json or yaml'),
  examples: { 'Stop the nightly backups': 'kubectl etcd schedule remove nightly' },
  exits: { done: 'removed on all nodes', degraded: 'removed, but an agent is not updated yet; the output names it' },
  run: async (given, { name }) => (await import('./run-remove.ts')).runScheduleRemove({ ...given, name }),
});
