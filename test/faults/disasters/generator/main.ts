/** hack/disasters: plays generated disasters, and prints a verdict for each. DESIGN.md explains the options. */
import { appendFileSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { rules, type Violation } from './judge.ts';
import { formatPair, pairOf, parsePair } from './lab/pair.ts';
import { playPair } from './lab/play.ts';
import { formatLife, lifeOf, parseLife } from './lives/life.ts';
import { playLife } from './lives/play.ts';
import { play } from './play.ts';
import { playRunbooks } from './runbooks/play.ts';
import { format, parse, scenarioOf, type Scenario } from './scenario.ts';
import { shrink } from './shrink.ts';
import { sweep } from './sweep/sweep.ts';
import type { Outcome, Say } from './transcript.ts';

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    jobs: { type: 'string', default: '2' },
    lab: { type: 'boolean', default: false },
    list: { type: 'boolean', default: false },
    lives: { type: 'boolean', default: false },
    'no-shrink': { type: 'boolean', default: false },
    results: { type: 'string' },
    runbooks: { type: 'boolean', default: false },
    sweep: { type: 'boolean', default: false },
    systemd: { type: 'boolean', default: false },
    'until-broken': { type: 'string', default: 'Infinity' },
    transcripts: { type: 'string', default: '/tmp/kubectl-etcd-disasters' },
  },
});

interface Job {
  /** The seed, or the scenario's text as a file name. */
  readonly name: string;
  readonly text: string;
  /** May report the lines of its transcript as they come. */
  readonly play: (onLine: Say) => Promise<Outcome>;
  /** Returns the text of a simpler scenario with the same violation. */
  readonly shrink?: (violation: Violation) => Promise<string>;
}

const stop = new AbortController();

function jobOf(given: number | string): Job {
  const isSeed = typeof given === 'number';
  if (options.lives) {
    const life = isSeed ? lifeOf(given) : parseLife(given);
    const onLab = options.systemd ? 'systemd' : 'kubeadm';
    const setup = options.lab ? onLab : 'processes';
    return {
      name: `${setup}-${String(given).replace(/\W+/g, '-')}`,
      text: formatLife(life),
      play: (onLine) => playLife(life, { setup, onLine, signal: stop.signal }),
    };
  }
  const name = isSeed ? `${options.lab ? 'pair' : 'seed'}-${given}` : given.replace(/\W+/g, '-');
  if (options.lab) {
    const pair = isSeed ? pairOf(given) : parsePair(given);
    return { name, text: formatPair(pair), play: () => playPair(pair) };
  }
  const scenario = isSeed ? scenarioOf(given) : parse(given);
  const failsWith = (violation: Violation) => async (smaller: Scenario) =>
    (await play(smaller)).violations.some(({ kind }) => kind === violation.kind);
  return {
    name,
    text: format(scenario),
    play: () => play(scenario),
    shrink: async (violation) => format(await shrink(scenario, failsWith(violation))),
  };
}

/** Expands a range of seeds. Any other word is a scenario. */
function expand(word: string): (number | string)[] {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(word) ?? [];
  if (first === undefined) return [word];
  return Array.from({ length: Number(last) - Number(first) + 1 }, (_, at) => Number(first) + at);
}

const print = (line: string) => process.stdout.write(`${line}\n`);
/** Prints a job's verdict, which is one line, and adds it to the results. */
function record(line: string): void {
  print(line);
  if (options.results !== undefined) appendFileSync(options.results, `${line}\n`);
}
const counts = { played: 0, unplayable: 0, 1: 0, 2: 0, 3: 0 };

async function run(job: Job): Promise<void> {
  const { name, text } = job;
  const begunMs = performance.now();
  const file = join(options.transcripts, `${name}.txt`);
  await writeFile(file, `${text}\n`);
  const { violations, transcript } = await job.play((line) => appendFileSync(file, `${line}\n`));
  await writeFile(file, `${text}\n${transcript}\n`);
  counts.played += 1;
  for (const rule of new Set(violations.map(({ kind }) => rules[kind]))) counts[rule] += 1;
  const [worst] = violations;
  const seconds = Math.round((performance.now() - begunMs) / 1000);
  record(`${worst === undefined ? 'ok  ' : 'FAIL'} ${name} (${seconds} s) '${text}'${worst ? ` ${worst.kind}` : ''}`);
  if (worst === undefined) return;
  for (const { kind, what } of violations) print(`     rule ${rules[kind]}, ${kind}: ${what}`);
  print(`     ${file}`);
  if (job.shrink !== undefined && !options['no-shrink']) print(`     ${name} shrinks to '${await job.shrink(worst)}'`);
}

async function work(jobs: Job[]): Promise<void> {
  for (let job = jobs.shift(); job !== undefined; job = jobs.shift()) {
    try {
      await run(job);
    } catch (error) {
      counts.unplayable += 1;
      const isStopped = error === stop.signal.reason;
      record(`${isStopped ? 'STOPPED' : 'ERROR'} ${job.name} '${job.text}'`);
      if (!isStopped) print(`     ${error instanceof Error ? error.stack : String(error)}`);
    }
  }
}

const chosen = positionals.flatMap(expand);
const seeds = chosen.filter((each) => typeof each === 'number');
const untilBroken = Number(options['until-broken']);
const isValidSweep = options.lab && seeds.length === chosen.length && untilBroken >= 1;
const isValidMode = options.sweep ? isValidSweep && !options.runbooks : options.lab || !options.runbooks;
const isValidLife = options.lives
  ? !options.sweep && !options.runbooks && (options.lab || !options.systemd)
  : !options.systemd;
const jobs = options.sweep || options.runbooks ? [] : chosen.map(jobOf);
if (chosen.length === 0 || !isValidMode || !isValidLife || !(Number(options.jobs) >= 1)) {
  print(
    "usage: hack/disasters [--lab] [--jobs N] [--no-shrink] [--list] [--transcripts DIR] [--results FILE] SEED|FIRST-LAST|'SCENARIO'...",
  );
  print(
    "       hack/disasters --lives [--lab [--systemd]] [--jobs N] [--list] [--transcripts DIR] [--results FILE] SEED|FIRST-LAST|'LIFE'...",
  );
  print('       hack/disasters --lab --sweep [--until-broken N] [--list] [--transcripts DIR] SEED|FIRST-LAST...');
  print("       hack/disasters --lab --runbooks [--list] [--transcripts DIR] SEED|FIRST-LAST|'STEPS'...");
  process.exitCode = 2;
} else if (options.sweep || options.runbooks) {
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => stop.abort());
  const shared = { onlyList: options.list, transcripts: options.transcripts, print, signal: stop.signal };
  const hasPassed = await (options.sweep
    ? sweep({ ...shared, seeds, untilBroken })
    : playRunbooks({ ...shared, chosen }));
  process.exitCode = hasPassed ? 0 : 1;
} else if (options.list) {
  for (const { name, text } of jobs) print(`${name} '${text}'`);
} else {
  // The programs' waits are as short as in the integration tests.
  if (!options.lab) process.env['KUBECTL_ETCD_TEST_TIME_SCALE'] = '0.25';
  // etcd and the agents run detached, so let the scenarios that have begun end and clean up. Lives end at once.
  for (const signal of ['SIGINT', 'SIGTERM']) {
    process.on(signal, () => {
      stop.abort();
      jobs.length = 0;
      options['no-shrink'] = true;
    });
  }
  await mkdir(options.transcripts, { recursive: true });
  await Promise.all(Array.from({ length: options.lab ? 1 : Number(options.jobs) }, () => work(jobs)));
  const broken = `${counts[1]} made it worse, ${counts[2]} were false, ${counts[3]} were not cured`;
  print(`${counts.played} played: ${broken}; ${counts.unplayable} could not be played`);
  process.exitCode = counts[1] + counts[2] + counts[3] + counts.unplayable === 0 ? 0 : 1;
}
