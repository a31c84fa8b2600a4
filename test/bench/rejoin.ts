/**
 * Compares `kubectl etcd member rejoin` on a large database with starting an empty member by hand and letting it catch
 * up. The two run in alternating rounds.
 */
import { readFile } from 'node:fs/promises';
import * as v from 'valibot';
import { networkAccess } from '../../core/access/access-file.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import type { Lab } from '../lab/cluster.ts';
import { whileFilled } from './filled-lab.ts';
import type { LabMeasurement } from './lab-parts.ts';
import * as line from './recover-lines.ts';
import { typed } from './recover.ts';
import { judged, megabytes, seconds } from './results.ts';
import type { Table } from './results.ts';
import { median } from './run-timed.ts';
import { withAccess } from './straight-access.ts';
import type { Straight } from './straight-access.ts';

const aim = 1.2;
const withinMs = 180_000;
const through = 'cp1';
const target = 'cp3';

/** All values are in seconds. */
interface Round {
  /** From starting the member on an empty directory until it votes. */
  readonly catchUp: number;
  /** From the first stop until the member votes. */
  readonly member: number;
  /** Until the command ends. The manual procedure ends when the member votes, because it never stops the API server. */
  readonly whole: number;
}

const report = v.object({ phases: v.array(v.object({ name: v.string(), begunAt: v.string(), tookMs: v.number() })) });

export async function measureRejoin(options: LabMeasurement): Promise<Table[]> {
  const { lab, databaseBytes, rounds, say, signal } = options;
  return await withAccess(options, async (straight, accessFile) => {
    const { cluster } = decodeJson(networkAccess, await readFile(accessFile, 'utf8'), { what: accessFile });
    const confirmed = ['--yes', '--cluster-name', cluster.name];
    const product: Round[] = [];
    const byHand: Round[] = [];
    await whileFilled({ lab, databaseBytes, filling: 'realistic', part: 'rejoin', say, signal }, async () => {
      for (let round = 1; round <= rounds; round += 1) {
        for (const [who, rows, work] of [
          ['kubectl etcd member rejoin', product, () => byProduct(straight, confirmed)],
          ['by hand', byHand, () => byProcedure(lab)],
        ] as const) {
          signal.throwIfAborted();
          const took = await work();
          rows.push(took);
          say(`rejoin: ${who}, round ${round} of ${rounds}: votes after ${seconds(took.member)}`);
          await lab.untilHealthy({ timeoutMs: withinMs });
          await straight(['kept', 'delete', '--all', ...confirmed]);
          await typed(lab, target, line.clean);
        }
      }
    });
    return [rejoinTable(databaseBytes, product, byHand)];
  });
}

async function byProduct(straight: Straight, confirmed: readonly string[]): Promise<Round> {
  const ran = await straight(['member', 'rejoin', target, ...confirmed, '-o', 'json']);
  const { phases } = decodeJson(report, ran.stdout, { what: 'what member rejoin -o json says' });
  const at = (name: string) => {
    const phase = phases.find((each) => each.name === name);
    if (phase === undefined) throw new Error(`no phase ${name}`);
    return { begunMs: Date.parse(phase.begunAt), endedMs: Date.parse(phase.begunAt) + phase.tookMs };
  };
  const votesMs = at('promote').endedMs;
  return {
    catchUp: (votesMs - at('start-etcd').begunMs) / 1000,
    member: (votesMs - at('stop').begunMs) / 1000,
    whole: ran.seconds,
  };
}

async function byProcedure(lab: Lab): Promise<Round> {
  const initialCluster = lab.nodes.map(({ name, address }) => `${name}=https://${address}:2380`).join(',');
  const address = lab.nodes.find(({ name }) => name === target)?.address ?? '';
  const begunMs = Date.now();
  await typed(lab, target, line.parkEtcd);
  await typed(lab, target, line.dataAside);
  await typed(lab, through, line.removeMember(target));
  await typed(lab, through, line.addLearner(target, `https://${address}:2380`));
  await typed(lab, target, line.tellJoining(initialCluster));
  const startedMs = Date.now();
  await typed(lab, target, line.unparkEtcd);
  await typed(lab, through, line.promoted(target));
  const member = (Date.now() - begunMs) / 1000;
  return { catchUp: (Date.now() - startedMs) / 1000, member, whole: member };
}

function rejoinTable(databaseBytes: number, product: readonly Round[], byHand: readonly Round[]): Table {
  const middle = (rounds: readonly Round[], of: keyof Round) => median(rounds.map((round) => round[of]));
  const row = (who: string, rounds: readonly Round[]) => [
    who,
    String(rounds.length),
    ...(['catchUp', 'member', 'whole'] as const).map((of) => seconds(middle(rounds, of))),
  ];
  return {
    title: `Rejoin of a member (lab: three nodes, ${megabytes(databaseBytes)}, in turns, medians)`,
    columns: ['who', 'rounds', 'started until it votes', 'first stop until it votes', 'whole'],
    rows: [row('kubectl etcd member rejoin', product), row('by hand, nothing looked at', byHand)],
    findings: [
      judged(
        "first stop until it votes, against etcd's own catch-up",
        middle(product, 'member') / middle(byHand, 'catchUp'),
        aim,
      ),
      `the catch-up alone, against the same: ${(middle(product, 'catchUp') / middle(byHand, 'catchUp')).toFixed(2)} x`,
      'whole: with the look before it, and its API server, controller-manager and scheduler stopped and started, which by hand go on',
    ],
  };
}
