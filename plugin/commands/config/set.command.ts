import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../../command-line/flags.ts';

export const set = defineCommand({
  name: 'set',
  summary: "Change etcd's settings on all members",
  details:
    'Saves a snapshot, then restarts one member at a time. If a member does not come back, all get their old settings again. Also updates kubeadm-config, so that upgrades keep the settings.\n\nSettings: quota-backend-bytes, heartbeat-interval, election-timeout, snapshot-count, log-level and initial-cluster-state. The value "default" removes a setting.',
  arguments: { '<settings...>': 'One or more NAME=VALUE' },
  connect: 'direct',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'Raise the quota, and clear the NOSPACE alarm': 'kubectl etcd config set quota-backend-bytes=8GiB',
    'Allow for a slow network': 'kubectl etcd config set heartbeat-interval=250 election-timeout=2500',
    "Go back to etcd's default": 'kubectl etcd config set log-level=default',
  },
  exits: { done: 'all members have the settings', ...operationExitCodes },
  run: async (given, { settings }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeConfigSet } = await import('../../repairs/config/set.ts');
    (await import('../../report/ask.ts')).validateConfirmationFlags(given.flags);
    return await runRepair(proposeConfigSet, { settings }, given);
  },
});
