/** Compares `kubectl etcd recover` with the manual procedure. Each round powers off two of the three machines. */
import type { Lab } from '../lab/cluster.ts';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import { inTurns, roundsText, type Bench } from './bench.ts';
import { comparisonTable } from './figures.ts';
import { confirmed, installAgents, onFreshLab, typed, timeoutMs, type LabBench } from './lab-bench.ts';
import { LabWatch } from './lab-watch.ts';
import * as line from './recover-lines.ts';
import type { Table } from './results.ts';
import type { TimedRun } from './run-timed.ts';

const survivor = 'cp1';
export const lost = ['cp2', 'cp3'];

export const scriptNote =
  "The other way is a script that puts `--force-new-cluster` into etcd's manifest and takes it out again. That restarts etcd twice, " +
  'and the API server counts only after the second restart. The script runs on the survivor, diagnoses nothing and saves no snapshot.';

export async function measureRecover(bench: Bench): Promise<Table> {
  const runs = await inTurns(bench, {
    ours: () => onFreshLab(bench, byProduct),
    theirs: (round) => scriptSeconds(bench, round),
  });
  return comparisonTable(
    `Recover from one survivor of three (lab, a small database, ${roundsText(bench)})`,
    [{ work: 'from the command to a serving API server', ...runs }],
    [
      scriptNote,
      'Each round has a new lab. In ours, the agents were installed before the outage.',
      'If the rescue is measured in the same run, both tables use its rounds of the script.',
    ],
  );
}

async function byProduct(bench: LabBench): Promise<number> {
  await installAgents(bench);
  await loseQuorum(bench);
  const recover = () => bench.plugin(['recover', '--dead', lost.join(), ...confirmed]);
  return (await untilServing(bench.lab, recover)).servingSeconds;
}

const scriptRounds = new Map<number, number>();

/** The script's time in this round. Two parts compare with it, and only the first one runs it. */
export async function scriptSeconds(bench: Bench, round: number): Promise<number> {
  const seconds = scriptRounds.get(round) ?? (await onFreshLab(bench, byScript));
  scriptRounds.set(round, seconds);
  return seconds;
}

async function byScript(bench: LabBench): Promise<number> {
  const { lab } = bench;
  await loseQuorum(bench);
  const begunMs = Date.now();
  await typed(lab, survivor, line.forceNewCluster);
  await typed(lab, survivor, line.flagOut);
  // An earlier answer doesn't count, because removing the flag restarts etcd.
  await using watch = new LabWatch(lab.nodes.slice(0, 1));
  return ((await watch.untilReadyAgain(begunMs)) - begunMs) / 1000;
}

/** Runs a command, and adds the seconds from its start until the survivor's API server is ready. */
export async function untilServing(lab: Lab, command: () => Promise<TimedRun>) {
  const begunMs = Date.now();
  await using watch = new LabWatch(lab.nodes.slice(0, 1));
  const run = await command();
  return { ...run, servingSeconds: ((await watch.untilReadyAgain(begunMs)) - begunMs) / 1000 };
}

/** Powers off two machines, and waits until the survivor's API server notices. */
export async function loseQuorum({ lab, ssh }: LabBench): Promise<void> {
  await lab.happens('power-cut', ...lost);
  for (const node of lost) ssh.freeze(node);
  await untilNotReady(lab);
}

/** The API server keeps reporting ready for a while after it loses etcd. */
async function untilNotReady({ nodes: [node] }: Lab): Promise<void> {
  let quiet = 0;
  const look = async () => {
    quiet = node !== undefined && (await apiServerAilment(node, 1_000)) === undefined ? 0 : quiet + 1;
    return quiet >= 5 ? true : 'it still serves';
  };
  await until('the API server to lose its etcd', look, { timeoutMs, intervalMs: 200 });
}
