import { defineCommand } from '../../command-line/command.ts';
import { consentFlags } from '../../command-line/flags.ts';

export const deleteRetainedDataCommand = defineCommand({
  name: 'delete',
  summary: 'Delete old data on all nodes',
  details: 'This cannot be undone. First make sure that the cluster is healthy and has a new snapshot.',
  arguments: { '[id...]': 'Operations whose data to delete, as shown by "kept list"' },
  connect: 'prefer-direct',
  flags: { ...consentFlags, '--all': 'Delete the data of all operations' },
  examples: { 'Delete the old data of a restore': 'kubectl etcd kept delete r-7kq2m' },
  exits: {
    done: 'deleted',
    degraded: 'deleted, except for data that a node may still need; the output names it',
    refused: 'refused, because it was not confirmed or the operation is not finished',
  },
  run: async (given, { id: ids }) => (await import('./run-kept.ts')).runRetainedDataDelete({ ...given, ids }),
});
