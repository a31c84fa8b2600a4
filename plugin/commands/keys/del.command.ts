import { defineCommand, type Given } from '../command.ts';
import { changeExits, changeFlags } from './put.command.ts';
import type { ChangeFlags } from './run-change.ts';

export const del = defineCommand({
  name: 'del',
  summary: 'Delete a key of the running etcd',
  details:
    'For emergencies only: while the API server answers, use kubectl delete, which runs finalizers and deletes dependent objects. Saves the old value to the current directory.',
  arguments: { '<key>': 'Key, or an object: deployment, deployment/cart', '[name]': 'Name of the object' },
  flags: { '-n, --namespace <name>': 'Namespace of the object; default: default', ...changeFlags },
  examples: {
    'Delete an object that keeps the API server from starting':
      'kubectl etcd del /registry/validatingwebhookconfigurations/broken',
  },
  exits: { done: 'deleted', ...changeExits },
  run: async (given: Given<ChangeFlags>, what: string, name?: string) =>
    (await import('./run-change.ts')).runDelete({ ...given, what, name }),
});
