import {
  encryptToFlag,
  multiValueFlag,
  noEncryptionFlag,
  outputFlag,
  sourceStoreFlag,
  targetNodeFlag,
  type CommandFlags,
  etcdPrefixFlag,
  sourceNodeFlag,
  noIndexFlag,
  snapshotFlags,
  revisionFlag,
} from '../../command-line/flags.ts';

export const storeArgument = {
  '[store]':
    'Name of a store, or s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/PATH, node:///DIR or ./DIR; default: the only one',
} as const;
export const targetArgument = {
  '[to]':
    'Store to save to: its name, or s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/PATH, node:///DIR or ./DIR; default: the only one',
} as const;

/** For commands that read a snapshot. */
export const snapshotArgument = {
  '<snapshot>':
    'File, data directory, backup folder, - for standard input, URL (s3://BUCKET/PREFIX/NAME), name from "snapshot list", or latest',
} as const;

export const salvageFlag = { '--salvage': 'Read past damaged pages, and say what is uncertain or lost' } as const;

export const copyFlags = {
  ...sourceStoreFlag,
  ...targetNodeFlag,
  ...encryptToFlag("Encrypt an unencrypted snapshot to this age recipient; default: the store's key, or the cluster's"),
  ...noEncryptionFlag('Leave an unencrypted snapshot as it is'),
  ...outputFlag('json, yaml or name'),
} as const;

export const diffFlags = {
  ...snapshotFlags,
  '--kind <kinds>': multiValueFlag('Compare only these resources, named as for kubectl get: deploy,secrets'),
  '-n, --namespace <name>': 'Compare only this namespace',
  ...sourceNodeFlag('Compare with the member on this node; default: a healthy follower'),
  ...noIndexFlag,
  ...etcdPrefixFlag,
  ...outputFlag('json, yaml, or wide for every object and its changed fields'),
} as const;
export type DiffFlags = CommandFlags<typeof diffFlags>;

export const getFlags = {
  ...snapshotFlags,
  '-n, --namespace <name>': 'Namespace of the object; default: default',
  '-A, --all-namespaces': 'List the resource in all namespaces',
  '--show-managed-fields': 'Include managedFields',
  '--via-server': 'Let the API server decode unknown fields, using a dry run that stores nothing',
  ...revisionFlag,
  ...salvageFlag,
  ...noIndexFlag,
  ...etcdPrefixFlag,
  '-o, --output <format>': {
    text: 'Output format: yaml, json, or raw for the stored bytes. A list is a table unless you give yaml, json or name',
    default: 'yaml',
  },
} as const;
export type GetFlags = CommandFlags<typeof getFlags>;

export const keysFlags = {
  ...snapshotFlags,
  '--values': 'Include the values: text as it is, everything else in base64',
  ...revisionFlag,
  ...salvageFlag,
  ...noIndexFlag,
  ...outputFlag('json, one object per line, with revisions, lease and size'),
} as const;
export type KeysFlags = CommandFlags<typeof keysFlags>;

export const readFlags = {
  ...snapshotFlags,
  '-n, --namespace <name>': 'List only this namespace; default: all',
  '-A, --all-namespaces': 'List all namespaces',
  ...revisionFlag,
  ...salvageFlag,
  ...noIndexFlag,
  ...etcdPrefixFlag,
  ...outputFlag('json, yaml or name'),
} as const;
export type ReadFlags = CommandFlags<typeof readFlags>;

export const usageFlags = {
  ...snapshotFlags,
  '--html <file>': 'Also write an HTML page that maps the space usage',
  ...etcdPrefixFlag,
  ...outputFlag('json or yaml'),
} as const;
export type UsageFlags = CommandFlags<typeof usageFlags>;
