import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const get = defineCommand({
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
  run: async (given, { names }) => (await import('./run-get.ts')).runGet({ ...given, names }),
});
