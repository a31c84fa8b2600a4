import { Failure, catchFailure, wrongUsageFailure } from '../../../core/failure.ts';
import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import {
  encryptToFlag,
  noEncryptionFlag,
  outputFlag,
  sshFlag,
  skipConfirmationFlags,
} from '../../command-line/flags.ts';
import type { InstallFlags } from './run-install.ts';

export const install = defineCommand({
  name: 'install',
  summary: 'Install an agent on every control-plane node',
  details:
    "Needs no image, registry or internet access. Run it again after an upgrade, or when a control-plane node has joined: it names nodes that are new and asks before it enrolls them. If Helm or another tool has deployed the agents, it leaves their objects alone.\n\nAlso writes an access file, which the plugin uses to reach the agents while the API server is down. Anyone who has this file, or can exec into the agents' pods, is root on the control plane.",
  connect: 'api-server',
  flags: {
    '--name <cluster>': 'Name of the cluster in file names and prompts; default: its name in the kubeconfig',
    '--image <ref>': 'Start the agents from this image instead of sending them to the nodes',
    ...sshFlag(
      'Install over SSH, on the machines of an external etcd or while the API server is down: root@cp1,root@cp2',
    ),
    '--backup-to <url>':
      'Back up to this store: s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/DIR or node:///DIR',
    '--every <time>': 'How often to back up: 30m, 2h, 1d; default: 2h',
    '--credentials-file <file>':
      "The store's credentials on this machine: an AWS credentials file, a private key or a password",
    '--credentials-secret <secret>': "Secret with the store's credentials (NAMESPACE/NAME); read once",
    ...encryptToFlag('Encrypt backups to this age recipient; default: a new key'),
    ...noEncryptionFlag('Do not encrypt backups, although they contain every Secret'),
    '--port <number>': 'Port on which the agents listen for access files and each other; default: 2378',
    '--metrics <address>':
      'Where each agent serves metrics: :2382 for everyone, or none. k3s, RKE2 and kOps get port 2388; default: 127.0.0.1:2382',
    '--auto-enroll':
      'Enroll new control-plane nodes automatically if they can write to etcd; stays on until --no-auto-enroll',
    '--no-auto-enroll': 'Stop enrolling new nodes automatically',
    '--allow-downgrade': 'Replace agents that are newer than this plugin without asking',
    '--life <time>': { text: 'Validity period of the access file: 90d, 1y', default: '365d' },
    '--timeout <time>': { text: 'How long to wait for the next agent: 5m, or a number of seconds', default: '120' },
    '--dry-run': 'Show the Kubernetes objects that would be applied, and change nothing',
    ...outputFlag('yaml or json; needs --dry-run'),
    ...skipConfirmationFlags('Enroll nodes that are new to the installation without asking'),
  },
  examples: {
    'Install the agents': 'kubectl etcd install --name prod-eu1',
    'Install them and back up to a bucket every two hours':
      'kubectl etcd install --backup-to s3://backups/prod-eu1 --every 2h',
    'Install them while the API server is down': 'kubectl etcd install --ssh root@cp1,root@cp2,root@cp3',
    'Add the machines of an external etcd': 'kubectl etcd install --ssh root@etcd1,root@etcd2,root@etcd3',
    'Keep the backups going when Cluster API replaces the machines': 'kubectl etcd install --auto-enroll',
    'Print the objects for review or for a policy engine': 'kubectl etcd install --dry-run -o yaml',
    'Use an image from your own registry':
      'kubectl etcd install --name prod-eu1 --image registry.example.com/kubectl-etcd-agent:v0.1.0',
  },
  exits: {
    done: 'every agent answers and is enrolled',
    degraded:
      'installed, but an agent does not answer or is not enrolled, or the first backup failed or could not be opened',
    refused: 'refused, for example because the agents are newer, or a flag would change what Helm has deployed',
  },
  run: async ({ flags, context }: CommandHandlerInput<InstallFlags>) => {
    const { ssh: destinations } = flags;
    if (destinations !== undefined && (flags.dryRun === true || flags.output !== undefined))
      throw wrongUsageFailure({
        reason: 'wrong-usage',
        what: '--dry-run and --output show Kubernetes objects, and --ssh creates none',
        next: 'kubectl etcd install --dry-run -o yaml',
      });
    if (destinations !== undefined)
      return (await import('./run-install-by-ssh.ts')).runInstallBySsh({ destinations, flags, context });
    const installed = await catchFailure((await import('./run-install.ts')).runInstall({ flags, context }));
    if (!(installed instanceof Failure)) return installed;
    if (flags.dryRun === true) throw installed;
    return await (await import('./run-install-by-ssh.ts')).runInstallFromNode(installed, { flags, context });
  },
});
