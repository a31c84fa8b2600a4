import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { storeArgument } from './shared-flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List the snapshots in a store, the newest first',
  details:
    'Needs no cluster if this machine reaches the store. Also names unfinished and damaged files, and shows what the backups of other tools hold.',
  arguments: storeArgument,
  flags: { '--all-clusters': 'Include snapshots of other clusters', ...outputFlag('wide, json, yaml or name') },
  examples: {
    'List the snapshots in a store': 'kubectl etcd snapshot list offsite',
    'Look into a folder or an archive of backups': 'kubectl etcd snapshot list /var/backups/etcd',
    'List them on a new laptop, without a cluster': 'kubectl etcd snapshot list s3://etcd-backups/prod-eu1',
  },
  exits: { done: 'listed', degraded: 'listed, except for nodes that do not answer' },
  run: async (given, { store }) => (await import('./run-list.ts')).runSnapshotList({ ...given, store }),
});
