import { defineCommand } from '../../command-line/command.ts';
import { snapshotArgument, usageFlags } from './shared-flags.ts';

export const usage = defineCommand({
  name: 'usage',
  summary: 'Show what takes up space in a database',
  details:
    'Shows live data, history that a compaction frees, and free space that "defrag" returns, by resource and namespace.',
  arguments: snapshotArgument,
  flags: usageFlags,
  examples: { 'Find out why the database grows': 'kubectl etcd snapshot usage backup.db' },
  exits: { done: 'shown' },
  run: async (given, { snapshot: file }) => (await import('./run-usage.ts')).runUsage({ ...given, file }),
});
