import { wrongUsage, Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import { defineCommand } from '../../command-line/command.ts';
import { installFlags, uninstallFlags } from './flags.ts';

export const uninstall = defineCommand({
  name: 'uninstall',
  summary: 'Remove the agents from all nodes',
  details:
    'Scheduled backups stop. Also deletes the DaemonSet and RBAC, and the namespace if install created it and it holds nothing else. Does not touch etcd or snapshots, and lists everything that it leaves.',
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

export const install = defineCommand({
  name: 'install',
  summary: 'Install an agent on every control-plane node',
  details:
    "Needs no image, registry or internet access. Run it again after an upgrade. The agents enroll new control-plane nodes automatically; if they could not, it asks before it enrolls those nodes. If Helm, kustomize or plain manifests have deployed the agents, it leaves their objects alone.\n\nAlso writes an access file, which the plugin uses to reach the agents while the API server is down. Anyone who has this file, or can exec into the agents' pods, is root on the control plane.",
  connect: 'api-server',
  flags: installFlags,
  examples: {
    'Install the agents': 'kubectl etcd install --name prod-eu1',
    'Install them and back up to a bucket every two hours':
      'kubectl etcd install --backup-to s3://backups/prod-eu1 --every 2h --credentials-file s3.env',
    'Do the same in a script, with a key that you already have':
      'kubectl etcd install --backup-to s3://backups/prod-eu1 --credentials-file s3.env --encrypt-to age1...',
    'Install them while the API server is down': 'kubectl etcd install --ssh root@cp1,root@cp2,root@cp3',
    'Add the machines of an external etcd': 'kubectl etcd install --ssh root@etcd1,root@etcd2,root@etcd3',
    'Print the objects for review or for a policy engine': 'kubectl etcd install --dry-run -o yaml',
    'Use an image from your own registry':
      'kubectl etcd install --name prod-eu1 --image registry.example.com/kubectl-etcd-agent:v0.5.0',
  },
  exits: {
    done: 'every agent answers and is enrolled',
    degraded:
      'installed, but an agent does not answer or is not enrolled, or the first backup failed or could not be opened',
    refused:
      'refused, for example because the agents are newer, the backups lack a key or credentials, or a flag would change what Helm has deployed',
  },
  run: async ({ flags, context }) => {
    const { ssh: destinations } = flags;
    if (destinations !== undefined && (flags.dryRun === true || flags.output !== undefined)) {
      throw wrongUsage(
        '--dry-run and --output show Kubernetes objects, and --ssh creates none',
        'kubectl etcd install --dry-run -o yaml',
      );
    }
    if (destinations !== undefined) {
      return (await import('./run-install-by-ssh.ts')).runInstallBySsh({ destinations, flags, context });
    }
    const result = await catchFailure((await import('./run-install.ts')).runInstall({ flags, context }));
    if (!(result instanceof Failure)) return result;
    if (flags.dryRun === true) throw result;
    return await (await import('./run-install-by-ssh.ts')).runInstallFromNode(result, { flags, context });
  },
});
