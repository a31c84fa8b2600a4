import { defineCommand } from '../../command-line/command.ts';
import { liveLsFlags } from './flags.ts';

export const ls = defineCommand({
  name: 'ls',
  summary: 'List objects or keys in the running etcd',
  details: 'Without an argument, shows how many objects there are of each resource.',
  arguments: {
    '[prefix]': 'Resource as for kubectl get (pods, deploy, widgets.example.com), or a prefix of keys: /registry/pods/',
  },
  flags: liveLsFlags,
  examples: {
    'List the deployments of a namespace': 'kubectl etcd ls deployments -n shop',
    'List the keys below a prefix': 'kubectl etcd ls /registry/leases/',
  },
  exits: { done: 'listed' },
  connect: 'quickly',
  run: async (given, { prefix: what }) => (await import('./run-ls.ts')).runLs({ ...given, what }),
});
