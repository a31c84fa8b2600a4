import {
  allowUnsignedFlag,
  consentFlags,
  multiValueFlag,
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
    field: 'from',
  },
  ...sshFlag('Machines of the new control plane, and any workers: root@cp1,root@worker1'),
  '--in-place': "Use the cluster's own machines and, without --snapshot, the best copy of its data",
  '--dead <nodes>': multiValueFlag('With --in-place: nodes that are powered off for good'),
  '--different-cluster <name>': 'With --in-place: allow the data of this other cluster',
  '--allow-data-loss': 'With --in-place and --yes: go on although writes, keys or settings are lost',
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
