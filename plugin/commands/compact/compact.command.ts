import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import { consentFlags, dryRunFlag, etcdSelectorFlag, outputFlag } from '../../command-line/flags.ts';
import type { CompactFlags } from '../../repairs/defrag/run-compact.ts';

export const compact = defineCommand({
  name: 'compact',
  summary: "Remove old versions of objects from etcd's history",
  details:
    'By default removes what the API servers would remove next; they compact every five minutes. No object is lost. The space becomes free for new data; defrag returns it to the disk.',
  flags: {
    '--revision <revision>': 'Remove everything before this revision, or before the latest one',
    ...etcdSelectorFlag,
    ...consentFlags,
    ...dryRunFlag,
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Show how much history there is': 'kubectl etcd compact --dry-run',
    'Remove all history': 'kubectl etcd compact --revision latest',
  },
  exits: { done: 'removed, or nothing to remove', refused: 'refused; nothing was changed' },
  run: async (given: CommandHandlerInput<CompactFlags>) =>
    (await import('../../repairs/defrag/run-compact.ts')).runCompact(given),
});
