import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import { consentFlags, sshFlag } from '../../command-line/flags.ts';
import type { UninstallFlags } from './run-uninstall.ts';

export const uninstall = defineCommand({
  name: 'uninstall',
  summary: 'Remove the agents from all nodes',
  details:
    'Scheduled backups stop. Also deletes the DaemonSet, namespace and RBAC. Does not touch etcd or snapshots. At a terminal, asks for confirmation first.',
  connect: 'api-server',
  flags: {
    '--timeout <time>': {
      text: 'How long to wait until everything is removed: 5m, or a number of seconds',
      default: '120',
    },
    ...sshFlag('Also remove the agents from these machines of an external etcd, through SSH'),
    ...consentFlags,
  },
  examples: { 'Remove the agents': 'kubectl etcd uninstall' },
  exits: {
    done: 'removed, or there was nothing to remove',
    degraded: 'removed, but something may be left on the nodes named in the output',
    refused: 'not confirmed, or Helm or another tool has deployed the agents; nothing was changed',
  },
  run: async ({ flags, context }: CommandHandlerInput<UninstallFlags>) => {
    const { runUninstall } = await import('./run-uninstall.ts');
    const { withApiServerRequiredHint } = await import('../../connect/kubeconfig/api-failure.ts');
    return await withApiServerRequiredHint('uninstall', () => runUninstall({ flags, context }));
  },
});
