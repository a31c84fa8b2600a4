import { defineCommand } from '../../command-line/command.ts';

export const moveLeader = defineCommand({
  name: 'move-leader',
  summary: 'Make the member on a node the leader',
  details: 'This is safe: reads and writes pause for a few milliseconds.',
  arguments: { '<node>': 'Node of the new leader' },
  connect: 'prefer-direct',
  examples: { 'Move the leader away before maintenance on cp1': 'kubectl etcd member move-leader cp2' },
  exits: { done: 'the member leads', refused: 'refused; nothing was changed' },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeMoveLeader } = await import('../../repairs/member/change-role.ts');
    return await runRepair(proposeMoveLeader, { node }, given);
  },
});
