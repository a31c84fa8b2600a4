import { consentFlags, dryRunFlag, etcdSelectorFlag, outputFlag, type CommandFlags } from '../../command-line/flags.ts';

export const compactFlags = {
  '--revision <revision>': 'Remove everything before this revision, or before the latest one',
  '--physical': { text: 'Ignored: compact always waits until the history is removed', hidden: true },
  ...etcdSelectorFlag,
  ...consentFlags,
  ...dryRunFlag,
  ...outputFlag('json or yaml'),
} as const;
export type CompactFlags = CommandFlags<typeof compactFlags>;
