import { defineCommand } from '../../command-line/command.ts';
import { ageIdentityFlag, outputFlag, encryptAndCompressFlags, targetNodeFlag } from '../../command-line/flags.ts';
import { targetArgument } from './shared-flags.ts';

export const importSnapshot = defineCommand({
  name: 'import',
  summary: "Import another tool's snapshot into a store",
  details: 'Reads .db, .db.gz, .tar.gz and .zip files, verifies the snapshot, and saves it with a manifest.',
  arguments: {
    '<file>': 'File, data directory, backup folder, - for standard input, or URL: s3://BUCKET/PREFIX/NAME',
    ...targetArgument,
  },
  flags: { ...encryptAndCompressFlags, ...ageIdentityFlag, ...targetNodeFlag, ...outputFlag('json, yaml or name') },
  examples: {
    'Import a snapshot made by a script':
      'kubectl etcd snapshot import prod-backup-etcd-3.5.16-20261101.db.tar.gz offsite',
  },
  exits: { done: 'verified and saved', refused: 'refused, because it is damaged or exists there; nothing was changed' },
  run: async (given, { file, to }) =>
    (await import('../../backups/save/run-import.ts')).runSnapshotImport({ ...given, file, to }),
});
