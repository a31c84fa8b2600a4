/**
 * Adds harmless noise to every disaster, and checks that doctor's answer stays the same. DESIGN.md says which parts are
 * real.
 */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { runnableRemedies } from '../../../plugin/diagnosis/offered-remedies.ts';
import { diagnose } from '../../../plugin/diagnosis/diagnose.ts';
import { formatRemedyCommand } from '../../../plugin/diagnosis/remedy.ts';
import { withWeighedRemedies } from '../../plugin/diagnosis/weighed.ts';
import { everything, repeats, testAll } from '../../support/local/tier.ts';
import { mishaps } from '../disasters/control-plane.ts';
import { Chance } from '../simulation/chance.ts';
import { factsAfter } from './agent.ts';
import { inspectScene, type Scene } from './cluster.ts';
import type { HostFault } from './machine.ts';
import { mishapRows } from './mishap-rows.ts';
import { type NoiseName, noiseNames } from './noises.ts';
import { disasterRows, type Row } from './rows.ts';

// A static import would make this an integration test, because playing the disasters starts processes.
const { catalogue } = await import('../disasters/catalogue.ts');

interface Case {
  readonly title: string;
  readonly members: number;
  readonly row: Row | undefined;
  readonly dead?: readonly string[] | undefined;
}

const cases: readonly Case[] = [
  ...[1, 3].map((members): Case => ({ title: 'Healthy', members, row: [''] })),
  ...Object.values(catalogue)
    .flat()
    .map((disaster) => {
      const { symptom, members, dead } = disaster;
      const row = disasterRows[symptom];
      const cpNames = dead?.map((name) => name.replace('n', 'cp'));
      return { title: symptom, members, row: typeof row === 'function' ? row(disaster) : row, dead: cpNames };
    }),
  ...Object.entries(mishapRows).map(([name, row]) => ({
    title: mishaps[name as keyof typeof mishaps].symptom,
    members: 1,
    row,
  })),
];

// A case is quick, but each test plays over a hundred, perhaps on a busy machine.
jest.setTimeout(120_000);

const quiet = () => [];

/** What must not depend on the noise. On a healthy cluster, that includes the steps of every note. */
async function answerTo({ members, row: [, ...some] = [''], dead }: Case, scene: Pick<Scene, 'hasAgents' | 'noiseOn'>) {
  const injuries = Array.from({ length: members }, (_, at) => some[at] ?? {});
  const cluster = await inspectScene({ ...scene, injuries, dead });
  const findings = diagnose(cluster).diagnosis.findings.map((finding) => withWeighedRemedies(finding, cluster));
  const problems = findings.filter(({ severity }) => severity !== 'info');
  return {
    problem: problems.slice(0, 1).map(({ severity, rule, what }) => `${severity} ${rule}: ${what}`),
    steps: (problems.length === 0 ? findings : problems.slice(0, 1))
      .flatMap(({ commands }) => commands)
      .map((step) => step.replace(/\bline \d+/, 'a line').replace(/[\da-f]{64}/, 'HASH')),
    repairs: runnableRemedies(findings).map(
      (remedy) => formatRemedyCommand(remedy) + (remedy.loses ? ', with loss' : ''),
    ),
  };
}

/**
 * If an edit has broken etcd's manifest, and no agent remembers the version that worked, a fresh copy of that version
 * is more than noise: doctor should use it. So these cases are compared with a machine that has the same copy.
 */
const freshCopy: NoiseName = "a copy of etcd's manifest outside the kubelet's folder";
const helpedByCopy = ['A setting is misspelled', mishaps.tab.symptom];

/** @returns one line for each case whose answer the noise changes. */
async function missesWith(scene: Pick<Scene, 'hasAgents' | 'noiseOn'>, chosenCases = cases): Promise<string[]> {
  const misses: string[] = [];
  const onlyCopy: Scene['noiseOn'] = (at, fault) => scene.noiseOn(at, fault).filter((name) => name === freshCopy);
  for (const each of chosenCases) {
    const noiseOn = !scene.hasAgents && helpedByCopy.includes(each.title) ? onlyCopy : quiet;
    const [clean, noisy] = [await answerTo(each, { ...scene, noiseOn }), await answerTo(each, scene)];
    for (const part of ['problem', 'repairs', 'steps'] as const) {
      const at = [...noisy[part], undefined].findIndex((line, index) => line !== clean[part][index]);
      if (at < 0) continue;
      const [now = 'nothing', before = 'nothing'] = [noisy[part][at], clean[part][at]];
      misses.push(`${each.title} (${each.members}): ${part} ${at + 1}: "${now}" instead of "${before}"`);
      break;
    }
  }
  return misses;
}

/** Gives each machine about half of the noises. Machines with the same fault share a draw, and so an inspection. */
function drawnNoise(seed: number): Scene['noiseOn'] {
  const chance = new Chance(seed);
  const draws = new Map<HostFault, NoiseName[][]>();
  return (at, fault) => {
    const lists = draws.get(fault) ?? [0, 1, 2].map(() => noiseNames.filter(() => chance.oneIn(2)));
    draws.set(fault, lists);
    return lists[at] ?? [];
  };
}

beforeAll(
  () =>
    void jest.useFakeTimers({
      doNotFake: ['setImmediate', 'setTimeout', 'clearTimeout', 'nextTick', 'queueMicrotask'],
    }),
);
afterAll(() => void jest.useRealTimers());

test('every disaster has a row, and gets its own repair without noise', async () => {
  expect(new Set(Object.keys(disasterRows))).toEqual(
    new Set(
      Object.values(catalogue)
        .flat()
        .map(({ symptom }) => symptom),
    ),
  );
  const wrong: string[] = [];
  for (const each of cases) {
    const [repair = '', ...injuries] = each.row ?? [];
    const { problem, repairs } = await answerTo(each, { hasAgents: true, noiseOn: quiet });
    const isRepaired =
      repair === '' ? repairs.length === 0 : repairs.some((command) => command.includes(`etcd ${repair}`));
    if (!isRepaired || problem.length !== Math.min(injuries.length, 1)) {
      wrong.push(`${each.title} (${each.members}): ${[...problem, ...repairs].join('; ')}`);
    }
  }
  expect(wrong).toEqual([]);
});

const seeds = Array.from({ length: repeats({ usual: 1, all: 6, nightly: 100 }) }, (_, at) => at + 1);

test.each(seeds)('noise changes no first problem, none of its steps and no repair (seed %i)', async (seed) => {
  expect(await missesWith({ hasAgents: true, noiseOn: drawnNoise(seed) })).toEqual([]);
});

test.each(seeds)('noise changes nothing either if the agents arrive after the disaster (seed %i)', async (seed) => {
  // The agents' memory of the files matters most after an edit.
  const edits = cases.filter(({ row }) => everything || row?.[1]?.host?.edit !== undefined);
  expect(await missesWith({ hasAgents: false, noiseOn: drawnNoise(seed) }, edits)).toEqual([]);
});

// The agent ignores most errors while it reads, so a gap in the simulated machine would quietly disable a noise.
testAll("every noise reaches the agent's report, except a bridge for containers", async () => {
  // The other network cards are reported only once the machine has lost its address.
  const fault: HostFault = { edit: (node) => void node.cards.set('eth0', '10.9.0.1/24') };
  const reportWith = async (...noise: NoiseName[]) => {
    const { details, data, controlPlane, configuration } = await factsAfter({
      at: 0,
      noise,
      fault,
      hasQuorum: true,
      hasAgent: true,
    });
    return JSON.stringify([details, data, controlPlane, configuration]);
  };
  const [clean, unseen] = [await reportWith(), [] as NoiseName[]];
  for (const name of noiseNames) if ((await reportWith(name)) === clean) unseen.push(name);
  expect(unseen).toEqual(["Docker's bridge"]);
});

testAll.each(noiseNames)('%s on the first node changes nothing', async (name) => {
  for (const hasAgents of [true, false]) {
    expect(await missesWith({ hasAgents, noiseOn: (at) => (at === 0 ? [name] : []) })).toEqual([]);
  }
});
