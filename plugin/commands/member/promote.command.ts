import { defineCommand } from '../../command-line/command.ts';

export const promote = defineCommand({
  name: 'promote',
  summary: 'Promote a learner to a voting member',
  details: 'Finishes an interrupted attempt to join. The learner must be in sync.',
  arguments: { '<node>': 'Node of the learner' },
  connect: 'prefer-direct',
  examples: { 'Promote the learner on cp3': 'kubectl etcd member promote cp3' },
  exits: { done: 'the member votes', refused: 'refused; nothing was changed' },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposePromote } = await import('../../repairs/member/change-role.ts');
    return await runRepair(proposePromote, { node }, given);
  },
});
