import {
  dryRunFlag,
  etcdPrefixFlag,
  outputFlag,
  toNamespaceFlag,
  noIndexFlag,
  snapshotFlags,
  type CommandFlags,
} from '../command-line/flags.ts';

export const putBackCommandFlags = {
  '--snapshot <snapshot>': {
    text: 'Snapshot to take it from: file, data directory, - for standard input, URL, name in --store, or latest',
    field: 'from',
  },
  '--revision <number>': 'Older revision to take it from: of the snapshot, or without --snapshot of the running etcd',
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  '--overwrite': 'Also overwrite existing objects',
  '--different-cluster <name>': 'Allow objects from this other cluster',
  ...toNamespaceFlag,
  ...dryRunFlag,
  ...snapshotFlags,
  ...noIndexFlag,
  ...etcdPrefixFlag,
  ...outputFlag('json or yaml'),
} as const;
export type PutBackCommandFlags = CommandFlags<typeof putBackCommandFlags>;
