import { outputFlag, overwriteFlag, type CommandFlags } from '../../command-line/flags.ts';

export const saveFlags = {
  '--name <name>': 'Owner of the file, as shown by "access list"; default: USER@HOST',
  '--life <time>': 'Validity period: 12h, 90d, 1y; default: 365d',
  '--role <role>': {
    text: 'What the owner may do: read-only, backup (also save snapshots and run schedules) or admin (everything); default: admin',
    choices: ['read-only', 'backup', 'admin'],
  },
  ...overwriteFlag,
  ...outputFlag('json or yaml, without the key'),
} as const;
export type SaveFlags = CommandFlags<typeof saveFlags>;
