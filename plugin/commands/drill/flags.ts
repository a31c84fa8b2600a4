import {
  ageIdentityFlag,
  outputFlag,
  savedFileFlags,
  sourceStoreFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const drillFlags = {
  '--rebuild': 'Only check that the backup has everything to rebuild the cluster on new machines',
  ...savedFileFlags,
  '--api-server': "Also check that the node's kube-apiserver lists every resource and decrypts every Secret",
  ...ageIdentityFlag,
  ...sourceStoreFlag,
  '--node <name>': 'Node to restore on; default: a node with a healthy member',
  ...outputFlag('json or yaml'),
} as const;
export type DrillFlags = CommandFlags<typeof drillFlags>;
