import { defineCommand } from '../../command-line/command.ts';
import { historyFlags } from './flags.ts';

export const history = defineCommand({
  name: 'history',
  summary: 'Show how an object changed, or what was deleted',
  details:
    "Searches the running etcd, the members' write-ahead logs, the increments and the full backups, and says how far back each reaches. The values of Secrets are not shown.",
  arguments: { '[resource]': 'As for kubectl get: deployment, deployment/cart', '[name]': 'Name of the object' },
  flags: historyFlags,
  examples: {
    'Show each version of a Deployment': 'kubectl etcd history deploy/cart -n shop',
    'Show what was deleted': 'kubectl etcd history --deleted --since 2h',
  },
  exits: { done: 'shown' },
  run: async (given, { resource, name }) => (await import('./run-history.ts')).runHistory(given, resource, name),
});
