import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import {
  deadNodesFlag,
  skipConfirmationFlags,
  etcdSelectorFlag,
  outputFlag,
  temporaryPodsFlag,
} from '../../command-line/flags.ts';
import type { DoctorFlags } from './run-doctor.ts';

export const doctor = defineCommand({
  name: 'doctor',
  connect: 'inspecting',
  summary: 'Find out what is broken, and which command fixes it',
  details:
    'Checks members, data, disks, clocks, certificates, manifests and agents on all nodes at once. Changes nothing without --fix. On a healthy cluster, --fix renews certificates that are about to expire. Works without quorum and with the API server down.',
  flags: {
    '--fix': 'Run the remedies, the one that loses least first, until only a person can help',
    ...skipConfirmationFlags('With --fix, skip the confirmations'),
    '--allow-data-loss': 'With --fix --yes, also run remedies that lose acknowledged writes',
    ...deadNodesFlag('Nodes that are powered off for good, so that remedies may go on without them'),
    ...etcdSelectorFlag,
    ...temporaryPodsFlag,
    ...outputFlag('json, yaml, or wide to show the notes during an outage too'),
  },
  examples: {
    'Find out what to do next': 'kubectl etcd doctor',
    'Repair it, confirming each plan': 'kubectl etcd doctor --fix',
    'List all problems, for a monitoring system':
      'kubectl etcd doctor -o json | jq \'.findings[] | select(.severity != "info")\'',
  },
  anyRole: true,
  pods: ({ fix }: DoctorFlags) => (fix === true ? 'none' : 'all'),
  exits: {
    done: 'no problems found; there may be notes',
    failed: 'something is critical but there is a quorum, or nothing could be checked',
    degraded: 'warnings; nothing is urgent',
    quorumLost: 'quorum lost',
    refused: '--fix was not confirmed, or stopped before a remedy that loses writes',
    resumable: '--fix was interrupted during a remedy; run it again',
  },
  run: async (given: CommandHandlerInput<DoctorFlags>) => (await import('./run-doctor.ts')).runDoctor(given),
});
