import { defineCommand } from '../../command-line/command.ts';
import { watchFlags } from './flags.ts';

export const watch = defineCommand({
  name: 'watch',
  summary: 'Show which clients write to etcd, and how much',
  details:
    'Counts writes by resource and writer, until Ctrl-C. The writer is the field manager that changed the object last.',
  arguments: { '[prefix]': 'Resource, such as leases, or a prefix of keys: /registry/leases/; default: everything' },
  flags: watchFlags,
  examples: {
    'Find the busiest writers': 'kubectl etcd watch',
    'Follow the changes in a namespace': 'kubectl etcd watch pods -n shop --events',
  },
  exits: { done: 'shown' },
  run: async (given, { prefix: what }) => (await import('./run-watch.ts')).runWatch({ ...given, what }),
});
