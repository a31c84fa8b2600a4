import { defineCommand } from '../../command-line/command.ts';
import { outputFlag, overwriteFlag } from '../../command-line/flags.ts';

export const kubeconfig = defineCommand({
  name: 'kubeconfig',
  summary: 'Save a new admin kubeconfig',
  details:
    "The file has mode 0600, a new key, and the same user as the nodes' admin.conf. Works when your own kubeconfig has expired.",
  arguments: { '[file]': 'File to write; default: ~/.kube/kubectl-etcd/CLUSTER.kubeconfig' },
  connect: 'prefer-direct',
  flags: { ...overwriteFlag, ...outputFlag('json or yaml, without the key') },
  examples: {
    'Save it beside your access file': 'kubectl etcd certs kubeconfig',
    'Replace your kubeconfig, keeping a copy of the old one':
      'kubectl etcd certs kubeconfig ~/.kube/config --overwrite',
  },
  exits: { done: 'saved', refused: 'refused, because the file exists or no node can sign; nothing was changed' },
  run: async (given, { file }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeKubeconfig } = await import('../../repairs/certs/kubeconfig.ts');
    return await runRepair(proposeKubeconfig, { file, overwrite: given.flags.force }, given);
  },
});
