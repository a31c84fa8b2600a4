import { defineCommand } from '../../command-line/command.ts';
import { etcdSelectorFlag, outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List alarms, and whether their cause is gone',
  flags: { ...etcdSelectorFlag, ...outputFlag('json or yaml') },
  examples: { 'Find out why etcd refuses writes': 'kubectl etcd alarm list' },
  anyRole: true,
  exits: { done: 'no alarms', degraded: 'an alarm is raised' },
  run: async (given) => (await import('../../repairs/alarms.ts')).runAlarmList(given),
});
