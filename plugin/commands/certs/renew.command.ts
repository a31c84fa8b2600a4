import { defineCommand, type Given } from '../command.ts';
import { operationExits } from '../exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../flags.ts';
import type { RenewFlags } from './run-certs.ts';

export const renew = defineCommand({
  name: 'renew',
  summary: "Renew etcd's certificates, and those of its API servers",
  details:
    'Issues new certificates with new keys from the authority on each node, and keeps the old ones. Then restarts etcd and the API server one node at a time, or on all at once if there is no quorum.\n\nWorks with the API server down.',
  arguments: { '[node]': 'Only this node; default: all' },
  connect: 'direct',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'Show the plan without changing anything': 'kubectl etcd certs renew --dry-run',
    'Renew the certificates on all nodes': 'kubectl etcd certs renew',
    'Run it in a script': 'kubectl etcd certs renew cp3 --yes --cluster-name prod-eu1',
  },
  exits: { done: 'renewed', ...operationExits },
  run: async (given: Given<RenewFlags>, node?: string) => (await import('./run-certs.ts')).runRenew({ ...given, node }),
});
