import { defineCommand } from '../../command-line/command.ts';
import { parseObjectArguments } from '../../snapshot-source/read-flags.ts';
import { historyFlags, undeleteFlags } from './flags.ts';

export const undelete = defineCommand({
  name: 'undelete',
  summary: 'Bring back a deleted object or namespace',
  details:
    "Finds the last state before the deletion began, in the running etcd, the members' write-ahead logs or the backups, and puts it back through the API server. Often works without any backup. Existing objects are not changed unless you add --overwrite.",
  arguments: {
    '<resource>': 'As for kubectl get: deployment, deployment/cart, namespace/shop',
    '[name]': 'Name of the object',
  },
  flags: undeleteFlags,
  examples: {
    'Bring back a namespace with everything in it': 'kubectl etcd undelete namespace/shop',
    'Show what would come back': 'kubectl etcd undelete deploy/cart -n shop --dry-run',
  },
  exits: {
    done: 'all of it is back',
    refused: 'something exists and differs, is being deleted, would do harm, or is from another cluster',
  },
  run: async (input, { resource, name }) => {
    const { runUndelete } = await import('./run-undelete.ts');
    return await runUndelete({ ...input, ...parseObjectArguments(resource, name) });
  },
});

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
  run: async (input, { resource, name }) => (await import('./run-history.ts')).runHistory(input, resource, name),
});
