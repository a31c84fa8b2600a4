import { defineCommand } from '../../command-line/command.ts';
import { liveUsageFlags } from './flags.ts';

export const usage = defineCommand({
  name: 'usage',
  summary: "Show what fills etcd's database",
  details:
    'Shows live data, history that a compaction frees, and free space that "defrag" returns: by resource, by namespace, and the largest objects.',
  flags: liveUsageFlags,
  examples: { 'Find out why the database grows': 'kubectl etcd usage' },
  exits: { done: 'shown' },
  run: async (given) => (await import('./run-usage.ts')).runUsage(given),
});
