import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import {
  consentFlags,
  deadNodesFlag,
  ageIdentityFlag,
  multiValueFlag,
  outputFlag,
  overwriteFlag,
  lostDiskFlag,
  trustPeerUrlFlag,
} from '../../command-line/flags.ts';
import type { SalvageFlags } from './run-salvage.ts';

export const salvage = defineCommand({
  name: 'salvage',
  summary: 'Build the best possible snapshot from damaged files',
  details: `Combines the readable pages of the database, the write-ahead log and older copies. Reports which objects are exact, possibly stale, possibly deleted or lost. Only reads the originals.

Without SOURCE, fetches the files from the nodes, and fills gaps from the newest backup. Works without an API server.`,
  arguments: { '[source]': 'A copied data directory, a tar of one, or a damaged snapshot' },
  connect: 'direct',
  flags: {
    '--to <file>': 'Write the snapshot to this file; default: salvaged-TIME.db',
    ...overwriteFlag,
    '--node <name>': 'Salvage the member on this node; default: the one with the newest data',
    '--fill-from <snapshots>': multiValueFlag('Fill gaps from these older snapshots or data directories, or latest'),
    ...ageIdentityFlag,
    '--exact': 'Refuse unless every object is exact',
    '--restore': 'Restore the result to the cluster, after confirmation',
    ...deadNodesFlag('With --restore: nodes that are powered off for good'),
    '--different-cluster <name>': 'With --restore: allow data from this other cluster',
    ...consentFlags,
    ...lostDiskFlag,
    ...trustPeerUrlFlag,
    '--dry-run': 'Show the report, but write no snapshot and change nothing',
    ...outputFlag('json or yaml, with every object that is not exact'),
  },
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
  run: async (given: CommandHandlerInput<SalvageFlags>, source?: string) =>
    (await import('./run-salvage.ts')).runSalvage({ ...given, source }),
});
