import {
  allowDataLossFlag,
  consentFlags,
  deadNodesFlag,
  ageIdentityFlag,
  multiValueFlag,
  outputFlag,
  overwriteFlag,
  lostDiskFlag,
  sourceStoreFlag,
  trustPeerUrlFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const salvageFlags = {
  '--to <file>': 'Write the snapshot to this file; default: a private file, which "kept list" shows',
  ...overwriteFlag,
  '--node <name>': 'Salvage the member on this node; default: the one with the newest data',
  '--revision <number>': 'Go back to this older revision: of SOURCE, or without SOURCE of the running etcd',
  '--fill-from <snapshots>': multiValueFlag('Fill gaps from these older snapshots or data directories, or latest'),
  ...sourceStoreFlag,
  ...ageIdentityFlag,
  '--exact': 'Refuse unless every object is exact',
  '--restore': 'Restore the result to the cluster, after confirmation',
  ...deadNodesFlag('With --restore: nodes that are powered off for good'),
  '--different-cluster <name>': 'With --restore: allow data from this other cluster',
  ...consentFlags,
  ...allowDataLossFlag,
  ...lostDiskFlag,
  ...trustPeerUrlFlag,
  '--dry-run': 'Show the report, but write no snapshot and change nothing',
  ...outputFlag('json or yaml, with every object that is not exact'),
} as const;
export type SalvageFlags = CommandFlags<typeof salvageFlags>;
