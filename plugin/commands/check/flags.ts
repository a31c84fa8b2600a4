import { etcdSelectorFlag, outputFlag, type CommandFlags } from '../../command-line/flags.ts';

export const checkFlags = {
  '--no-writes': 'Write nothing; use what etcd has measured since it started',
  ...etcdSelectorFlag,
  ...outputFlag('json or yaml'),
} as const;
export type CheckFlags = CommandFlags<typeof checkFlags>;
