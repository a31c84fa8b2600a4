/** Plays runbooks on the lab: make a mistake, follow the first step of each report, reboot, and score. */
import { appendFileSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { exitCode, messageOf } from '../../../../../core/base/errors/failure.ts';
import { countRows } from '../../../../../plugin/report/text.ts';
import { untilAgentsRemember } from '../../../../e2e/arrival.ts';
import { confirmed, unpackArchive } from '../../../../e2e/stranger.ts';
import { overrideIn } from '../advice.ts';
import { startTranscript, type Say } from '../transcript.ts';
import { followRunbook, takeBackup, withKubelet } from './by-hand.ts';
import { attemptOf, formatAttempt, parseAttempt } from './draw.ts';
import { expectationOf, type Expectation } from './expectation.ts';
import { criteria, judge, lastMarker, markers, summaryOf, whyNotWorking } from './judge.ts';
import type { Round, Score, Seen, Story } from './judge.ts';
import { commandOf, decide, problemsIn, screen, transientRules, type Advised, type Finding } from './report.ts';
import { withSite, type Site } from './site.ts';
import { paths, type Attempt } from './steps.ts';

const maxReports = 8;
const retryDelayMs = 4_000;

export interface RunbookOptions {
  /** Seeds, or attempts as text. */
  readonly chosen: readonly (number | string)[];
  readonly onlyList: boolean;
  readonly transcripts: string;
  readonly print: Say;
  /** Ends the run after the current command. That seed isn't scored. */
  readonly signal: AbortSignal;
}

/** Replaces any lab that is running, and leaves none. Returns whether every seed was played and met all criteria. */
export async function playRunbooks({ chosen, onlyList, transcripts, print, signal }: RunbookOptions): Promise<boolean> {
  const jobs = chosen.map((given) => {
    const attempt = typeof given === 'number' ? attemptOf(given) : { ...parseAttempt(given), what: 'as given' };
    const name = `runbook-${String(given).replace(/\W+/g, '-')}`;
    return { attempt, name, title: `${attempt.what} '${formatAttempt(attempt)}'` };
  });
  if (onlyList) {
    for (const { name, title } of jobs) print(`${name} ${title}`);
    return true;
  }
  await mkdir(transcripts, { recursive: true });
  const archive = await mkdtemp(join(tmpdir(), 'kubectl-etcd-archive-'));
  await using _archive = { [Symbol.asyncDispose]: () => rm(archive, { recursive: true, force: true }) };
  await unpackArchive(archive);
  const scores: Score[] = [];
  let passed = 0;
  for (const { attempt, name, title } of jobs) {
    if (signal.aborted) break;
    const file = join(transcripts, `${name}.txt`);
    await writeFile(file, `${title}\n`);
    const { say } = startTranscript((line) => appendFileSync(file, `${line}\n`));
    const begunMs = performance.now();
    let result: string;
    try {
      const story = await withSite({ count: attempt.nodes.length, archive, say, signal }, (site) =>
        play(site, attempt),
      );
      // The signal may have reached the plugin too.
      signal.throwIfAborted();
      const score = judge(story);
      scores.push(score);
      const missed = criteria.flatMap((each) => (score[each] === undefined ? [] : `missed "${each}": ${score[each]}`));
      const seconds = Math.round((performance.now() - begunMs) / 1000);
      const line = `${name} (${seconds} s, ${countRows(story.firstReport, screen.columns)} lines) ${title}`;
      if (missed.length === 0) passed += 1;
      result = missed.length === 0 ? `ok   ${line}` : [`FAIL ${line}`, ...missed, file].join('\n     ');
    } catch (error) {
      result = `ERROR ${name} ${title}: ${messageOf(error)}`;
    }
    say(result);
    print(result);
  }
  print(`${summaryOf(scores)}; ${jobs.length - scores.length} not played`);
  return passed === jobs.length;
}

async function play(site: Site, attempt: Attempt): Promise<Story> {
  const { nodes } = attempt;
  if (attempt.traits.includes('agents')) {
    if ((await site.plugin(['install'])).code !== 0) throw new Error('the agents could not be installed');
    await untilAgentsRemember(site);
  }
  await takeBackup(site);
  const expectation = expectationOf({ ...attempt, steps: await followRunbook(site, attempt) });
  site.say(`expected: ${JSON.stringify(expectation)}`);
  await site.settle();
  // Both run at once, so that they describe the same moment.
  const [{ stdout: firstReport }, findings] = await Promise.all([
    site.plugin(['doctor'], { atTerminal: true }),
    askDoctor(site),
  ]);

  const user = { expectation, taken: [] };
  let last = await followReport(site, findings, user);
  const rounds: [Round, ...Round[]] = [last];
  while (last.after !== undefined) {
    last = await followReport(site, await askDoctor(site), user);
    rounds.push(last);
  }
  const works = whyNotWorking(last.before, nodes, markers[expectation.intended]) === undefined;
  const rebooted = works ? await reboot(site) : undefined;
  return { nodes, expectation, firstReport, rounds, deadEnd: last.deadEnd, rebooted };
}

/** Undefined if doctor fails without a report, or the time is up. */
async function askDoctor(site: Site): Promise<Finding[] | undefined> {
  if (site.isOutOfTime) return undefined;
  const { stdout } = await site.plugin(['doctor', '-o', 'json']);
  return (JSON.parse(stdout || '{}') as { findings?: Finding[] }).findings;
}

/** Takes the first step unless it is among those `taken`, to which it is added. */
async function followReport(
  site: Site,
  findings: readonly Finding[] | undefined,
  { expectation, taken }: { readonly expectation: Expectation; readonly taken: string[] },
): Promise<Round & { readonly deadEnd?: string }> {
  if (findings === undefined) {
    return {
      before: await site.observe(),
      verdict: 'critical',
      offersBoth: false,
      deadEnd: site.isOutOfTime ? 'the time ran out' : 'doctor failed',
    };
  }
  const problems = problemsIn(findings);
  const [first] = problems;
  if (first === undefined) return { before: await site.settle(), verdict: 'green', offersBoth: false };

  const before = await site.observe();
  const verdict = findings.some(({ severity }) => severity === 'critical') ? 'critical' : 'warning';
  const [largest = []] = before.clusters.toSorted((a, b) => b.length - a.length);
  const running = largest.some((node) => before.served.get(node)?.has('deleted')) ? 'snapshot' : 'latest';
  const { steps, offersBoth } = decide(first, expectation, running);
  const round = { before, verdict, offersBoth } as const;
  const works = whyNotWorking(before, site.names, markers[expectation.intended]) === undefined;
  // The user has set that folder aside, and wants to keep it for a while.
  if (works && problems.every(({ rule }) => rule === 'data-set-aside')) return round;
  if (transientRules.has(first.rule) && taken.push('wait') < maxReports) {
    await sleep(retryDelayMs);
    return { ...round, after: await site.settle() };
  }
  const step = steps.at(-1);
  const command = step && commandOf(step);
  if (command === undefined) return { ...round, deadEnd: `${first.rule} begins with no command: ${step?.note ?? ''}` };
  const key = `${first.rule} ${step?.on ?? ''} ${command}`;
  if (taken.includes(key)) return { ...round, deadEnd: `${first.rule} repeats its advice: ${command}` };
  if (taken.push(key) >= maxReports) return { ...round, deadEnd: `${maxReports} reports were not enough` };
  try {
    for (const step of steps) await take(site, step);
  } catch (error) {
    site.say(`failed: ${messageOf(error)}`);
  }
  return { ...round, after: await site.settle(({ clusters }) => clusters.length > 0 || before.clusters.length === 0) };
}

async function take(site: Site, { on = 'cp1', args, run = '' }: Advised): Promise<void> {
  if (args !== undefined) {
    await typeCommand(site, args);
    return;
  }
  site.say(`${on}# ${run}`);
  site.say(await withKubelet(site, () => site.shell(on, run)));
}

/** Confirms the plan, and accepts a loss that it announces. The judge decides whether the loss was the wanted one. */
async function typeCommand(site: Site, args: readonly string[]): Promise<void> {
  const snapshot = site.names.length === 1 ? paths.snapshot : join(site.work, paths.snapshot);
  const words = args.map((word) => (word === 'SNAPSHOT' ? snapshot : word));
  const { code, stderr } = await site.plugin([...words, ...confirmed]);
  // A command that destroys nothing has no --yes.
  if (code === exitCode.usage) await site.plugin(words);
  if (code !== exitCode.refused) return;
  const consent = words.includes('--fix') ? ['--allow-data-loss'] : overrideIn(stderr);
  if (consent.length > 0) await site.plugin([...words, ...consent, ...confirmed]);
}

async function reboot(site: Site): Promise<Seen> {
  await site.write(lastMarker);
  site.say('reboot');
  await site.lab.happens('power-cut', ...site.names);
  await site.lab.happens('boot', ...site.names);
  const seen = await site.settle(() => false);
  // A node without its controllers doesn't count as ready.
  const cached = new Map(seen.cached);
  for (const node of site.names) {
    await site
      .shell(node, 'until pidof kube-scheduler && pidof kube-controller-manager; do sleep 0.5; done', 30_000)
      .catch(() => cached.delete(node));
  }
  return { ...seen, cached };
}
