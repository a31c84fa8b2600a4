import { defineCommand } from '../../command-line/command.ts';
import { snapshotArgument, readFlags } from './shared-flags.ts';

export const objects = defineCommand({
  name: 'objects',
  summary: 'List the objects in a snapshot',
  details: 'Without RESOURCE, shows how many objects there are of each.',
  arguments: { ...snapshotArgument, '[resource]': 'As for kubectl get: pods, deploy, widgets.example.com' },
  flags: readFlags,
  examples: { 'Look for a deleted deployment': 'kubectl etcd snapshot objects backup.db deployments -n shop' },
  exits: { done: 'listed' },
  run: async (given, { snapshot: file, resource }) =>
    (await import('./run-read.ts')).runLs({ ...given, file, resource }),
});
