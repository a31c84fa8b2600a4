import { defineCommand } from '../../command-line/command.ts';
import { uninstallFlags } from './flags.ts';

export const uninstall = defineCommand({
  name: 'uninstall',
  summary: 'Remove the agents from all nodes',
  details:
    'Scheduled backups stop. Also deletes the DaemonSet, namespace and RBAC. Does not touch etcd or snapshots. At a terminal, asks for confirmation first.',
  connect: 'api-server',
  flags: uninstallFlags,
  examples: { 'Remove the agents': 'kubectl etcd uninstall' },
  exits: {
    done: 'removed, or there was nothing to remove',
    degraded: 'removed, but something may be left on the nodes named in the output',
    refused: 'not confirmed, or Helm or another tool has deployed the agents; nothing was changed',
  },
  run: async ({ flags, context }) => {
    const { runUninstall } = await import('./run-uninstall.ts');
    const { withApiServerRequiredHint } = await import('../../connect/kubeconfig/api-failure.ts');
    return await withApiServerRequiredHint('uninstall', () => runUninstall({ flags, context }));
  },
});
