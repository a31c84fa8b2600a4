import { defineCommand } from '../../command-line/command.ts';
import { salvageFlags } from './flags.ts';

export const salvage = defineCommand({
  name: 'salvage',
  summary: 'Build the best possible snapshot from damaged files',
  details: `Combines the readable pages of the database, the write-ahead log and older copies. Reports which objects are exact, possibly stale, possibly deleted or lost. Only reads the originals.

Without SOURCE, fetches the files from the nodes, and fills gaps from the newest backup. Works without an API server.`,
  arguments: { '[source]': 'A copied data directory, a tar of one, a damaged snapshot, or latest[@TIME]' },
  connect: 'operation',
  flags: salvageFlags,
  operatesWith: 'restore',
  examples: {
    'See what can be saved': 'kubectl etcd salvage --dry-run',
    'Bring back a single node after a power cut': 'kubectl etcd salvage --restore',
    'Salvage a copied data directory': 'kubectl etcd salvage ./etcd --fill-from old.db --to salvaged.db',
  },
  exits: {
    done: 'every object is exact, or this was a dry run',
    degraded: 'the snapshot was written or restored, but some objects are uncertain or lost, or a peer URL is in doubt',
    refused: 'refused; nothing was changed',
    resumable: 'the restore stopped half-way, and can be resumed or rolled back',
  },
  run: async (input, { source }) => (await import('./run-salvage.ts')).runSalvage({ ...input, source }),
});
