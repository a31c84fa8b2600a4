import {
  etcdSelectorFlag,
  outputFlag,
  temporaryPodsFlag,
  overwriteFlag,
  encryptAndCompressFlags,
  sourceNodeFlag,
  withPkiFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const saveFlags = {
  ...etcdSelectorFlag,
  ...encryptAndCompressFlags,
  '--store <name>': 'Save to this store',
  ...sourceNodeFlag('Save from the member on this node; default: a healthy follower'),
  '--allow-damaged': 'Keep the file even if the database is damaged; needs --node',
  '--stopped': "Read a stopped member's database and replay its write-ahead log",
  ...withPkiFlag,
  ...overwriteFlag,
  ...temporaryPodsFlag,
  ...outputFlag('json, yaml or name'),
} as const;
export type SaveFlags = CommandFlags<typeof saveFlags>;
