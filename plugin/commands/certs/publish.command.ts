import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../../command-line/flags.ts';

export const publish = defineCommand({
  name: 'publish',
  summary: 'Make a restored cluster trust its new control plane',
  details:
    'Use this if a snapshot was restored by hand after a fresh kubeadm init. restore and rebuild do it for you.\n\nPuts the new CA and address into cluster-info, removes the lost control-plane Nodes, reissues stored tokens, and restarts the pods that call the API server. Then reconnects the workers named in --ssh.',
  connect: 'prefer-direct',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'Show what is out of date': 'kubectl etcd certs publish --dry-run',
    'Update the objects and a worker': 'kubectl etcd certs publish --ssh root@new1,root@worker-1',
  },
  exits: {
    done: 'the objects are up to date, and all workers report',
    degraded: 'an object or a worker is left; the output names it',
    ...operationExitCodes,
  },
  run: async (given) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposePublish } = await import('../../repairs/certs/publish.ts');
    (await import('../../report/ask.ts')).validateConfirmationFlags(given.flags);
    return await runRepair(proposePublish, {}, given);
  },
});
