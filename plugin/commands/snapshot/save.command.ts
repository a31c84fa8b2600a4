import { saveFlags, type SaveFlags } from '../../backups/save/flags.ts';
import { defineCommand } from '../../command-line/command.ts';

export const save = defineCommand({
  name: 'save',
  summary: 'Save a snapshot of etcd',
  details: `Saves to a file, or straight from the node to a store. Works without quorum, too: do this first in any disaster.

Every page of the database is checked. If a member is damaged, another one is used, unless --node names it.

A snapshot contains every Secret of the cluster. Files have mode 0600; use --encrypt-to to encrypt them.`,
  arguments: {
    '[to]':
      'File, directory, name of a store, s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/PATH or node:///DIR; default: CLUSTER-YYYYMMDDTHHMMSSZ.db',
  },
  flags: saveFlags,
  examples: {
    'Save a snapshot to the current directory': 'kubectl etcd snapshot save',
    'Save to a store': 'kubectl etcd snapshot save offsite',
    'Save to a bucket with the credentials of this shell, encrypted':
      'kubectl etcd snapshot save s3://etcd-backups/prod-eu1 --encrypt-to age1...',
    'Save from the surviving member after quorum is lost': 'kubectl etcd snapshot save --node cp1 before-recovery.db',
  },
  pods: ({ from, stopped }: SaveFlags) => (from === undefined ? (stopped === true ? 'all' : 'any') : { node: from }),
  exits: {
    done: 'saved and verified',
    degraded: 'saved with --allow-damaged, and damaged: it cannot be restored',
    refused: 'refused, because the file exists or the disk is full; nothing was changed',
  },
  run: async (given, { to }) => (await import('../../backups/save/run-save.ts')).runSave({ ...given, to }),
});
