import { defineCommand, defineGroup } from '../../command-line/command.ts';
import { allMembersFlag, etcdSelectorFlag, writeOutFlag } from '../../command-line/flags.ts';

const flags = { ...allMembersFlag, ...etcdSelectorFlag, ...writeOutFlag } as const;
const details =
  'Prints what etcdctl prints: -w takes simple, json or table. Covers the endpoints in --endpoints, or with --cluster or through the agents, all members.';

const health = defineCommand({
  name: 'health',
  summary: 'Check the health of each endpoint, as etcdctl does',
  details,
  flags,
  examples: { 'Check all members': 'kubectl etcd endpoint health --cluster' },
  anyRole: true,
  withoutNode: true,
  exits: { done: 'all are healthy', failed: 'an endpoint is unhealthy, or an alarm is raised' },
  run: async (input) => (await import('./run-endpoint.ts')).runEndpointHealth(input),
});

const status = defineCommand({
  name: 'status',
  summary: 'Show the status of each endpoint, as etcdctl does',
  details,
  flags,
  examples: { 'Show all members': 'kubectl etcd endpoint status --cluster -w table' },
  anyRole: true,
  withoutNode: true,
  exits: { done: 'shown', failed: 'an endpoint does not answer' },
  run: async (input) => (await import('./run-endpoint.ts')).runEndpointStatus(input),
});

/** For scripts that were written for etcdctl. People are better served by `status`. */
export const endpoint = {
  ...defineGroup({
    name: 'endpoint',
    summary: "Check etcd's endpoints, as etcdctl does",
    examples: { 'Check all members': 'kubectl etcd endpoint health --cluster' },
    commands: [health, status],
  }),
  hidden: true,
};
