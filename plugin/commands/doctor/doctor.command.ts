import { defineCommand, type Given } from '../command.ts';
import { etcdFlag, outputFlag } from '../flags.ts';

export const doctor = defineCommand({
  name: 'doctor',
  summary: 'Find out what is broken, and which command fixes it',
  details:
    'Checks members, data, disks, clocks, certificates, manifests and agents on all nodes at once. Changes nothing. Works without quorum and with the API server down.',
  flags: { ...etcdFlag, ...outputFlag('json or yaml') },
  examples: {
    'Find out what to do next': 'kubectl etcd doctor',
    'List all problems, for a monitoring system':
      'kubectl etcd doctor -o json | jq \'.findings[] | select(.severity != "info")\'',
  },
  anyRole: true,
  exits: {
    done: 'no problems found; there may be notes',
    failed: 'something is critical but there is a quorum, or nothing could be checked',
    degraded: 'warnings; nothing is urgent',
    quorumLost: 'quorum lost',
  },
  run: async (given: Given<{ readonly output?: string }>) => (await import('./run-doctor.ts')).runDoctor(given),
});
