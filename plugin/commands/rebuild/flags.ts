import {
  allowUnsignedFlag,
  consentFlags,
  dryRunFlag,
  encryptToFlag,
  ageIdentityFlag,
  outputFlag,
  savedFileFlags,
  sshFlag,
  lostDiskFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const rebuildFlags = {
  '--snapshot <store-or-file>': {
    text: 'URL or file of the snapshot; a store, to use its newest one; or STORE/latest@TIME',
    aliases: ['--from'],
    field: 'from',
  },
  ...sshFlag('Machines of the new control plane, and any workers: root@cp1,root@worker1'),
  ...savedFileFlags,
  '--new-keys': 'With --yes: allow a new CA even if there are signs that the old keys were saved',
  '--endpoint <host:port>': 'New address of the API servers; default: the old one',
  '--rehearse': 'Build a separate copy while the cluster still runs, without its stores, schedules, address or workers',
  ...encryptToFlag('Encrypt future backups to these age recipients, instead of those in the backup'),
  '--port <number>': 'Port on which the agents listen; default: 2378',
  ...ageIdentityFlag,
  ...allowUnsignedFlag,
  ...consentFlags,
  ...lostDiskFlag,
  ...dryRunFlag,
  ...outputFlag('json or yaml'),
} as const;
export type RebuildFlags = CommandFlags<typeof rebuildFlags>;
