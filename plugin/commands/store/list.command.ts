import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List stores, without their credentials',
  details: 'If the cluster does not answer, lists the stores in your access file.',
  flags: outputFlag('wide, json, yaml or name'),
  examples: { 'List all stores': 'kubectl etcd store list' },
  exits: { done: 'listed' },
  run: async (given) => (await import('./run-list.ts')).runStoreList(given),
});
