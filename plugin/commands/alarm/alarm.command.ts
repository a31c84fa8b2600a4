import { defineGroup, defineCommand, runRepair } from '../../command-line/command.ts';
import { etcdSelectorFlag, outputFlag } from '../../command-line/flags.ts';

const disarm = defineCommand({
  name: 'disarm',
  summary: 'Clear the alarms whose cause is gone',
  details:
    'NOSPACE is cleared once the database is below 90 % of its quota: kubectl etcd defrag frees space and then clears it, too. CORRUPT is cleared once all members hold the same data, which is compared first.',
  flags: { ...etcdSelectorFlag, ...outputFlag('json or yaml') },
  examples: { 'Accept writes again after raising the quota': 'kubectl etcd alarm disarm' },
  withoutNode: true,
  exits: {
    done: 'cleared, or there was none',
    degraded: 'some were cleared; others still have a cause',
    refused: 'refused, because the cause is not gone; nothing was changed',
  },
  run: async (input) => {
    const { proposeDisarm } = await import('../../repairs/alarms.ts');
    return await runRepair(proposeDisarm, {}, input);
  },
});

const list = defineCommand({
  name: 'list',
  summary: 'List alarms, and whether their cause is gone',
  flags: { ...etcdSelectorFlag, ...outputFlag('json or yaml') },
  examples: { 'Find out why etcd refuses writes': 'kubectl etcd alarm list' },
  anyRole: true,
  withoutNode: true,
  exits: { done: 'no alarms', degraded: 'an alarm is raised' },
  run: async (input) => (await import('../../repairs/alarms.ts')).runAlarmList(input),
});

export const alarm = defineGroup({
  name: 'alarm',
  summary: "List and clear etcd's alarms",
  details:
    'NOSPACE: a database has reached its quota, and the cluster refuses writes. CORRUPT: the data of the members differs.',
  examples: { 'Find out why etcd refuses writes': 'kubectl etcd alarm list' },
  commands: [list, disarm],
});
