import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { consentFlags, dryRunFlag, outputFlag, deadNodesFlag } from '../../command-line/flags.ts';

const operationArgument = { '<id>': 'Operation, as shown by "operation list"' } as const;

const abandonCommand = defineCommand({
  name: 'abandon',
  summary: 'Close an operation and leave everything as it is',
  details:
    'For work that you finished by hand. Stopped components stay stopped, and old data stays where it was moved.',
  arguments: operationArgument,
  connect: 'prefer-direct',
  flags: consentFlags,
  examples: { 'Close an operation that you finished by hand': 'kubectl etcd operation abandon r-7kq2m' },
  exits: { done: 'closed', refused: 'refused, because it is closed already or was not confirmed' },
  run: async (input, { id }) => (await import('../../operation/resume/run-abandon.ts')).runAbandon({ ...input, id }),
});

const listCommand = defineCommand({
  name: 'list',
  summary: 'List operations and their state, the newest first',
  connect: 'prefer-direct',
  flags: outputFlag('json, yaml or name'),
  examples: { 'Check whether anything is unfinished': 'kubectl etcd operation list' },
  exits: { done: 'listed' },
  run: async (input) => (await import('./run-list.ts')).runList(input),
});

const resumeCommand = defineCommand({
  name: 'resume',
  summary: 'Resume an interrupted operation',
  details:
    "Continues with the steps that are not done. If a node has finished the operation meanwhile, prints its result. Asks for the cluster's name first if writes could be lost that you didn't agree to lose: if the operation had not stopped anything yet, or if a restore stopped more than ten minutes ago and etcd still runs. An operation that had not stopped anything expires after two hours: roll it back, and start again.",
  arguments: operationArgument,
  connect: 'operation',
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
  run: async (input, { id }) => (await import('../../operation/resume/run-resume.ts')).runResume({ ...input, id }),
});

const rollbackCommand = defineCommand({
  name: 'rollback',
  summary: 'Roll back an operation',
  details:
    'Shows what it will undo, and then puts data and manifests back as they were. Possible until an API server has started on the new data. After that, restore the snapshot that was taken before the operation.',
  arguments: operationArgument,
  connect: 'operation',
  flags: {
    ...dryRunFlag,
    ...consentFlags,
    ...deadNodesFlag('Roll back without these nodes, which are powered off for good'),
    '--force': 'Roll back even if that loses writes, or takes the cluster down again',
    ...outputFlag('json or yaml'),
  },
  isRollback: true,
  examples: { 'Put everything back as it was': 'kubectl etcd operation rollback r-7kq2m' },
  exits: {
    done: 'rolled back, now or earlier, even if that brings back the outage in which the operation began',
    degraded: 'rolled back, but the cluster served before the operation, and does not now',
    refused:
      'refused, because it is done or abandoned, a node does not answer, the new data was served, or quorum would be lost',
    resumable: 'interrupted half-way; run it again to continue',
  },
  run: async (input, { id }) => (await import('../../operation/resume/run-rollback.ts')).runRollback({ ...input, id }),
});

const showCommand = defineCommand({
  name: 'show',
  summary: 'Show the phases of an operation, with times and errors',
  arguments: operationArgument,
  connect: 'prefer-direct',
  flags: outputFlag('json or yaml, with the whole plan and the journals'),
  examples: { 'See where a restore stopped': 'kubectl etcd operation show r-7kq2m' },
  exits: { done: 'shown' },
  run: async (input, { id }) => (await import('./run-show.ts')).runShow({ ...input, id }),
});

export const operation = defineGroup({
  name: 'operation',
  summary: 'Resume or roll back an interrupted operation',
  details:
    'Every change to the nodes is an operation. Its plan and journal are on their disks, so you can resume it or roll it back from any machine with access.',
  examples: { 'Check whether anything is unfinished': 'kubectl etcd operation list' },
  commands: [listCommand, showCommand, resumeCommand, rollbackCommand, abandonCommand],
});
