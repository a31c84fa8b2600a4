import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import {
  etcdSelectorFlag,
  outputFlag,
  temporaryPodsFlag,
  overwriteFlag,
  encryptAndCompressFlags,
  sourceNodeFlag,
  withPkiFlag,
} from '../../command-line/flags.ts';
import type { SaveFlags } from '../../snapshot-source/flags.ts';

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
  flags: {
    ...etcdSelectorFlag,
    ...encryptAndCompressFlags,
    '--store <name>': 'Save to this store',
    ...sourceNodeFlag('Save from the member on this node; default: a healthy follower'),
    '--allow-damaged': 'Keep the file even if the database is damaged; needs --node',
    '--stopped': "Read a stopped member's database and replay its write-ahead log",
    ...withPkiFlag,
    ...overwriteFlag,
    ...temporaryPodsFlag,
    ...outputFlag('json, yaml or name'),
  },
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
  run: async (given: CommandHandlerInput<SaveFlags>, to?: string) =>
    (await import('../../backups/save/run-save.ts')).runSave({ ...given, to }),
});
