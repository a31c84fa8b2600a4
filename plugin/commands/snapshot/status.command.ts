import { defineCommand } from '../../command-line/command.ts';
import { outputFlag, snapshotFlags } from '../../command-line/flags.ts';
import { snapshotArgument } from './shared-flags.ts';

export const status = defineCommand({
  name: 'status',
  summary: 'Show hash, revision and size of a snapshot',
  details: 'Shows the same figures as "etcdutl snapshot status". Reads the whole file once.',
  arguments: snapshotArgument,
  flags: { ...snapshotFlags, ...outputFlag('json or yaml') },
  examples: {
    'Inspect a snapshot file': 'kubectl etcd snapshot status backup.db',
    'Read an encrypted file': 'kubectl etcd snapshot status backup.db.zst.age --identity key.txt',
  },
  exits: { done: 'shown' },
  run: async (given, { snapshot: file }) => (await import('./run-file-status.ts')).runFileStatus({ ...given, file }),
});
