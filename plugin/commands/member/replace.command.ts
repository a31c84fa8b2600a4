import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { deadNodesFlag, lostDiskFlag } from '../../command-line/flags.ts';
import { memberFlags, memberUrlFlags } from './shared-flags.ts';

export const replace = defineCommand({
  name: 'replace',
  summary: 'Replace a member with one on a new machine',
  details: `The new machine has the name and address of the old one, or is another node (--with). It needs an agent. Whatever else it lacks is created or copied, as with "member add".

A healthy member stays until the new one votes. Refuses if the others would have no quorum.`,
  arguments: { '<node>': 'Node whose member to replace' },
  connect: 'direct',
  flags: {
    ...memberFlags,
    ...lostDiskFlag,
    ...memberUrlFlags,
    '--with <newnode>': 'Node that takes its place; default: a new machine with the same name',
    '--ssh <machine>':
      'Set up a reinstalled machine first, where etcd is a systemd service: its programs, unit and configuration are copied from a healthy node',
    ...deadNodesFlag('Confirm that these nodes are powered off for good'),
  },
  examples: {
    'Use a new machine with the same name': 'kubectl etcd member replace cp3',
    'cp3 was reinstalled, and etcd runs under systemd': 'kubectl etcd member replace cp3 --ssh root@cp3',
    'Use another machine': 'kubectl etcd member replace cp3 --with cp4',
    'Use another machine; cp3 is gone for good': 'kubectl etcd member replace cp3 --with cp4 --dead cp3',
  },
  exits: { done: 'the new member votes', ...operationExitCodes },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeReplace } = await import('../../repairs/member/join.ts');
    return await runRepair(proposeReplace, { ...given.flags, node }, given);
  },
});
