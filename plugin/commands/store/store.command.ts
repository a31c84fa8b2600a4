import { addFlags } from '../../backups/store/flags.ts';
import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { outputFlag, consentFlags } from '../../command-line/flags.ts';

const addCommand = defineCommand({
  name: 'add',
  summary: 'Add a store on all nodes',
  details:
    "Credentials go over the encrypted connection to the nodes' disks (mode 0600), never into etcd. No listing shows them.\n\nSnapshots are encrypted to the key that the cluster's other stores use. If there is none or more than one, choose with --encrypt-to.",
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
    refused: 'refused, because the name is taken, no key was chosen, or backups could not work',
  },
  run: async (input, { name, url }) =>
    (await import('../../backups/store/run-add.ts')).runStoreAdd({ ...input, name, url }),
});

const listCommand = defineCommand({
  name: 'list',
  summary: 'List stores, without their credentials',
  details: 'If the cluster does not answer, lists the stores in your access file.',
  flags: outputFlag('wide, json, yaml or name'),
  examples: { 'List all stores': 'kubectl etcd store list' },
  exits: { done: 'listed' },
  run: async (input) => (await import('./run-list.ts')).runStoreList(input),
});

const removeCommand = defineCommand({
  name: 'remove',
  summary: 'Remove a store from all nodes, but keep its snapshots',
  details: 'Also removes its credentials. Refuses while a schedule uses the store.',
  arguments: { '<name>': 'Name of the store' },
  flags: { ...consentFlags, ...outputFlag('json or yaml') },
  examples: { 'Remove a store that you no longer use': 'kubectl etcd store remove old-bucket' },
  exits: {
    done: 'removed from all nodes',
    degraded: 'removed, but an agent is not updated yet; the output names it',
    refused: 'refused, because a schedule uses it or it was not confirmed',
  },
  run: async (input, { name }) =>
    (await import('../../backups/store/run-remove.ts')).runStoreRemove({ ...input, name }),
});

const testCommand = defineCommand({
  name: 'test',
  summary: 'Test a store from this machine and from every node',
  details:
    'Uploads a small file and one of 16 MiB as a backup does, checks them, and deletes them. Does not touch snapshots.',
  arguments: { '[store]': 'Name or URL of the store; default: the only one' },
  flags: outputFlag('json or yaml'),
  examples: { "Check that tonight's backup will arrive": 'kubectl etcd store test offsite' },
  exits: { done: 'works from every node', failed: 'works from no node', degraded: 'works from some nodes only' },
  run: async (input, { store }) => (await import('./run-test.ts')).runStoreTest({ ...input, store }),
});

export const store = defineGroup({
  name: 'store',
  summary: 'Manage the places where snapshots are kept',
  details:
    'A store is a bucket (S3, Azure, Google Cloud), a directory on an SFTP server, or a directory on the nodes. All nodes and your access file know it, so you can still use it when the cluster is gone.',
  examples: {
    'Add a bucket': 'kubectl etcd store add offsite s3://etcd-backups/prod-eu1 --credentials-secret backup/s3',
  },
  commands: [addCommand, listCommand, testCommand, removeCommand],
});
