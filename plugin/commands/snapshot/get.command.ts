import { defineCommand } from '../../command-line/command.ts';
import { parseObjectArguments } from '../../snapshot-source/read-flags.ts';
import { snapshotArgument, getFlags } from './shared-flags.ts';

export const get = defineCommand({
  name: 'get',
  summary: 'Print an object from a snapshot',
  details:
    'Unknown fields are shown as unknownFieldN. Secrets are printed as kubectl prints them; values that the API server encrypted stay encrypted.',
  arguments: {
    ...snapshotArgument,
    '<resource>': 'As for kubectl get: deployment, or deployment/cart',
    '[name]': 'Name of the object; without it, -n or -A lists the resource',
  },
  flags: getFlags,
  examples: {
    'Bring back a deleted object': 'kubectl etcd snapshot get backup.db deployment cart -n shop | kubectl create -f -',
  },
  exits: { done: 'printed' },
  run: async (given, { snapshot: file, resource, name }) => {
    const { runGet, runGetAll } = await import('./run-read.ts');
    const hasScope = given.flags.allNamespaces === true || given.flags.namespace !== undefined;
    if (hasScope && name === undefined && !resource.includes('/'))
      return await runGetAll({ ...given, file, resource, hasFormat: !given.isDefault('output') });
    return await runGet({ ...given, file, ...parseObjectArguments(resource, name) });
  },
});
