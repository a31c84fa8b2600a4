import { defineCommand } from '../../command-line/command.ts';
import { targetArgument, copyFlags } from './shared-flags.ts';

export const copy = defineCommand({
  name: 'copy',
  summary: 'Copy a snapshot to another store',
  details:
    'Copies the snapshot as it is, with its manifest. An encrypted one stays encrypted and needs no key. An unencrypted one is encrypted if the store encrypts.',
  arguments: { '<snapshot>': 'File, URL (s3://BUCKET/PREFIX/NAME), name in --store, or latest', ...targetArgument },
  flags: copyFlags,
  examples: {
    'Copy the newest snapshot to a second store': 'kubectl etcd snapshot copy latest --store nas offsite',
    'Copy it to the current directory': 'kubectl etcd snapshot copy latest --store offsite ./',
    'Copy it to the disk of a node': 'kubectl etcd snapshot copy latest --store offsite node:///var/backups --node cp1',
  },
  exits: {
    done: 'copied and verified',
    refused: 'refused, because it exists there or the disk is full; nothing was changed',
  },
  run: async (given, { snapshot, to }) =>
    (await import('./run-copy.ts')).runSnapshotCopy({ ...given, given: snapshot, to }),
});
