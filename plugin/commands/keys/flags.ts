import {
  ageIdentityFlag,
  consentFlags,
  dryRunFlag,
  etcdPrefixFlag,
  type CommandFlags,
  etcdSelectorFlag,
  readFromNodeFlag,
  revisionFlag,
  outputFlag,
} from '../../command-line/flags.ts';

export const changeFlags = {
  '--hex': 'KEY is given as hexadecimal bytes, for keys that are not text',
  '--allow-dangerous': 'Allow changes to keys that the cluster depends on',
  ...dryRunFlag,
  ...consentFlags,
  ...etcdPrefixFlag,
} as const;

export const deleteFlags = {
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  '--prefix': 'Delete all keys that begin with KEY',
  '--all': 'Delete all objects of the resource in the namespace',
  '-A, --all-namespaces': 'Delete all objects of the resource, in all namespaces',
  '--older-than <time>': 'Delete only the objects that are older than this: 2h, 7d',
  '--reclaim': 'After deleting many: compact, defragment and clear the alarm',
  ...changeFlags,
} as const;
export type DeleteFlags = CommandFlags<typeof deleteFlags>;

export const liveGetFlags = {
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  '-A, --all-namespaces': 'List the resource in all namespaces',
  '--prefix': 'Print all keys that start with KEY',
  '--keys-only': 'Print names without values',
  '--print-value-only': { text: 'Print each value as it is, and a newline', hidden: true },
  '--consistency <level>': { text: 'l fails without a quorum, and s only warns', hidden: true },
  '--limit <count>': 'With --prefix: print at most this many keys',
  '--show-managed-fields': 'Include managedFields',
  '--via-server': 'Let the API server decode unknown fields, using a dry run that stores nothing',
  ...revisionFlag,
  ...readFromNodeFlag,
  ...etcdSelectorFlag,
  ...etcdPrefixFlag,
  '-o, --output <format>': {
    text: 'Output format: yaml, json, or raw for the bytes. A list is a table unless you give yaml, json, wide or name',
    default: 'yaml',
  },
} as const;
export type LiveGetFlags = CommandFlags<typeof liveGetFlags>;

export const liveLsFlags = {
  '-n, --namespace <name>': 'List only this namespace; default: all',
  '-A, --all-namespaces': 'List all namespaces',
  ...revisionFlag,
  ...readFromNodeFlag,
  ...etcdSelectorFlag,
  ...etcdPrefixFlag,
  ...outputFlag('wide (with the time of creation), json, yaml or name'),
} as const;
export type LiveLsFlags = CommandFlags<typeof liveLsFlags>;

export const putFlags = {
  '--file <file>': 'Read the value from this file',
  ...ageIdentityFlag,
  '--encrypt': "Encrypt a plain value with the API server's key for this resource",
  '--lease <id>': 'Attach the key to this lease, or with 0 to none; default: keep its lease',
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  ...changeFlags,
} as const;
export type ChangeFlags = CommandFlags<typeof putFlags>;

export const liveUsageFlags = {
  '--html <file>': 'Also write an HTML page that maps the space usage',
  ...readFromNodeFlag,
  ...etcdSelectorFlag,
  ...etcdPrefixFlag,
  ...outputFlag('json or yaml'),
} as const;
export type LiveUsageFlags = CommandFlags<typeof liveUsageFlags>;

export const watchFlags = {
  '-n, --namespace <name>': 'Count only this namespace; default: all',
  '-A, --all-namespaces': 'Count all namespaces',
  '--for <time>': 'Stop after this time: 30s; default: Ctrl-C, or 10s without a terminal',
  '--events': 'Print each write, as "etcdctl watch" does',
  '--prefix': { text: 'Like --events, and PREFIX is never the name of a resource', hidden: true },
  ...readFromNodeFlag,
  ...etcdSelectorFlag,
  ...etcdPrefixFlag,
  '-o, --output <format>': 'Output format: json or yaml; with --events json, one object per line',
} as const;
export type WatchFlags = CommandFlags<typeof watchFlags>;
