/** `hack/test.sh --release` and `--all`: gives Jest the stories that haven't passed yet, and records the results. */
import { execFileSync, spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../core/base/errors/failure.ts';
import { recordFile, TestRecord, treeOfCommit, uncommittedCode } from './release-record.ts';
import { allStories, nameOf, releaseStories, type Story } from './release-stories.ts';
import { readJestReport, summarize, type FileReport, type Step } from './test-summary.ts';

/** The record is saved after this many files. */
const batchSize = 20;
const jest = 'node_modules/jest/bin/jest.js';
const reportFile = 'dist/release-run.json';
/** The last case of a file of repairs (test/e2e/whole-cluster.ts). It runs even if only other cases are asked for. */
const closingCase = 'ends up healthy';

const isCommand = ({ path }: Story) => !path.endsWith('.test.ts');
const log = (line: string) => process.stdout.write(`${line}\n`);
const succeeds = (program: string, ...argv: readonly string[]) =>
  spawnSync(program, argv, { stdio: ['ignore', 'inherit', 'inherit'] }).status === 0;

/** Groups the stories that are played at the same time. */
export function batchesOf(stories: readonly Story[]): Story[][] {
  const sharing = stories.filter((story) => story.sharesMachine === true);
  const batches: Story[][] = [];
  while (sharing.length > 0) batches.push(sharing.splice(0, batchSize));
  return [...batches, ...stories.filter((story) => story.sharesMachine !== true).map((story) => [story])];
}

/** Why a story hasn't passed although Jest saw no failure: a renamed or skipped case must not count as played. */
export function whatDidNotRun({ cases = [] }: Story, report: FileReport | undefined): string | undefined {
  const ran = (report?.assertionResults ?? []).filter(({ status }) => status === 'passed' || status === 'failed');
  if (ran.length === 0) return 'no case ran';
  const missing = cases.filter((title) => !ran.some(({ fullName }) => fullName.includes(title)));
  return missing.length === 0 ? undefined : `no such case ran: ${missing.join(', ')}`;
}

interface Result extends Step {
  readonly story: Story;
  readonly seconds: number;
}

function playCommand(story: Story): Result {
  const startMs = performance.now();
  const passed = succeeds(story.path);
  return { story, name: story.path, passed, files: [], seconds: (performance.now() - startMs) / 1000 };
}

function playFiles(batch: readonly Story[]): Result[] {
  const titles = batch.flatMap(({ cases }) => (cases === undefined ? [] : [...cases, closingCase]));
  const pattern = titles.map((title) => title.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')).join('|');
  const flags = ['--json', `--outputFile=${reportFile}`, ...(pattern === '' ? [] : [`--testNamePattern=${pattern}`])];
  rmSync(reportFile, { force: true });
  const succeeded = succeeds(process.execPath, jest, ...flags, '--runTestsByPath', ...batch.map(({ path }) => path));
  const reports = readJestReport(reportFile);
  const isExplained = succeeded || reports.some(({ status }) => status === 'failed');
  return batch.map((story) => {
    const report = reports.find(({ name }) => name === resolve(story.path));
    const problem = isExplained ? whatDidNotRun(story, report) : 'Jest failed';
    return {
      story,
      name: `${story.path}: ${problem ?? 'failed'}`,
      passed: problem === undefined && report?.status !== 'failed',
      files: report === undefined ? [] : [report],
      seconds: report === undefined ? 0 : (report.endTime - report.startTime) / 1000,
    };
  });
}

/** Starts a lab only when a story needs another shape than the one before, or the one before has failed. */
function playAll(stories: readonly Story[], record: TestRecord): Step[] {
  const steps: Step[] = [];
  let runningLab: string | undefined;
  const lab = (flags: string): boolean => {
    const passed = succeeds('hack/lab', ...flags.split(' '));
    if (!passed) steps.push({ name: `hack/lab ${flags}`, passed, files: [] });
    return passed;
  };
  for (const batch of batchesOf(stories)) {
    const [first] = batch;
    if (first === undefined) continue;
    log(`${batch.length === 1 ? nameOf(first) : `${batch.length} files`} ...`);
    const canReuse = first.lab !== undefined && first.lab === runningLab;
    runningLab = undefined;
    if (!canReuse && !(lab('down') && (first.lab === undefined || lab(`up ${first.lab}`)))) continue;
    const results = isCommand(first) ? [playCommand(first)] : playFiles(batch);
    const isSameCode = new TestRecord(recordFile, treeOfCommit()).keyOf(first) === record.keyOf(first);
    if (!isSameCode || uncommittedCode().length > 0) throw new Error('the code changed during the run; start it again');
    for (const result of results) record.add(result.story, result);
    steps.push(...results);
    if (results.every(({ passed }) => passed)) runningLab = first.lab;
  }
  lab('down');
  return steps;
}

/** Jest shards all files, and not only the pending ones, so that a shard stays the same when a run is resumed. */
function inShard(stories: readonly Story[], shard: string): Story[] {
  const [index = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.slice(1).map(Number) ?? [];
  if (index < 1 || index > count) throw new Error(`--shard ${shard} is not a shard such as 2/8`);
  const files = execFileSync(process.execPath, [jest, '--listTests', `--shard=${shard}`], { encoding: 'utf8' });
  const isInShard = (story: Story) =>
    isCommand(story) ? index === 1 : files.split('\n').includes(resolve(story.path));
  return stories.filter(isInShard);
}

/** @returns whether everything has passed. */
function main(): boolean {
  const flag = { type: 'boolean', default: false } as const;
  const { values, positionals: files } = parseArgs({
    allowPositionals: true,
    options: { release: flag, all: flag, pending: flag, shard: { type: 'string' } },
  });
  const stories = values.all ? allStories : releaseStories;
  const unknownFile = files.find((file) => !stories.some(({ path }) => path === file));
  if (unknownFile) throw new Error(`${unknownFile} is not in this run; give a path such as test/e2e/save.test.ts`);
  const changes = uncommittedCode().join(' ');
  if (changes !== '') throw new Error(`the release run tests a commit; commit or stash these first: ${changes}`);

  const record = new TestRecord(recordFile, treeOfCommit());
  const pending = (values.shard === undefined ? stories : inShard(stories, values.shard)).filter((story) =>
    files.length > 0 ? files.includes(story.path) : !record.hasPassed(story),
  );
  if (values.pending) {
    for (const story of pending) log(nameOf(story));
    return pending.length === 0;
  }

  if (!succeeds('micromamba', '--version')) throw new Error('without micromamba, the lab would use an old Kubernetes');
  if (!succeeds(process.execPath, 'build.ts')) throw new Error('the build failed');
  Object.assign(process.env, { KUBECTL_ETCD_TEST_ALL: 'yes', KUBECTL_ETCD_TEST_TIMED: 'no' });
  const { lines, passed } = summarize([{ name: 'build', passed: true, files: [] }, ...playAll(pending, record)]);
  if (releaseStories.every((story) => record.hasPassed(story))) record.keepOnly([...releaseStories, ...allStories]);
  log([`${recordFile}: ${record.summary(stories)}`, ...lines].join('\n'));
  return passed;
}

if (import.meta.main) {
  try {
    process.exitCode = main() ? 0 : 1;
  } catch (error) {
    process.stderr.write(`error: ${messageOf(error)}\n`);
    process.exitCode = 1;
  }
}
