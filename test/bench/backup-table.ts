/** Renders the backup measurements as a table with findings. */
import { between, quantile } from './member-load.ts';
import type { Histogram } from './member-load.ts';
import { judged, megabytes, seconds } from './results.ts';
import type { Table } from './results.ts';
import { median } from './run-timed.ts';

export type Seal = 'plain' | 'zstd+age';

interface DiskTimes {
  readonly commit: Histogram;
  readonly sync: Histogram;
}

interface Run {
  readonly seconds: number;
  /** CPU time of the agent, or of all the runbook's tools. Excludes etcd and the servers. */
  readonly processorSeconds: number;
  /** CPU time of the store's server, or NaN if there is no server. */
  readonly serverSeconds: number;
  readonly disk: { readonly before: DiskTimes; readonly after: DiskTimes };
}

/** One kind of backup to one destination, with one agent run and one runbook run per round. */
export interface Measured {
  readonly place: string;
  /** The upload tool. Undefined if etcdctl writes directly to the destination. */
  readonly tool: string | undefined;
  readonly seal: Seal;
  readonly agent: (Run & { readonly readingBackSeconds: number; readonly memoryBytes: number })[];
  readonly runbook: (Run & { readonly etcdctlSeconds: number })[];
}

const aims = { sealed: 0.5, plain: 1.3, memoryMegabytes: 200 };

export function backupTable(databaseBytes: number, all: readonly Measured[]): Table {
  return {
    title: `Backup of ${megabytes(databaseBytes)} by the agent, and by a runbook (local mode, 50 writes a second meanwhile)`,
    columns: [
      'to',
      'seal',
      'who',
      'took',
      'reading back',
      'processor',
      'server',
      'memory',
      'commit p99',
      'log sync p99',
    ],
    rows: all.flatMap((measured) => {
      const { place, tool, seal, agent, runbook } = measured;
      const steps = ['etcdctl', ...(seal === 'plain' ? [] : ['zstd and age']), ...(tool === undefined ? [] : [tool])];
      const readingBack = median(agent.map(({ readingBackSeconds }) => readingBackSeconds));
      return [
        [
          place,
          seal,
          'agent',
          ...timesOf(agent),
          seconds(readingBack),
          ...restOf(agent, megabytes(memoryOf(measured))),
        ],
        [place, seal, steps.join(', '), ...timesOf(runbook), '', ...restOf(runbook, '')],
      ];
    }),
    findings: [
      ...all.map((measured) => {
        const { place, seal, agent, runbook } = measured;
        const took = median(agent.map((run) => run.seconds));
        return seal === 'plain'
          ? judged(
              `${place}, plain, against etcdctl snapshot save alone`,
              took / median(runbook.map((run) => run.etcdctlSeconds)),
              aims.plain,
            )
          : judged(
              `${place}, ${seal}, against the runbook`,
              took / median(runbook.map((run) => run.seconds)),
              aims.sealed,
            );
      }),
      'the stores are MinIO and OpenSSH on the same processors, with their files in memory; server: the processor time that theirs took',
      judged('memory of the agent, at most', Math.max(...all.map(memoryOf)) / 1e6, aims.memoryMegabytes, 'MB'),
    ],
  };
}

function timesOf(runs: readonly Run[]): string[] {
  return [seconds(median(runs.map((run) => run.seconds)))];
}

function restOf(runs: readonly Run[], memory: string): string[] {
  const worst = (which: keyof DiskTimes) => {
    const came = between(runs.map(({ disk }) => [disk.before[which], disk.after[which]] as const));
    return `${(quantile(came, 0.99) * 1000).toFixed(0)} ms`;
  };
  const server = median(runs.map((run) => run.serverSeconds));
  return [
    seconds(median(runs.map((run) => run.processorSeconds))),
    Number.isNaN(server) ? '' : seconds(server),
    memory,
    worst('commit'),
    worst('sync'),
  ];
}

function memoryOf({ agent }: Measured): number {
  return Math.max(...agent.map(({ memoryBytes }) => memoryBytes));
}
