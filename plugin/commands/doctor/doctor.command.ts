import { defineCommand } from '../../command-line/command.ts';
import { doctorFlags, type DoctorFlags } from './flags.ts';

export const doctor = defineCommand({
  name: 'doctor',
  connect: 'inspecting',
  summary: 'Find out what is broken, and which command fixes it',
  details:
    'Checks members, data, disks, clocks, certificates, manifests and agents on all nodes at once. Changes nothing without --fix. On a healthy cluster, --fix renews certificates that are about to expire. Works without quorum and with the API server down.',
  flags: doctorFlags,
  examples: {
    'Find out what to do next': 'kubectl etcd doctor',
    'Repair it, confirming each plan': 'kubectl etcd doctor --fix',
    'List all problems, for a monitoring system':
      'kubectl etcd doctor -o json | jq \'.findings[] | select(.severity != "info")\'',
  },
  anyRole: true,
  operatesWith: 'fix',
  pods: ({ fix }: DoctorFlags) => (fix === true ? 'none' : 'all'),
  exits: {
    done: 'no problems found; there may be notes',
    failed: 'something is critical but there is a quorum, or nothing could be checked',
    degraded: 'warnings; nothing is urgent',
    quorumLost: 'quorum lost',
    refused: '--fix was not confirmed, or stopped before a remedy that loses writes',
    resumable: '--fix was interrupted during a remedy; run it again',
  },
  run: async (input) => (await import('./run-doctor.ts')).runDoctor(input),
});
