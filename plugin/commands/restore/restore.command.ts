import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { restoreFlags } from './flags.ts';

export const restore = defineCommand({
  name: 'restore',
  summary: 'Restore a snapshot to all control-plane nodes',
  details: `The snapshot is copied to every node and verified before anything stops. You see the plan and confirm it. The old data stays on the nodes, so you can roll back.

With increments, latest@TIME is the state at that second. TIME is 18:52:10, "2026-11-21 18:52", an age such as 2h, or a revision such as r48120994. Without a zone, it is this machine's local time.

Works without an API server.`,
  arguments: {
    '<snapshot>':
      'File, data directory, backup folder, - for standard input, URL (s3://BUCKET/PREFIX/NAME), name in --store, latest, or latest@TIME',
  },
  connect: 'operation',
  flags: restoreFlags,
  examples: {
    'Show the plan without changing anything': 'kubectl etcd restore prod-eu1-20261121T081500Z.db --dry-run',
    'Restore the newest verified snapshot from a store':
      'kubectl etcd restore latest --store offsite --identity key.txt',
    'Go back to just before a mistake': 'kubectl etcd restore latest@18:52:10 --identity key.txt',
    "Restore the newest usable snapshot in a cron job's folder": 'kubectl etcd restore node://cp1/var/backups/etcd',
    'Restore straight from a bucket':
      'kubectl etcd restore s3://etcd-backups/prod-eu1/prod-eu1-20261121T081500Z.db.zst',
    'Restore to two nodes; cp3 is gone for good': 'kubectl etcd restore prod-eu1.db --nodes cp1,cp2 --dead cp3',
    'Run it in a script': 'kubectl etcd restore prod-eu1.db --yes --cluster-name prod-eu1',
  },
  exits: {
    done: 'restored',
    degraded: 'restored, but something is in doubt or left to do; the last lines say what',
    ...operationExitCodes,
  },
  run: async (input, { snapshot: snapshotRef }) =>
    (await import('./run-restore.ts')).runRestore({ ...input, snapshotRef }),
});
