import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, deadNodesFlag } from '../../command-line/flags.ts';
import { operationArgument } from './shared-flags.ts';

export const rollback = defineCommand({
  name: 'rollback',
  summary: 'Roll back an operation',
  details:
    'Puts data and manifests back as they were. Possible until an API server has started on the new data. After that, restore the snapshot that was taken before the operation.',
  arguments: operationArgument,
  connect: 'coordinated',
  flags: {
    '--dry-run': 'Only check that this is possible',
    ...consentFlags,
    ...deadNodesFlag('Roll back without these nodes, which are powered off for good'),
    '--force': 'Roll back even if that loses writes, or takes the cluster down again',
  },
  examples: { 'Put everything back as it was': 'kubectl etcd operation rollback r-7kq2m' },
  exits: {
    done: 'rolled back, now or earlier',
    refused:
      'refused, because it is done or abandoned, a node does not answer, the new data was served, or quorum would be lost',
    resumable: 'interrupted half-way; run it again to continue',
  },
  run: async (given, { id }) => (await import('../../operation/resume/run-rollback.ts')).runRollback({ ...given, id }),
});
