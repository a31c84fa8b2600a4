import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, deadNodesFlag, outputFlag } from '../../command-line/flags.ts';
import { operationArgument } from './shared-flags.ts';

export const resume = defineCommand({
  name: 'resume',
  summary: 'Resume an interrupted operation',
  details:
    "Continues with the steps that are not done. If a node has finished the operation meanwhile, prints its result. If a restore stopped more than ten minutes ago and etcd still runs, asks for the cluster's name first, because everything written since is lost.",
  arguments: operationArgument,
  connect: 'coordinated',
  flags: {
    '--dry-run': 'Only check that this is possible',
    ...consentFlags,
    ...deadNodesFlag('Continue without these nodes, which are powered off for good; they are fenced'),
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Resume an operation': 'kubectl etcd operation resume r-7kq2m',
    'Continue without cp3, which is gone for good': 'kubectl etcd operation resume r-7kq2m --dead cp3',
  },
  exits: {
    done: 'done, now or earlier',
    refused: 'refused, because the operation was rolled back or abandoned, or a node does not answer',
    resumable: 'interrupted half-way again',
  },
  run: async (given, { id }) => (await import('../../operation/resume/run-resume.ts')).runResume({ ...given, id }),
});
