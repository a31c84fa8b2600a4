import {
  allowUnsignedFlag,
  consentFlags,
  deadNodesFlag,
  dryRunFlag,
  ageIdentityFlag,
  multiValueFlag,
  outputFlag,
  sourceStoreFlag,
  lostDiskFlag,
  trustPeerUrlFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const restoreFlags = {
  ...consentFlags,
  ...lostDiskFlag,
  ...trustPeerUrlFlag,
  ...ageIdentityFlag,
  ...sourceStoreFlag,
  ...dryRunFlag,
  '--bump-revision <n>': {
    text: 'Raise the revision by this number, so that no client keeps a stale cache: auto, a number, or 0',
    default: 'auto',
  },
  '--different-cluster <name>': 'Allow a snapshot from this other cluster',
  '--allow-non-kubernetes': 'Allow a snapshot that is empty, or has no kube-system namespace',
  ...allowUnsignedFlag,
  '--nodes <nodes>': multiValueFlag(
    'Restore only to these nodes, and leave the others out: cp1,cp2; default: all that are not fenced',
  ),
  ...deadNodesFlag('Nodes that are powered off for good, to restore without them'),
  '--restart-kubelets': 'Restart the kubelets of the control-plane nodes at the end',
  ...outputFlag('wide, json or yaml'),
} as const;
export type RestoreFlags = CommandFlags<typeof restoreFlags>;
