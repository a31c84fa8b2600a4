/** hack/disasters: plays generated disasters, and prints a verdict for each. DESIGN.md explains the options. */
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { rules } from './judge.ts';
import { play } from './play.ts';
import { format, parse, scenarioOf, type Scenario } from './scenario.ts';
import { shrink } from './shrink.ts';

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    jobs: { type: 'string', default: '2' },
    list: { type: 'boolean', default: false },
    'no-shrink': { type: 'boolean', default: false },
    transcripts: { type: 'string', default: '/tmp/kubectl-etcd-disasters' },
  },
});

interface Job {
  /** The seed, or the scenario's text as a file name. */
  readonly name: string;
  readonly scenario: Scenario;
}

function jobsIn(word: string): Job[] {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(word) ?? [];
  if (first === undefined) return [{ name: word.replace(/\W+/g, '-'), scenario: parse(word) }];
  const seeds = Array.from({ length: Number(last) - Number(first) + 1 }, (_, at) => Number(first) + at);
  return seeds.map((seed) => ({ name: `seed-${seed}`, scenario: scenarioOf(seed) }));
}

const print = (line: string) => process.stdout.write(`${line}\n`);
const counts = { played: 0, unplayable: 0, 1: 0, 2: 0, 3: 0 };

async function run({ name, scenario }: Job): Promise<void> {
  const begunMs = performance.now();
  const { violations, transcript } = await play(scenario);
  const file = join(options.transcripts, `${name}.txt`);
  await writeFile(file, `${format(scenario)}\n${transcript}\n`);
  counts.played += 1;
  for (const rule of new Set(violations.map(({ kind }) => rules[kind]))) counts[rule] += 1;
  const [worst] = violations;
  const seconds = Math.round((performance.now() - begunMs) / 1000);
  print(`${worst === undefined ? 'ok  ' : 'FAIL'} ${name} (${seconds} s) '${format(scenario)}'`);
  if (worst === undefined) return;
  for (const { kind, what } of violations) print(`     rule ${rules[kind]}, ${kind}: ${what}`);
  print(`     ${file}`);
  if (options['no-shrink']) return;
  const fails = async (smaller: Scenario) => (await play(smaller)).violations.some(({ kind }) => kind === worst.kind);
  print(`     ${name} shrinks to '${format(await shrink(scenario, fails))}'`);
}

async function work(jobs: Job[]): Promise<void> {
  for (let job = jobs.shift(); job !== undefined; job = jobs.shift())
    try {
      await run(job);
    } catch (thrown) {
      counts.unplayable += 1;
      print(`ERROR ${job.name} '${format(job.scenario)}': ${thrown instanceof Error ? thrown.stack : String(thrown)}`);
    }
}

const jobs = positionals.flatMap(jobsIn);
if (jobs.length === 0 || !(Number(options.jobs) >= 1)) {
  print("usage: hack/disasters [--jobs N] [--no-shrink] [--list] [--transcripts DIR] SEED|FIRST-LAST|'SCENARIO'...");
  process.exitCode = 2;
} else if (options.list) {
  for (const { name, scenario } of jobs) print(`${name} '${format(scenario)}'`);
} else {
  // The programs' waits are as short as in the integration tests.
  process.env['KUBECTL_ETCD_TEST_TIME_SCALE'] = '0.25';
  // etcd and the agents run detached, so let the scenarios that have begun end and clean up.
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => {
      jobs.length = 0;
      options['no-shrink'] = true;
    });
  await mkdir(options.transcripts, { recursive: true });
  await Promise.all(Array.from({ length: Number(options.jobs) }, () => work(jobs)));
  const broken = `${counts[1]} made it worse, ${counts[2]} were false, ${counts[3]} were not cured`;
  print(`${counts.played} played: ${broken}; ${counts.unplayable} could not be played`);
  process.exitCode = counts[1] + counts[2] + counts[3] + counts.unplayable === 0 ? 0 : 1;
}
