import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, outputFlag } from '../../command-line/flags.ts';

export const deleteSnapshot = defineCommand({
  name: 'delete',
  summary: 'Delete snapshots from a store',
  details: "This cannot be undone. Refuses to delete a cluster's newest verified snapshot.",
  arguments: {
    '<store>': 'Name of a store, or its URL; leave it out if there is only one',
    '[name...]': 'Snapshots, or unfinished files, as shown by "snapshot list"',
  },
  flags: {
    ...consentFlags,
    '--even-newest-verified': 'Delete even the newest verified snapshot',
    ...outputFlag('json or yaml'),
  },
  examples: { 'Delete a snapshot': 'kubectl etcd snapshot delete offsite prod-eu1-20261121T101502Z.db.zst' },
  exits: { done: 'deleted', refused: 'refused, because it was not confirmed or is the newest verified one' },
  run: async (given, { store, name: names }) =>
    (await import('./run-delete.ts')).runSnapshotDelete({ ...given, operands: [store, ...names] }),
});
