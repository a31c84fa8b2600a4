import { outputFlag, snapshotFlags, type CommandFlags } from '../../../command-line/flags.ts';

export const openFlags = {
  ...snapshotFlags,
  '--shell': 'Start a shell that uses the snapshot; leaving it closes the snapshot',
  '--node <name>': 'Node to run it on; default: a node with a healthy member',
  '--idle <duration>': { text: 'Close it when no client has been connected for this long', default: '30m' },
  ...outputFlag('json or yaml'),
} as const;
export type OpenFlags = CommandFlags<typeof openFlags>;
