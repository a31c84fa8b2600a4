import { wrongUsageFailure } from '../../../core/failure.ts';
import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../../command-line/flags.ts';

export const renew = defineCommand({
  name: 'renew',
  summary: "Renew etcd's certificates, or all of the control plane's",
  details:
    'Issues new certificates with new keys from the authority on each node, and keeps the old ones. Then restarts etcd and the API server one node at a time, or on all at once if there is no quorum. An expired CA is first signed again with the same key.\n\nWorks with the API server down. With --all, it ends by renewing the workers named in --ssh.',
  arguments: { '[node]': 'Only this node; default: all' },
  connect: 'direct',
  flags: {
    '--all': "Also renew the API server's certificates, the kubeconfigs in /etc/kubernetes and the kubelet's",
    '--extend-ca': "Extend etcd's CA to ten years although it has not expired; with --all, all three CAs",
    '--automatic': { text: 'For the agents: renew only if it is due, and the cluster is healthy', hidden: true },
    ...consentFlags,
    ...dryRunFlag,
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Show the plan without changing anything': 'kubectl etcd certs renew --dry-run',
    "Renew etcd's certificates on all nodes": 'kubectl etcd certs renew',
    'Bring back a cluster in which everything has expired': 'kubectl etcd certs renew --all',
    'Run it in a script': 'kubectl etcd certs renew cp3 --yes --cluster-name prod-eu1',
  },
  exits: { done: 'renewed', ...operationExitCodes },
  run: async (given, { node }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeRenew } = await import('../../repairs/certs/renew.ts');
    const { all, extendCa, automatic, dryRun } = given.flags;
    if (automatic === true && (node === undefined || dryRun === true || extendCa === true))
      throw wrongUsageFailure({
        reason: 'wrong-usage',
        what: '--automatic is reserved for renewals that the agents start',
        next: 'to renew now, omit --automatic; to turn on automatic renewal: kubectl etcd certs auto on',
      });
    return await runRepair(proposeRenew, { all, extendCa, automatic, only: node }, given);
  },
});
