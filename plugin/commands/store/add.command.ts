import type { AddFlags, StoreFlags } from '../../backups/store/run-add.ts';
import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import { encryptToFlag, multiValueFlag, noEncryptionFlag, outputFlag } from '../../command-line/flags.ts';
import { splitHostKeys } from '../../command-line/lists.ts';

export const add = defineCommand({
  name: 'add',
  summary: 'Add a store on all nodes',
  details:
    "Credentials go over the encrypted connection to the nodes' disks (mode 0600), never into etcd. No listing shows them.",
  arguments: {
    '<name>': 'Name of the new store',
    '<url>':
      's3://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX, gs://BUCKET/PREFIX, sftp://USER@HOST[:PORT]/PATH, exec://PROGRAM, or node:///DIR for a directory on each node',
  },
  flags: {
    '--credentials-file <file>':
      'File on this machine: AWS credentials, Azure connection string, Google service account key, SSH private key or password',
    '--credentials-secret <secret>': 'Secret with the credentials (NAMESPACE/NAME); read once',
    '--node-credentials-file <path>': 'File with the credentials on every node; read each time',
    '--credentials-env': 'Use AWS_ACCESS_KEY_ID, AZURE_STORAGE_KEY and so on from this shell',
    '--no-credentials': "Remove the credentials, to use the nodes' own; needs --overwrite",
    '--endpoint <url>': "Endpoint of a server that is not the provider's own",
    '--region <name>': 'Region of the bucket',
    '--path-style': 'Put the bucket name in the path; default: as the server accepts it',
    '--no-path-style': 'Put the bucket name in the host name: https://BUCKET.s3.example',
    '--checksums <which>':
      'S3 checksums: supported, or required for servers that refuse newer ones; default: depends on the server',
    '--storage-class <name>': 'S3 storage class, such as STANDARD_IA',
    '--server-side-encryption <how>':
      'S3 server-side encryption to ask for, if the bucket requires it: AES256, aws:kms or aws:kms:KEY-ID',
    '--ca-bundle <file>': "CA certificates of the server; default: the system's",
    '--host-key <key>': multiValueFlag('SSH host key, as in known_hosts ("ssh-ed25519 AAAA...")', splitHostKeys),
    ...encryptToFlag('Encrypt snapshots to this age recipient (age1...)'),
    ...noEncryptionFlag('Stop encrypting; needs --overwrite'),
    '--compress <method>': 'Compression: zstd, gzip or none; default: zstd',
    '--overwrite': {
      text: 'Replace an existing store; omitted settings are kept, except access settings if the URL changes',
      aliases: ['--replace'],
      field: 'replace',
    },
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Add a bucket, and encrypt its snapshots':
      'kubectl etcd store add offsite s3://etcd-backups/prod-eu1 --credentials-secret backup/s3 --encrypt-to age1...',
    'Add a bucket on your own S3 server':
      'kubectl etcd store add minio s3://etcd/prod --endpoint https://minio.example:9000 --path-style --credentials-file s3.env',
    'Add an Azure container; the nodes use the identity of their machine or pod':
      'kubectl etcd store add azure azure://prodbackups/etcd/prod-eu1',
    'Add an SFTP server':
      'kubectl etcd store add vault sftp://etcd@vault.example/backups --credentials-file id_ed25519',
    'Add a volume that is mounted on the nodes': 'kubectl etcd store add nas node:///mnt/nas/etcd',
    'Change the credentials':
      'kubectl etcd store add offsite s3://etcd-backups/prod-eu1 --credentials-secret backup/s3 --overwrite',
  },
  exits: {
    done: 'added on all nodes',
    degraded: 'added, but an agent is not updated yet, or a schedule does not use the new key; the output names it',
    refused: 'refused, because the name is taken or snapshots would no longer be encrypted',
  },
  run: async (given: CommandHandlerInput<StoreFlags<AddFlags>>, name: string, url: string) =>
    (await import('../../backups/store/run-add.ts')).runStoreAdd({ ...given, name, url }),
});
