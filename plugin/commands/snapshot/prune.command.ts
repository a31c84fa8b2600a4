import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, outputFlag, retentionFlags } from '../../command-line/flags.ts';
import { storeArgument } from './shared-flags.ts';

export const prune = defineCommand({
  name: 'prune',
  summary: "Delete a cluster's old snapshots from a store",
  details:
    'Deletes the snapshots that no --keep or --max rule keeps. Never deletes anything without rules, the newest verified snapshot, or snapshots of other clusters.',
  arguments: storeArgument,
  flags: {
    ...consentFlags,
    ...retentionFlags,
    '--dry-run': 'Show what would be deleted, and why, and exit',
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Show what would be deleted': 'kubectl etcd snapshot prune offsite --keep-last 3 --keep-daily 7 --dry-run',
    'Run it in a script': 'kubectl etcd snapshot prune offsite --max-age 15d --yes --cluster-name prod-eu1',
  },
  exits: {
    done: 'deleted, or there was nothing to delete',
    refused: 'refused, because it was not confirmed; nothing was deleted',
  },
  run: async (given, { store }) => (await import('./run-prune.ts')).runSnapshotPrune({ ...given, store }),
});
