import { defineCommand } from '../../command-line/command.ts';
import { snapshotArgument, keysFlags } from './shared-flags.ts';

export const keys = defineCommand({
  name: 'keys',
  summary: 'List the keys in a snapshot',
  details: 'Lists all keys, not only those of Kubernetes.',
  arguments: { ...snapshotArgument, '[prefix]': { text: 'List only keys that start with this', default: '' } },
  flags: keysFlags,
  examples: { 'List the keys of all pods in a namespace': 'kubectl etcd snapshot keys backup.db /registry/pods/shop/' },
  exits: { done: 'listed' },
  run: async (given, { snapshot: file, prefix }) => (await import('./run-read.ts')).runKeys({ ...given, file, prefix }),
});
