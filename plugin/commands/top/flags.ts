import { etcdSelectorFlag, etcdPrefixFlag, outputFlag, type CommandFlags } from '../../command-line/flags.ts';

export const topFlags = { ...etcdSelectorFlag, ...etcdPrefixFlag, ...outputFlag('json or yaml') } as const;
export type TopFlags = CommandFlags<typeof topFlags>;
