import { defineCommand } from '../../command-line/command.ts';
import { outputFlag, snapshotFlags } from '../../command-line/flags.ts';
import { snapshotArgument } from './shared-flags.ts';

export const verify = defineCommand({
  name: 'verify',
  summary: 'Check that a snapshot is complete and unaltered',
  details:
    "Checks etcd's checksum, every page of the database, and the manifest with its signature if there is one. Files need no cluster. Also reads snapshots of other tools.",
  arguments: snapshotArgument,
  flags: { ...snapshotFlags, ...outputFlag('json or yaml') },
  examples: {
    'Verify a file': 'kubectl etcd snapshot verify prod-eu1-20261121T101502Z.db',
    'Verify the newest snapshot in a store': 'kubectl etcd snapshot verify latest --store offsite --identity key.txt',
  },
  exits: {
    done: 'complete and unaltered',
    failed: 'verification failed; the output says why',
    refused: 'not fetched, because its manifest is forged or not signed, or the disk is full',
  },
  run: async (given, { snapshot }) => (await import('./run-verify.ts')).runVerify({ ...given, given: snapshot }),
});
