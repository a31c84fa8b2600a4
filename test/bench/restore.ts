/**
 * Compares `kubectl etcd restore` with the manual procedure run on all nodes in parallel, on a small or large database.
 * The two alternate within one run and are timed from outside in the same way, from just before their first stop.
 */
import { readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { networkAccess } from '../../core/access/access-file.ts';
import { messageOf } from '../../core/failure.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import type { Lab } from '../lab/cluster.ts';
import { run } from '../lab/command.ts';
import { whileFilled } from './filled-lab.ts';
import type { LabMeasurement } from './lab-parts.ts';
import { watchLab } from './lab-watch.ts';
import { begunAtMs, productRound, restoreReport } from './restore-milestones.ts';
import type { Milestones, ProductRound } from './restore-milestones.ts';
import { restoreTables } from './restore-tables.ts';
import type { Compared } from './restore-tables.ts';
import { seconds } from './results.ts';
import type { Table } from './results.ts';
import { cleanNodes, runbookRound } from './runbook.ts';
import { withAccess } from './straight-access.ts';
import type { Straight } from './straight-access.ts';

/** Targets, as a fraction of the runbook's time until the first API server is ready. */
const aims = { small: 0.8, large: 0.6 };
const readyWithinMs = 180_000;
/** Controllers and schedulers are still busy when the API servers become ready, and would slow the next round. */
const settleMs = 15_000;

interface Rounds {
  readonly lab: Lab;
  readonly straight: Straight;
  /** The name to pass to --cluster-name. */
  readonly cluster: string;
  readonly file: string;
  readonly say: (line: string) => void;
  readonly signal: AbortSignal;
}

/** @param options.rounds rounds per method. The large database gets one fewer, but at least one. */
export async function measureRestore(options: LabMeasurement, database: 'small' | 'large'): Promise<Table[]> {
  const { lab, directory, databaseBytes, rounds, say, signal } = options;
  if (lab.etcdVersion.startsWith('3.4.'))
    throw new Error('the runbook bumps the revision, which the etcdctl of this lab cannot: hack/lab up --etcd 3.5');
  const compared = await withAccess(options, async (straight, accessFile) => {
    const access = decodeJson(networkAccess, await readFile(accessFile, 'utf8'), { what: accessFile });
    const each = { lab, straight, cluster: access.cluster.name, file: join(directory, 'restore.db'), say, signal };
    if (database === 'small') return await inTurns(each, { rounds, atMost: aims.small, filled: (work) => work() });
    return await inTurns(each, {
      rounds: Math.max(1, rounds - 1),
      atMost: aims.large,
      // Refill for each round: a restore leaves a compacted database, which would make the next round easier.
      filled: (work) => whileFilled({ lab, databaseBytes, filling: 'realistic', part: 'restore', say, signal }, work),
    });
  });
  return restoreTables([compared], lab.nodes.length);
}

async function inTurns(
  each: Rounds,
  options: {
    readonly rounds: number;
    readonly atMost: number;
    /** Fills etcd, runs `work`, and removes the data again. */
    readonly filled: (work: () => Promise<void>) => Promise<void>;
  },
): Promise<Compared> {
  const { lab, file, say, signal } = each;
  const { rounds, atMost, filled } = options;
  const product: ProductRound[] = [];
  const runbook: Milestones[] = [];
  let databaseBytes = 0;
  await cleanNodes(lab);
  for (let round = 1; round <= rounds; round += 1) {
    signal.throwIfAborted();
    await filled(async () => {
      say(`restore: kubectl etcd restore, round ${round} of ${rounds}`);
      const restored = await byProduct(each);
      product.push(restored);
      databaseBytes = (await stat(file)).size;
      await afterRound(each, restored.milestones);
    });
    signal.throwIfAborted();
    await filled(async () => {
      say(`restore: runbook, round ${round} of ${rounds}`);
      const byHand = await runbookRound(lab);
      runbook.push(byHand);
      await afterRound(each, byHand);
    });
  }
  await Promise.all([file, `${file}.json`].map((path) => rm(path, { force: true })));
  return { databaseBytes, product, runbook, atMost };
}

/** Saves a snapshot and restores it with the product. Deletes the kept data once the cluster is healthy. */
async function byProduct({ lab, straight, cluster, file }: Rounds): Promise<ProductRound> {
  const [first] = lab.nodes;
  const confirmed = ['--yes', '--cluster-name', cluster];
  await straight(['snapshot', 'save', file, '--force', '--from', first?.name ?? '']);
  // Flush pending writes, as the runbook round does.
  await run(['sync']);
  await using watch = await watchLab(lab);
  const ran = await straight(['restore', file, ...confirmed, '-o', 'json']).catch((thrown: unknown) => {
    throw new Error(
      `kubectl etcd restore did not go through, and what it began is left as it is (kubectl etcd operation list):\n${messageOf(thrown)}`,
      { cause: thrown },
    );
  });
  const report = decodeJson(restoreReport, ran.stdout, { what: 'what kubectl etcd restore -o json says' });
  await watch.untilReadyAgain(begunAtMs(report, 'stop-etcd'), { timeoutMs: readyWithinMs });
  const nodes = lab.nodes.map(({ name }) => name);
  const { ready, peaks } = watch;
  const round = productRound(report, { ready, peaks, nodes, pluginBytes: ran.peakBytes });
  await lab.untilHealthy({ timeoutMs: readyWithinMs });
  await straight(['kept', 'delete', report.operation, ...confirmed]);
  return round;
}

async function afterRound({ lab, say, signal }: Rounds, { firstApiServer, lastApiServer }: Milestones): Promise<void> {
  say(`restore: API servers ready after ${seconds(firstApiServer)} to ${seconds(lastApiServer)}`);
  await lab.untilHealthy({ timeoutMs: readyWithinMs });
  await cleanNodes(lab);
  await sleep(settleMs, undefined, { signal });
}
