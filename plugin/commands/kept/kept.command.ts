import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { consentFlags, outputFlag } from '../../command-line/flags.ts';

const deleteRetainedDataCommand = defineCommand({
  name: 'delete',
  summary: 'Delete old data on the nodes, or files on this machine',
  details:
    'This cannot be undone. Old data stays on a node while the cluster has no quorum, or if it is newer than the cluster.',
  arguments: { '[id...]': 'Operations or files, as shown by "kept list"' },
  connect: 'prefer-direct',
  flags: { ...consentFlags, '--all': "Delete the data of all operations, and this cluster's files" },
  examples: { 'Delete the old data of a restore': 'kubectl etcd kept delete r-7kq2m' },
  exits: {
    done: 'deleted',
    degraded: 'deleted, except on nodes that do not answer or may still need the data',
    refused: 'refused, because it was not confirmed or the operation is not finished',
  },
  run: async (input, { id: ids }) => (await import('./run-kept.ts')).runRetainedDataDelete({ ...input, ids }),
});

const list = defineCommand({
  name: 'list',
  summary: 'List old data on the nodes, and files on this machine',
  connect: 'prefer-direct',
  flags: outputFlag('json or yaml'),
  examples: { 'See how much space old data takes': 'kubectl etcd kept list' },
  exits: { done: 'listed', degraded: 'listed, except for nodes that do not answer' },
  run: async (input) => (await import('./run-kept.ts')).runRetainedDataList(input),
});

export const retainedDataCommands = defineGroup({
  name: 'kept',
  summary: 'List and delete old data that commands have kept',
  details:
    'Operations never delete data or manifests. They move them aside on the nodes, so that you can roll back. Safety snapshots and old values are kept on this machine, in ~/.kube/kubectl-etcd/kept.',
  examples: { 'See how much space old data takes': 'kubectl etcd kept list' },
  commands: [list, deleteRetainedDataCommand],
});
