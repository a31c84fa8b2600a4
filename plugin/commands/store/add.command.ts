import { addFlags } from '../../backups/store/flags.ts';
import { defineCommand } from '../../command-line/command.ts';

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
  flags: addFlags,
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
  run: async (given, { name, url }) =>
    (await import('../../backups/store/run-add.ts')).runStoreAdd({ ...given, name, url }),
});
