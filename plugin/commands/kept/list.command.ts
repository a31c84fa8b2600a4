import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List old data by node and size',
  connect: 'prefer-direct',
  flags: outputFlag('json or yaml'),
  examples: { 'See how much space old data takes': 'kubectl etcd kept list' },
  exits: { done: 'listed', degraded: 'listed, except for nodes that do not answer' },
  run: async (given) => (await import('./run-kept.ts')).runRetainedDataList(given),
});
