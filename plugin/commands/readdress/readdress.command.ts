import { defineCommand, runRepair } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import {
  allowDataLossFlag,
  consentFlags,
  deadNodesFlag,
  dryRunFlag,
  outputFlag,
  lostDiskFlag,
} from '../../command-line/flags.ts';

export const readdress = defineCommand({
  name: 'readdress',
  summary: 'Move the control plane to the new IP addresses of its machines',
  details: `Replaces the addresses in etcd's flags and member list, certificates, manifests, kubeconfigs, the kubelet's settings, /etc/hosts and kubeadm's ConfigMaps. Works for one node or all. With quorum, it keeps all data. Without quorum, it recovers the cluster from its most up-to-date member.

The machines must already have their new addresses. Without arguments, each node proposes its own. Workers are updated too, if --ssh names them. If it is interrupted, run it again.`,
  connect: 'operation',
  arguments: {
    '[node=address...]': { text: 'New address of a node; default: the only unused one that it has', field: 'words' },
  },
  flags: {
    ...consentFlags,
    ...allowDataLossFlag,
    ...lostDiskFlag,
    ...deadNodesFlag('Nodes that are powered off for good'),
    '--ignore-snapshots': "Without quorum, use the members' data even if a backup is newer",
    ...dryRunFlag,
    ...outputFlag('json or yaml'),
  },
  examples: {
    'On a node, show what would change': 'kubectl etcd readdress --dry-run',
    'From your machine, after all nodes have moved':
      'kubectl etcd readdress --ssh root@10.0.1.11,root@10.0.1.12,root@10.0.1.13',
    'Choose the address': 'kubectl etcd readdress cp2=10.0.1.12',
  },
  exits: {
    done: 'moved, or nothing had to change',
    degraded: 'moved, but etcd stays stopped until its data is repaired',
    ...operationExitCodes,
  },
  run: async (input, { words: assignments }) => {
    const { proposeReaddress } = await import('../../repairs/readdress/readdress.ts');
    const { parseAddresses } = await import('../../repairs/readdress/moves.ts');
    const request = {
      ...input.flags,
      addresses: parseAddresses(assignments),
      mayContinue: input.flags.dryRun !== true,
    };
    (await import('../../report/ask.ts')).validateConfirmationFlags(input.flags);
    return await runRepair(proposeReaddress, request, input);
  },
});
