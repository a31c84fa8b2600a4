import { defineCommand } from '../../command-line/command.ts';
import { consentFlags } from '../../command-line/flags.ts';
import { operationArgument } from './shared-flags.ts';

export const abandon = defineCommand({
  name: 'abandon',
  summary: 'Close an operation and leave everything as it is',
  details:
    'For work that you finished by hand. Stopped components stay stopped, and old data stays where it was moved.',
  arguments: operationArgument,
  connect: 'prefer-direct',
  flags: consentFlags,
  examples: { 'Close an operation that you finished by hand': 'kubectl etcd operation abandon r-7kq2m' },
  exits: { done: 'closed', refused: 'refused, because it is closed already or was not confirmed' },
  run: async (given, { id }) => (await import('./run-abandon.ts')).runAbandon({ ...given, id }),
});
