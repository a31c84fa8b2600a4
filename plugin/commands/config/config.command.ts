import { defineGroup, defineCommand, runRepair } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { outputFlag, consentFlags, dryRunFlag } from '../../command-line/flags.ts';

const get = defineCommand({
  name: 'get',
  summary: "Show etcd's settings on every member",
  details: "Reads them from etcd's manifest, unit or configuration file, so it also works while etcd is down.",
  arguments: { '[names...]': 'Only these settings; default: all' },
  anyRole: true,
  flags: outputFlag('json or yaml'),
  examples: {
    'Show all settings': 'kubectl etcd config get',
    'Read the quota in a script': 'kubectl etcd config get quota-backend-bytes -o json',
  },
  exits: { done: 'shown', degraded: 'the settings of some nodes are unknown' },
  run: async (input, { names }) => (await import('./run-get.ts')).runGet({ ...input, names }),
});

const repair = defineCommand({
  name: 'repair',
  summary: 'Undo the change that broke a control-plane component',
  details:
    "Puts back the files with which the component last worked, keeps your edit, and starts the component. Also returns a moved manifest, starts a stopped kubelet or container runtime, ends a back-off, and corrects a wrong address in etcd's flags.\n\nNever goes back across a change of version, encryption, keys, members or data directory. Needs no quorum and no API server.",
  arguments: {
    '<node>': 'Node to repair',
    '[component]': 'Such as kubelet, etcd or kube-apiserver; default: the first broken one',
  },
  connect: 'operation',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'See what changed on cp1, and what would be put back': 'kubectl etcd config repair cp1 --dry-run',
    'Repair the API server on cp1': 'kubectl etcd config repair cp1 kube-apiserver',
  },
  exits: {
    done: 'the component works',
    degraded: 'its files are repaired, but it waits for another repair',
    ...operationExitCodes,
  },
  run: async (input, { node, component }) => {
    const { proposeConfigRepair } = await import('../../repairs/config-repair/repair.ts');
    (await import('../../report/ask.ts')).validateConfirmationFlags(input.flags);
    return await runRepair(proposeConfigRepair, { node, component }, input);
  },
});

const set = defineCommand({
  name: 'set',
  summary: "Change etcd's settings on all members",
  details:
    'Saves a snapshot, then restarts one member at a time. If a member does not come back, all get their old settings again. Also updates kubeadm-config, so that upgrades keep the settings.\n\nSettings: quota-backend-bytes, heartbeat-interval, election-timeout, snapshot-count, log-level and initial-cluster-state. The value "default" removes a setting.',
  arguments: { '<settings...>': 'One or more NAME=VALUE' },
  connect: 'operation',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'Raise the quota, and clear the NOSPACE alarm': 'kubectl etcd config set quota-backend-bytes=8GiB',
    'Allow for a slow network': 'kubectl etcd config set heartbeat-interval=250 election-timeout=2500',
    "Go back to etcd's default": 'kubectl etcd config set log-level=default',
  },
  exits: { done: 'all members have the settings', ...operationExitCodes },
  run: async (input, { settings }) => {
    const { proposeConfigSet } = await import('../../repairs/config/set.ts');
    (await import('../../report/ask.ts')).validateConfirmationFlags(input.flags);
    return await runRepair(proposeConfigSet, { settings }, input);
  },
});

export const config = defineGroup({
  name: 'config',
  summary: "Show and change etcd's settings, or undo a bad edit",
  details: 'The quota, the heartbeat and election timeouts, the snapshot count and the log level.',
  examples: { 'Raise the quota on all members': 'kubectl etcd config set quota-backend-bytes=8GiB' },
  commands: [get, set, repair],
});
