import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List schedules, with their times, stores and rules',
  flags: outputFlag('json, yaml or name'),
  examples: { 'List all schedules': 'kubectl etcd schedule list' },
  anyRole: true,
  exits: { done: 'listed' },
  run: async (given) => (await import('./run-list.ts')).runScheduleList(given),
});
