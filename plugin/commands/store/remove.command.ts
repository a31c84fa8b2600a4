import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, outputFlag } from '../../command-line/flags.ts';

export const remove = defineCommand({
  name: 'remove',
  summary: 'Remove a store from all nodes, but keep its snapshots',
  details: 'Also removes its credentials. Refuses while a schedule uses the store.',
  arguments: { '<name>': 'Name of the store' },
  flags: { ...consentFlags, ...outputFlag('json or yaml') },
  examples: { 'Remove a store that you no longer use': 'kubectl etcd store remove old-bucket' },
  exits: {
    done: 'removed from all nodes',
    degraded: 'removed, but an agent is not updated yet; the output names it',
    refused: 'refused, because a schedule uses it or it was not confirmed',
  },
  run: async (given, { name }) => (await import('./run-remove.ts')).runStoreRemove({ ...given, name }),
});
