import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List the members and their nodes',
  connect: 'prefer-direct',
  flags: outputFlag('wide, json, yaml or name'),
  examples: { 'List all members': 'kubectl etcd member list', 'Add their URLs': 'kubectl etcd member list -o wide' },
  anyRole: true,
  exits: { done: 'listed' },
  run: async (given) => (await import('./run-list.ts')).runMemberList(given),
});
