import { defineCommand } from '../../../command-line/command.ts';
import { snapshotArgument } from '../shared-flags.ts';
import { dataDirFlags } from './flags.ts';

export const restoreToDirectory = defineCommand({
  name: 'restore',
  summary: 'Write a data directory from a snapshot, as etcdutl does',
  details: `Writes the data of one member of a new cluster on this machine. Changes no cluster, and needs no root. Also takes encrypted backups and increments.

A snapshot of Kubernetes gets a higher revision, the same on every member, so that controllers and kubelets reload. --bump-revision 0 keeps the revision.

To restore a running cluster instead, use "kubectl etcd restore".`,
  arguments: snapshotArgument,
  flags: dataDirFlags,
  examples: {
    'Write the data of a single member': 'kubectl etcd snapshot restore backup.db --data-dir restored.etcd',
    'Write the data of one of two members':
      'kubectl etcd snapshot restore backup.db --name m1 --initial-cluster m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380 --initial-advertise-peer-urls https://10.0.0.1:2380',
    'Use the newest backup in a folder':
      'kubectl etcd snapshot restore latest --store ./backups --identity key.txt --data-dir restored.etcd',
  },
  anyRole: true,
  withoutNode: true,
  exits: {
    done: 'written',
    refused: 'refused, because the directory is not empty, the snapshot is damaged or the disk is full',
  },
  run: async (input, { snapshot: snapshotRef }) =>
    (await import('./run-restore.ts')).runRestoreToDirectory({
      ...input,
      snapshotRef,
      hasName: !input.isDefault('name'),
    }),
});
