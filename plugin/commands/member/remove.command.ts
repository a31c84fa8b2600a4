import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { memberFlags } from './shared-flags.ts';

export const remove = defineCommand({
  name: 'remove',
  summary: 'Remove a member for good',
  details:
    'If its node answers, also stops etcd and the control plane there and moves the data aside. If not, make sure that it stays off. Refuses if the other members would have no quorum.',
  arguments: { '<node|id>': { text: 'Node, or ID of a member as shown by "member list"', field: 'member' } },
  connect: 'direct',
  flags: memberFlags,
  examples: {
    'Remove a machine that is gone for good': 'kubectl etcd member remove cp3',
    'Remove a member left by a failed join': 'kubectl etcd member remove 3f1c09e2a4b7d855',
  },
  exits: { done: 'removed', ...operationExitCodes },
  run: async (given, { member }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeRemove } = await import('../../repairs/member/remove.ts');
    return await runRepair(proposeRemove, { ...given.flags, member }, given);
  },
});
