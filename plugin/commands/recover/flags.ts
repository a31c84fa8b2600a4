import {
  allowDataLossFlag,
  consentFlags,
  deadNodesFlag,
  dryRunFlag,
  ageIdentityFlag,
  outputFlag,
  sourceNodeFlag,
  lostDiskFlag,
  trustPeerUrlFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const recoverFlags = {
  ...consentFlags,
  ...allowDataLossFlag,
  ...lostDiskFlag,
  ...trustPeerUrlFlag,
  ...sourceNodeFlag('Use the member on this node; default: the most up-to-date one'),
  ...deadNodesFlag('Nodes that are powered off for good'),
  '--method <method>': 'force-new-cluster, or restore, which gives new member IDs; default: force-new-cluster',
  '--ignore-snapshots': "Use the members' data even if a backup or a snapshot on a node is newer",
  ...ageIdentityFlag,
  ...dryRunFlag,
  ...outputFlag('json or yaml'),
} as const;
export type RecoverFlags = CommandFlags<typeof recoverFlags>;
