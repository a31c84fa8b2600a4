import {
  encryptToFlag,
  noEncryptionFlag,
  outputFlag,
  sshFlag,
  skipConfirmationFlags,
  type CommandFlags,
  consentFlags,
} from '../../command-line/flags.ts';

export const installFlags = {
  '--name <cluster>':
    'Name of the cluster in file names and prompts; default: its name in the kubeconfig, with a suffix if that is "kubernetes"',
  '--image <ref>': 'Start the agents from this image instead of sending them to the nodes',
  ...sshFlag(
    'Install over SSH, on the machines of an external etcd or while the API server is down: root@cp1,root@cp2',
  ),
  '--backup-to <url>':
    'Back up to this store: s3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST/DIR or node:///DIR',
  '--every <time>': 'How often to back up: 30m, 2h, 1d; default: 2h',
  '--credentials-file <file>':
    "The store's credentials on this machine: a private key, a password, an AWS credentials file, or NAME=VALUE lines for AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, for another server than Amazon's, AWS_ENDPOINT_URL_S3",
  '--credentials-secret <secret>': "Secret with the store's credentials (NAMESPACE/NAME); read once",
  '--credentials-env': "Save this shell's AWS_ACCESS_KEY_ID, AZURE_STORAGE_KEY and so on as the store's credentials",
  ...encryptToFlag("Encrypt backups to this age recipient; default: the cluster's key, or at a terminal a new one"),
  '--backup-key <file>': 'With --backup-to: encrypt to the key in this file, which is created if it does not exist',
  ...noEncryptionFlag('Do not encrypt backups, although they contain every Secret'),
  '--port <number>': 'Port on which the agents listen for access files and each other; default: 2378',
  '--metrics <address>':
    'Where each agent serves metrics: :2382 for everyone, or none. k3s, RKE2 and kOps get port 2388; default: 127.0.0.1:2382',
  '--auto-enroll': 'Enroll new control-plane nodes automatically if they can write to etcd; this is the default',
  '--no-auto-enroll': 'Stop enrolling new nodes automatically; stays off until --auto-enroll',
  '--allow-downgrade': 'Replace agents that are newer than this plugin without asking',
  '--life <time>': "Validity period of the access file: 90d, 1y; default: the old file's, or 365d",
  '--timeout <time>': { text: 'How long to wait for the next agent: 5m, or a number of seconds', default: '120' },
  '--dry-run': 'Show the Kubernetes objects that would be applied, and change nothing',
  ...outputFlag('yaml or json; needs --dry-run'),
  ...skipConfirmationFlags('Enroll new and reinstalled nodes without asking'),
} as const;
export type InstallFlags = CommandFlags<typeof installFlags>;

export const uninstallFlags = {
  '--timeout <time>': {
    text: 'How long to wait until everything is removed: 5m, or a number of seconds',
    default: '120',
  },
  ...sshFlag('Also remove the agents from these machines of an external etcd, through SSH'),
  ...consentFlags,
} as const;
export type UninstallFlags = CommandFlags<typeof uninstallFlags>;
