import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { lostDiskFlag } from '../../command-line/flags.ts';
import { memberFlags, memberUrlFlags } from './shared-flags.ts';

export const add = defineCommand({
  name: 'add',
  summary: 'Add a member on a control-plane node that has none',
  details:
    "The node needs an agent. If it lacks etcd's manifest or certificates, they are created; if it lacks etcd's certificate authority, that is copied from a healthy node with its private key.\n\nThe new member copies the data of the others before it votes. Then the manifests of the other members are updated, one node at a time.",
  arguments: { '<node>': 'Node to add the member on' },
  connect: 'direct',
  flags: {
    ...memberFlags,
    ...lostDiskFlag,
    ...memberUrlFlags,
    '--ssh <machine>':
      "Set up an empty machine first: it gets an agent and, under systemd, a healthy node's programs, unit and configuration",
  },
  examples: {
    'Show the plan without changing anything': 'kubectl etcd member add cp3 --dry-run',
    'Grow from one member to three': 'kubectl etcd member add cp2; kubectl etcd member add cp3',
    'Add an empty machine to an external etcd': 'kubectl etcd member add etcd4 --ssh root@etcd4',
    'Use a separate network between members': 'kubectl etcd member add cp3 --peer-url https://192.168.7.13:2380',
  },
  exits: { done: 'the new member votes', ...operationExitCodes },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeAdd } = await import('../../repairs/member/join.ts');
    return await runRepair(proposeAdd, { ...given.flags, node }, given);
  },
});
