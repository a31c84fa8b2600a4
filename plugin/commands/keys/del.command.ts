import { defineCommand } from '../../command-line/command.ts';
import { deleteFlags } from './flags.ts';
import { keyChangeExitCodes } from './put.command.ts';

export const del = defineCommand({
  name: 'del',
  summary: 'Delete keys of the running etcd',
  details:
    'For emergencies only: while the API server answers, use kubectl delete, which runs finalizers. Either way, Kubernetes then deletes what the object owns, unless you use kubectl delete --cascade=orphan. Saves the old value to the current directory, or a snapshot if it deletes many keys.',
  arguments: { '<key>': 'Key, or an object: deployment, deployment/cart', '[name]': 'Name of the object' },
  flags: deleteFlags,
  examples: {
    'Delete an object that keeps the API server from starting':
      'kubectl etcd del /registry/validatingwebhookconfigurations/broken',
    'Delete a flood of objects, and free their space': 'kubectl etcd del events -A --older-than 1h --reclaim',
  },
  exits: { done: 'deleted', degraded: 'some keys changed in the meantime, and were kept', ...keyChangeExitCodes },
  run: async (given, { key: what, name }) => {
    const { prefix, all, allNamespaces, olderThan } = given.flags;
    return [prefix, all, allNamespaces, olderThan].some((flag) => flag !== undefined)
      ? (await import('./run-delete-many.ts')).runDeleteMany({ ...given, what, name })
      : (await import('./run-change.ts')).runDelete({ ...given, what, name });
  },
});
