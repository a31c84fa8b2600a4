import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const test = defineCommand({
  name: 'test',
  summary: 'Test a store from this machine and from every node',
  details: 'Writes, reads, lists and deletes a small file. Does not touch snapshots.',
  arguments: { '[store]': 'Name or URL of the store; default: the only one' },
  flags: outputFlag('json or yaml'),
  examples: { "Check that tonight's backup will arrive": 'kubectl etcd store test offsite' },
  exits: { done: 'works from every node', failed: 'works from no node', degraded: 'works from some nodes only' },
  run: async (given, { store }) => (await import('./run-test.ts')).runStoreTest({ ...given, store }),
});
