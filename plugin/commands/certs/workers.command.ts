import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const workers = defineCommand({
  name: 'workers',
  summary: "Renew the certificates of the workers' kubelets",
  details:
    'A kubelet renews its own certificate, unless the cluster was off when it was due. Without flags, lists the workers that have stopped reporting, with a command for each.\n\nRenews the workers named in --ssh. A renewal also installs the current CA, keeps the old files, and restarts the kubelet. Pods keep running.',
  connect: 'prefer-direct',
  flags: {
    '--script <node>': 'Print a shell script that renews this worker; it contains a private key',
    ...outputFlag('json or yaml'),
  },
  examples: {
    'List the workers that have stopped reporting': 'kubectl etcd certs workers',
    'Renew two workers': 'kubectl etcd certs workers --ssh root@worker-1,root@worker-2',
    'Renew one with your own ssh': 'kubectl etcd certs workers --script worker-1 | ssh root@worker-1 sh',
  },
  exits: { done: 'all workers report', degraded: 'a worker does not report' },
  run: async (given) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeRenewWorkers, printRenewalScript } = await import('../../repairs/certs/workers.ts');
    if (given.flags.script !== undefined) return await printRenewalScript(given.flags.script, given);
    return await runRepair(proposeRenewWorkers, given.flags, given);
  },
});
