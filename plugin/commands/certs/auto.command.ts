import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const auto = defineCommand({
  name: 'auto',
  summary: 'Let the agents renew certificates before they expire',
  details:
    'Each agent runs "certs renew --all" for its own node 90 days before a certificate expires: one node at a time, and only while the cluster is healthy. That restarts etcd and the control plane on the node. CAs are never extended automatically.\n\nIt is off until you turn it on.',
  arguments: { '[state]': { text: 'on or off; default: show the setting', choices: ['on', 'off'] } },
  flags: outputFlag('json or yaml'),
  examples: { 'Turn it on': 'kubectl etcd certs auto on', 'See whether it is on': 'kubectl etcd certs auto' },
  exits: {
    done: 'all nodes have the setting',
    degraded: 'a node could not be reached, or does not have the setting',
    refused: 'refused, because a renewal would not be possible; nothing was changed',
  },
  run: async (given, { state }) => (await import('./run-auto.ts')).runCertsAuto(state, given),
});
