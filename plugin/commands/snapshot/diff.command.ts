import { defineCommand } from '../../command-line/command.ts';
import { snapshotArgument, diffFlags } from './shared-flags.ts';

export const diff = defineCommand({
  name: 'diff',
  summary: 'Show what a restore of a snapshot would change',
  details:
    'Compares the snapshot with the running etcd: what a restore would delete, bring back, and reset to an older state. Changes nothing. Works without quorum.',
  arguments: snapshotArgument,
  flags: diffFlags,
  examples: {
    'Show what a restore would change': 'kubectl etcd snapshot diff backup.db',
    'Compare with the newest snapshot in a store': 'kubectl etcd snapshot diff latest --store offsite',
    'List the namespaces that were deleted since':
      "kubectl etcd snapshot diff backup.db -o json | jq -r '.broughtBack.namespaces[]'",
  },
  exits: { done: 'compared, with or without differences' },
  run: async (given, { snapshot }) => (await import('./run-diff.ts')).runDiff({ ...given, given: snapshot }),
});
