import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../../command-line/flags.ts';

export const start = defineCommand({
  name: 'start',
  summary: 'Start a member that is down but has its data',
  details:
    "Checks the member's files, stops etcd if it hangs, fixes the ownership of files in the data directory, and starts etcd. An API server that uses only this member is restarted too. Needs no quorum.",
  arguments: { '<node>': 'Node whose member to start' },
  connect: 'direct',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: { 'Start the member on cp3': 'kubectl etcd member start cp3' },
  exits: { done: 'etcd runs', ...operationExitCodes },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeStart } = await import('../../repairs/member/start.ts');
    return await runRepair(proposeStart, { node }, given);
  },
});
