import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List operations and their state, the newest first',
  connect: 'prefer-direct',
  flags: outputFlag('json, yaml or name'),
  examples: { 'Check whether anything is unfinished': 'kubectl etcd operation list' },
  exits: { done: 'listed' },
  run: async (given) => (await import('./run-list.ts')).runList(given),
});
