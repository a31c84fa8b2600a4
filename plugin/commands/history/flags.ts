import {
  allowUnsignedFlag,
  etcdPrefixFlag,
  readFromNodeFlag,
  ageIdentityFlag,
  outputFlag,
  type CommandFlags,
  dryRunFlag,
  toNamespaceFlag,
} from '../../command-line/flags.ts';

/** The flags that choose where `history` and `undelete` search. */
const searchFlags = {
  '--since <time>': { text: 'How far back to search', default: '24h' },
  '--store <store>': 'Store whose backups are searched; default: all',
  '--no-log': "Do not search the members' write-ahead logs",
  '--no-backups': 'Do not search backups',
  ...readFromNodeFlag,
  ...ageIdentityFlag,
  ...allowUnsignedFlag,
  ...etcdPrefixFlag,
  ...outputFlag('json or yaml'),
} as const;

export const historyFlags = {
  '--deleted': 'List what was deleted, by namespace and owner',
  '--status': 'Also show changes of the status',
  '-n, --namespace <name>': 'Namespace of the object; default: default, or all with --deleted',
  ...searchFlags,
  ...outputFlag('json, yaml, or wide to include deleted objects that Kubernetes manages itself'),
} as const;
export type HistoryFlags = CommandFlags<typeof historyFlags>;

export const undeleteFlags = {
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  '--revision <number>': 'Use the state at this revision, which "history" shows',
  '--at <time>': 'Use the state at this time, as in latest@TIME: 18:52:10, or an age such as 2h',
  '--overwrite': 'Also overwrite existing objects',
  '--different-cluster <name>': 'Allow objects from this other cluster',
  ...toNamespaceFlag,
  ...dryRunFlag,
  ...searchFlags,
} as const;
export type UndeleteFlags = CommandFlags<typeof undeleteFlags>;
