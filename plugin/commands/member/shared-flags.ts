import { consentFlags, dryRunFlag, multiValueFlag, outputFlag } from '../../command-line/flags.ts';

/** For commands that add, repair or remove members. */
export const memberFlags = {
  ...consentFlags,
  '--wiped <node>': multiValueFlag('Ignore this other node, which lost its data and started a cluster of its own'),
  '--drop-cluster <id>': multiValueFlag(
    'Discard the etcd cluster with this ID, so that its nodes can join a smaller one',
  ),
  '--allow-data-loss': "Set the node's data aside even if it has writes that the cluster has lost",
  ...dryRunFlag,
  ...outputFlag('json or yaml'),
} as const;

/** For a new member whose node has no etcd manifest. */
export const memberUrlFlags = {
  '--peer-url <url>': "URL for the other members; default: like theirs, with the node's address",
  '--client-url <url>': "URL for clients; default: like those of the others, with the node's address",
} as const;
