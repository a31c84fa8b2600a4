import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { lostDiskFlag } from '../../command-line/flags.ts';
import { memberFlags } from './shared-flags.ts';

export const rejoin = defineCommand({
  name: 'rejoin',
  summary: 'Repair the member on a node with the data of the others',
  details: `For a node whose data is lost, damaged or stale, or that a restore left out. Moves the old data aside, and replaces the member with a new one that copies the data of the others before it votes.

Only this node stops. Refuses if the others would have no quorum.`,
  arguments: { '<node>': 'Node whose member to repair' },
  connect: 'direct',
  flags: { ...memberFlags, ...lostDiskFlag },
  examples: {
    'Show the plan without changing anything': 'kubectl etcd member rejoin cp3 --dry-run',
    'Repair the member on cp3': 'kubectl etcd member rejoin cp3',
    'Run it in a script': 'kubectl etcd member rejoin cp3 --yes --cluster-name prod-eu1',
  },
  exits: { done: 'the new member votes', ...operationExitCodes },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeRejoin } = await import('../../repairs/member/join.ts');
    // Here --ssh only says how to connect. It doesn't name a new machine, as it does for `add` and `replace`.
    return await runRepair(proposeRejoin, { ...given.flags, ssh: undefined, node }, given);
  },
});
