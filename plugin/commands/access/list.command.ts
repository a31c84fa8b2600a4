import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const list = defineCommand({
  name: 'list',
  summary: 'List all access files that were issued',
  details: 'Shows the owner of each file, who issued it, when it expires, and whether it was revoked.',
  flags: outputFlag('json, yaml or name'),
  examples: { 'See who can reach the agents': 'kubectl etcd access list' },
  anyRole: true,
  exits: { done: 'listed' },
  run: async (given) => (await import('./run-list.ts')).runAccessList(given),
});
