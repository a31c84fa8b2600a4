/**
 * Compares `kubectl etcd recover` with the manual procedure, in alternating rounds. Each round powers off two of three
 * machines and measures the time until the survivor's API server serves again. Also times `doctor` on the healthy lab.
 */
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { networkAccess } from '../../core/access/access-file.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import type { Lab } from '../lab/cluster.ts';
import { cleaningUp } from './cleaning-up.ts';
import type { LabMeasurement } from './lab-parts.ts';
import * as line from './recover-lines.ts';
import { judged, seconds } from './results.ts';
import type { Table } from './results.ts';
import { median } from './run-timed.ts';
import { withAccess } from './straight-access.ts';
import type { Straight } from './straight-access.ts';

/** Target, as a fraction of the time that the manual procedure needs to remove --force-new-cluster and serve again. */
const recoverAim = 0.8;
const doctorAimSeconds = 2;
const withinMs = 180_000;
const settleMs = 10_000;
const survivor = 'cp1';
const lost = ['cp2', 'cp3'];

/** Seconds since the first command started. */
interface Round {
  /** The API server first reports ready. */
  readonly first: number;
  /**
   * The API server is ready and the work on the survivor is done. For the manual procedure, that includes removing
   * --force-new-cluster.
   */
  readonly serving: number;
}

export async function measureRecover(options: LabMeasurement): Promise<Table[]> {
  const { lab, rounds, say, signal } = options;
  if (lab.nodes.length !== 3) throw new Error('recover is measured with three nodes: hack/lab up 3');
  return await withAccess(options, async (straight, accessFile) => {
    const { cluster } = decodeJson(networkAccess, await readFile(accessFile, 'utf8'), { what: accessFile });
    const confirmed = ['--yes', '--cluster-name', cluster.name];
    const doctor = await measureDoctor(straight, rounds * 3);
    const product: Round[] = [];
    const byHand: Round[] = [];
    for (let round = 1; round <= rounds; round += 1) {
      for (const [who, rows, work] of [
        ['kubectl etcd recover', product, () => byProduct(lab, straight, confirmed)],
        ['the procedure', byHand, () => byProcedure(lab)],
      ] as const) {
        signal.throwIfAborted();
        const took = await whileLost(lab, straight, confirmed, work);
        rows.push(took);
        say(`recover: ${who}, round ${round} of ${rounds}: serving after ${seconds(took.serving)}`);
      }
    }
    return [recoverTable(product, byHand), doctor];
  });
}

async function measureDoctor(straight: Straight, runs: number): Promise<Table> {
  const took: number[] = [];
  // Exit code 3 only means that doctor found a problem.
  for (let run = 0; run < runs; run += 1) took.push((await straight(['doctor'], [0, 3])).seconds);
  return {
    title: `Doctor (three nodes, a small database, ${runs} runs)`,
    columns: ['command', 'median', 'slowest'],
    rows: [['kubectl etcd doctor', seconds(median(took)), seconds(Math.max(...took))]],
    findings: [judged('doctor', median(took), doctorAimSeconds, 's')],
  };
}

/** Powers off two machines while `work` runs, then makes them members again. */
async function whileLost(
  lab: Lab,
  straight: Straight,
  confirmed: readonly string[],
  work: () => Promise<Round>,
): Promise<Round> {
  await lab.happens('power-cut', ...lost);
  return await cleaningUp(
    async () => {
      await untilNotReady(lab);
      return await work();
    },
    async () => {
      await rejoinEmpty(lab, straight, confirmed);
      await sleep(settleMs);
    },
  );
}

/** Waits until the API server is no longer ready. It keeps reporting ready for a while after it loses etcd. */
async function untilNotReady(lab: Lab): Promise<void> {
  let quiet = 0;
  const look = async () => {
    quiet = (await apiServerAilment(survivorOf(lab), 1_000)) === undefined ? 0 : quiet + 1;
    return quiet >= 5 ? true : 'it still serves';
  };
  await until('the API server to lose its etcd', look, { timeoutMs: withinMs, everyMs: 200 });
}

async function byProduct(lab: Lab, straight: Straight, confirmed: readonly string[]): Promise<Round> {
  const dead = lost.flatMap((node) => ['--dead', node]);
  const begunMs = Date.now();
  const ready = untilReady(lab);
  const ran = straight(['recover', ...dead, ...confirmed, '-o', 'json']);
  const [atMs] = await Promise.all([ready, ran]);
  const first = (atMs - begunMs) / 1000;
  return { first, serving: first };
}

async function byProcedure(lab: Lab): Promise<Round> {
  const begunMs = Date.now();
  const since = (atMs: number) => (atMs - begunMs) / 1000;
  const ready = untilReady(lab);
  await typed(lab, survivor, line.forceNewCluster);
  await typed(lab, survivor, line.flagOut);
  const serving = await untilReady(lab);
  return { first: since(await ready), serving: since(serving) };
}

/** @returns the time at which the API server became ready. */
async function untilReady(lab: Lab): Promise<number> {
  const look = async () => (await apiServerAilment(survivorOf(lab), 1_000)) ?? true;
  await until('the API server of the survivor to be ready', look, { timeoutMs: withinMs, everyMs: 100 });
  return Date.now();
}

/**
 * Boots the two lost nodes without a network, because they would form a quorum with the old data and must not reach the
 * new cluster. Then deletes their data, reconnects them and rejoins them.
 */
async function rejoinEmpty(lab: Lab, straight: Straight, confirmed: readonly string[]): Promise<void> {
  await lab.happens('unplug', ...lost);
  await lab.happens('boot', ...lost);
  for (const node of lost) {
    // Stop etcd now, so that the fence has nothing to stop later.
    await typed(lab, node, line.parkEtcd);
    await typed(lab, node, line.dataGone);
    await typed(lab, node, line.unparkEtcd);
  }
  await lab.happens('plug', ...lost);
  for (const node of lost) await rejoined(straight, node, confirmed);
  await lab.untilHealthy({ timeoutMs: withinMs });
  await straight(['kept', 'delete', '--all', ...confirmed]);
}

/** Rejoins a node. Retries, because the agent of a freshly booted node may not respond yet. */
async function rejoined(straight: Straight, node: string, confirmed: readonly string[]): Promise<void> {
  const attempt = () =>
    straight(['member', 'rejoin', node, ...confirmed]).then(
      () => true as const,
      (thrown: unknown) => (thrown instanceof Error ? thrown.message : String(thrown)),
    );
  await until(`${node} to rejoin`, attempt, { timeoutMs: withinMs, everyMs: 2_000 });
}

function recoverTable(product: readonly Round[], byHand: readonly Round[]): Table {
  const middle = (rounds: readonly Round[], of: keyof Round) => median(rounds.map((round) => round[of]));
  const row = (who: string, rounds: readonly Round[]) => [
    who,
    String(rounds.length),
    seconds(middle(rounds, 'first')),
    seconds(middle(rounds, 'serving')),
    seconds(Math.max(...rounds.map(({ serving }) => serving))),
  ];
  return {
    title:
      'Recover (lab: three nodes, two of them off; from the command to a serving API server on the survivor, in turns)',
    columns: ['who', 'rounds', 'ready first', 'serving, all done there', 'at worst'],
    rows: [row('kubectl etcd recover', product), row('--force-new-cluster into the manifest, and out again', byHand)],
    findings: [judged('against the procedure', middle(product, 'serving') / middle(byHand, 'serving'), recoverAim)],
  };
}

function survivorOf({ nodes }: Lab) {
  const found = nodes.find(({ name }) => name === survivor);
  if (found === undefined) throw new Error(`the lab has no ${survivor}`);
  return found;
}

/** Runs a shell command on a node. @throws {Error} with the command's stderr. */
export async function typed(lab: Lab, node: string, what: string): Promise<string> {
  const seconds = String(withinMs / 1000);
  const { code, stdout, stderr } = await lab.on(node, ['timeout', seconds, 'sh', '-c', what]);
  if (code !== 0) throw new Error(`${node}: ${code === 124 ? `not within ${seconds} s` : stderr}: ${what}`);
  return stdout.trim();
}
