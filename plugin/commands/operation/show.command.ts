import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { operationArgument } from './shared-flags.ts';

export const show = defineCommand({
  name: 'show',
  summary: 'Show the phases of an operation, with times and errors',
  arguments: operationArgument,
  connect: 'prefer-direct',
  flags: outputFlag('json or yaml, with the whole plan and the journals'),
  examples: { 'See where a restore stopped': 'kubectl etcd operation show r-7kq2m' },
  exits: { done: 'shown' },
  run: async (given, { id }) => (await import('./run-show.ts')).runShow({ ...given, id }),
});
