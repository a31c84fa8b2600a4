import { defineCommand } from '../../command-line/command.ts';
import { etcdSelectorFlag, outputFlag, temporaryPodsFlag } from '../../command-line/flags.ts';

export const status = defineCommand({
  name: 'status',
  connect: 'inspecting',
  summary: 'Show the health of etcd and its members',
  details: 'Prints how many more members may fail, and a row for each member. Works without quorum.',
  flags: {
    ...etcdSelectorFlag,
    ...temporaryPodsFlag,
    ...outputFlag('wide, json, yaml or name'),
    '-w, --watch': 'Show it again after every change, until Ctrl-C',
  },
  examples: {
    'Check whether etcd is healthy': 'kubectl etcd status',
    'Add endpoints, raft terms and indexes': 'kubectl etcd status -o wide',
    'Print how many more members may fail': "kubectl etcd status -o json | jq '.quorum.canLose'",
  },
  anyRole: true,
  pods: () => 'all',
  withoutNode: true,
  exits: {
    done: 'etcd is healthy; doctor also checks Kubernetes',
    degraded: 'degraded; a member or an alarm needs attention',
    quorumLost: 'quorum lost',
  },
  run: async (input) => {
    const { showStatus, watchStatus } = await import('../../status/show.ts');
    return input.flags.watch === true ? await watchStatus(input) : await showStatus(input);
  },
});
