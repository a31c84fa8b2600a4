/** The program behind hack/test.sh: which checks and tests belong to which tier. */
import { availableParallelism } from 'node:os';
import { basename, delimiter, dirname, join } from 'node:path';
import { checkout, filesOf, readSource, projectOf, runsOn } from '../test/support/environment/projects.ts';
import { allStories, releaseStories } from './release-stories.ts';
import { allFiles, firstTier, prepareIntegration, secondTier, workers } from './test-files.ts';
import { readOptions, usage, type Options } from './test-options.ts';
import { listPending, playRelease } from './test-release.ts';
import { succeeds, TestRun, tool } from './test-run.ts';

const isLinux = process.platform === 'linux';
const node = process.execPath;
const filesBesides = (files: readonly string[]) => allFiles.filter((file) => !files.includes(file));

async function checkFormatAndTypes(run: TestRun): Promise<void> {
  await run.check('format', tool('oxfmt/bin/oxfmt', '--check'));
  // The tests keep the other cores busy, and one thread needs less CPU time in all.
  await run.check('types', tool('@typescript/native/bin/tsc', '-p', '.', '--singleThreaded'));
}

async function checkSource(run: TestRun): Promise<void> {
  await checkFormatAndTypes(run);
  await run.check('lint', tool('oxlint/bin/oxlint'));
  await run.check('promises are observed', [node, 'hack/unobserved-promises.ts']);
}

async function runUnitTests(run: TestRun, files: readonly string[]): Promise<void> {
  const hasEtcd = isLinux && (await succeeds([node, 'test/lab/fetch-etcd.ts', '3.5']));
  const runsHere = (file: string) => (projectOf(file) === 'story' ? hasEtcd : runsOn(process.platform, file));
  const leftOut = files.filter((file) => !runsHere(file));
  run.skip(leftOut, isLinux ? 'they need an etcd (set KUBECTL_ETCD_TEST_ETCD to its folder)' : 'they need Linux');
  await run.tests('unit tests', files.filter(runsHere), workers);
}

/** On a new machine this takes minutes, mostly on one core. */
async function prepareLabs(run: TestRun): Promise<void> {
  for (const count of ['3', '1']) await run.check(`lab of ${count} is prepared`, ['hack/lab', 'prepare', count]);
}

async function runOnLab(run: TestRun, files: readonly string[]): Promise<void> {
  const isUp = await run.check('lab is up', ['hack/lab', 'up']);
  if (isUp) for (const file of files) await run.tests(basename(file), [file], 1);
  else run.skip(files, 'the lab did not start');
  await run.check('lab is down', ['hack/lab', 'down']);
}

async function runTimedTests(run: TestRun): Promise<void> {
  const hasLimits = (file: string) => readSource(file).includes('expectInTime(');
  await run.tests('integration tests', filesOf('integration').filter(hasLimits), 1);
  await runOnLab(run, filesOf('e2e').filter(hasLimits));
}

async function runFirstTier(run: TestRun): Promise<void> {
  await Promise.all([checkFormatAndTypes(run), runUnitTests(run, firstTier)]);
  run.skip(filesBesides(firstTier), 'left to --lab and --release');
}

async function runSecondTier(run: TestRun, { withLab }: { readonly withLab: boolean }): Promise<void> {
  const { unit, integration, lab } = secondTier;
  const [runnableFiles] = await Promise.all([
    prepareIntegration(run, integration),
    checkSource(run),
    runUnitTests(run, unit),
  ]);
  await run.tests('integration tests', runnableFiles, workers);
  // A running lab would take a quarter of the cores from the check.
  await Promise.all([
    run.check('compatible with the released versions', ['test/released/check', '--quick']),
    ...(withLab ? [prepareLabs(run)] : []),
  ]);
  if (withLab) await runOnLab(run, lab);
  else run.skip(lab, 'left to --lab');
  run.skip(filesBesides([...unit, ...integration, ...lab]), 'left to --release');
}

async function runTier(run: TestRun, options: Options): Promise<void> {
  const { tier } = options;
  // An interrupted run may have left a lab behind. It would slow every test down, and may have the wrong shape.
  const usesLab = tier !== 'first' && tier !== 'integration';
  if (usesLab && !(await run.check('lab is down', ['hack/lab', 'down']))) return;
  if (tier === 'first') await runFirstTier(run);
  else if (tier === 'timed') await runTimedTests(run);
  else if (tier === 'release' || tier === 'all') await playRelease(run, options);
  else await runSecondTier(run, { withLab: tier === 'lab' });
}

/** The test files of a room (source folder), given as either `status` or `plugin/commands/status`. */
function filesOfRoom(room: string): string[] {
  const name = basename(room);
  const isInRoom = (file: string) => file.split('/').some((part) => [name, `${name}.test.ts`].includes(part));
  return filesOf('unit', 'integration').filter(isInRoom);
}

function prepareEnvironment({ tier }: Options): void {
  process.chdir(checkout);
  process.env['PATH'] = [dirname(node), process.env['PATH']].join(delimiter);
  process.env['KUBECTL_ETCD_TEST_ALL'] = ['all', 'release', 'timed'].includes(tier) ? 'yes' : 'no';
  process.env['KUBECTL_ETCD_TEST_TIMED'] = tier === 'timed' ? 'yes' : 'no';
  // The usual cache is in /var/cache, which only root can write to.
  if (process.getuid?.() !== 0) {
    process.env['KUBECTL_ETCD_CACHE'] ??= join(checkout, 'node_modules/.cache/kubectl-etcd');
  }
}

async function main(): Promise<number> {
  const options = readOptions(process.argv.slice(2));
  if (options === 'help') {
    process.stdout.write(usage);
    return 0;
  }
  if ('problem' in options) {
    process.stderr.write(`error: ${options.problem}\n${usage}`);
    return 2;
  }
  const room = options.room === undefined ? undefined : filesOfRoom(options.room);
  if (room?.length === 0) {
    process.stderr.write(
      `error: there are no tests for a room named ${options.room ?? ''}; see the folders in test/\n`,
    );
    return 2;
  }
  const stories = options.tier === 'all' ? allStories : releaseStories;
  const unknownFile = options.files.find((file) => !stories.some(({ path }) => path === file));
  if (unknownFile !== undefined) {
    process.stderr.write(`error: ${unknownFile} is not in this run; give a path such as test/e2e/save.test.ts\n`);
    return 2;
  }
  prepareEnvironment(options);
  if (options.pending) return listPending(options) ? 0 : 1;
  using run = new TestRun(options);
  if (await run.check('build', [node, 'build.ts'])) {
    await (room === undefined ? runTier(run, options) : run.tests('tests', room, availableParallelism()));
  }
  return run.finish() ? 0 : 1;
}

process.exitCode = await main();
