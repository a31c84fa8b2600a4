/** The program behind hack/test.sh: which checks and tests belong to which tier. */
import { rmSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, delimiter, dirname, join } from 'node:path';
import { listOf } from '../test/support/environment/passed-cases.ts';
import {
  checkout,
  filesOf,
  needsRecentKubernetes,
  projectOf,
  readSource,
  runsOn,
} from '../test/support/environment/projects.ts';
import { digestOf, treeOfCommit, git } from './test-inputs.ts';
import { readOptions, shareOf, usage, type Options } from './test-options.ts';
import { TestRecord } from './test-record.ts';
import { playRelease } from './test-release.ts';
import { succeeds, TestRun, tool } from './test-run.ts';
import { playSample } from './test-sample.ts';
import {
  batchesOf,
  canFetchKubernetes,
  isSimulation,
  isSlow,
  needsCondaForge,
  prepareIntegration,
  workers,
} from './test-files.ts';

/** The end-to-end tests that the second tier runs in the lab, most important first. `--all` runs every file in test/e2e. */
const labStories = ['closed-network', 'restore', 'from-nothing'];

/** The stories that `--all` repeats on Kubernetes 1.20, whose kubelet, joins, Jobs and stored objects differ the most. */
const oldKubernetesStories = ['before-install', 'member-add', 'recover', 'restore', 'undelete'];

/** Files that the sample leaves out, because they take far longer than its budget. */
const neverSampled =
  /^test\/(?:repository\/packaging\/windows|integration\/long-run\/long-run|e2e\/(?:kubeadm-upgrade|copies|rebuild-hardened|newer-hosts|routes))\./;

/** The sample leaves out a lab file that could end after this time. */
const deadlineMs = 37 * 60_000;
const needsNewLab = (file: string) =>
  /\b(?:openWorkerStage|openRebuilding|externalSetups|externalEtcd|kubespray|ipv6|onlyEtcd|worker: true|labOf\(5)/.test(
    readSource(file),
  );

/** One case on the lab can take five minutes, and a lab of another shape takes five more. */
function longestSampleMs(file: string): number {
  if (projectOf(file) !== 'e2e') return 0;
  return (needsNewLab(file) ? 10 : 5) * 60_000;
}

const allFiles = () => (['story', 'unit', 'integration', 'e2e', 'vm'] as const).flatMap(filesOf);
const isLinux = process.platform === 'linux';
const node = process.execPath;
const cores = availableParallelism();

async function checkFormatAndTypes(run: TestRun): Promise<void> {
  await run.check('format', tool('oxfmt/bin/oxfmt', '--check'));
  await run.check('types', tool('@typescript/native/bin/tsc', '-p', '.'));
}

async function checkSource(run: TestRun): Promise<void> {
  await checkFormatAndTypes(run);
  await run.check('lint', tool('oxlint/bin/oxlint'));
  await run.check('promises are observed', [node, 'hack/unobserved-promises.ts']);
}

async function runUnitTests(run: TestRun, unit: readonly string[]): Promise<void> {
  const hasEtcd = isLinux && (await succeeds([node, 'test/lab/fetch-etcd.ts', '3.5']));
  if (!hasEtcd) run.skip(filesOf('story'), 'they need Linux and an etcd (set KUBECTL_ETCD_TEST_ETCD to its folder)');
  const runsHere = (file: string) => runsOn(process.platform, file);
  run.skip(
    unit.filter((file) => !runsHere(file)),
    'they need Linux',
  );
  await run.tests('unit tests', [...(hasEtcd ? filesOf('story') : []), ...unit.filter(runsHere)], workers);
}

function checkCompatibility(run: TestRun, ...flags: readonly string[]): Promise<boolean> {
  return run.check('compatible with the released versions', ['test/released/check', ...flags]);
}

/** On a new machine this takes minutes, mostly on one core. */
async function prepareLabs(run: TestRun): Promise<void> {
  for (const count of ['3', '1']) await run.check(`lab of ${count} is prepared`, ['hack/lab', 'prepare', count]);
}

async function runOnLab(
  run: TestRun,
  files: readonly string[],
  {
    flags = [],
    play = (file) => run.tests(basename(file), [file], 1),
    afterwards,
  }: {
    readonly flags?: readonly string[];
    readonly play?: (file: string) => Promise<unknown>;
    readonly afterwards?: () => Promise<void>;
  } = {},
): Promise<void> {
  const isUp = await run.check(['lab is up', ...flags].join(' '), ['hack/lab', 'up', ...flags]);
  if (isUp) for (const file of files) await play(file);
  else run.skip(files, 'the lab did not start');
  if (isUp) await afterwards?.();
  await run.check('lab is down', ['hack/lab', 'down']);
}

async function runTimedTests(run: TestRun): Promise<void> {
  const hasLimits = (file: string) => readSource(file).includes('expectInTime(');
  await run.tests('integration tests', filesOf('integration').filter(hasLimits), 1);
  await runOnLab(run, filesOf('e2e').filter(hasLimits));
}

async function runWithoutLab(run: TestRun, tier: Options['tier']): Promise<void> {
  const unit = filesOf('unit');
  if (tier === 'first') {
    const quickFiles = unit.filter((file) => !isSimulation(file));
    await Promise.all([checkFormatAndTypes(run), runUnitTests(run, quickFiles)]);
    run.skip([...unit.filter(isSimulation), ...filesOf('integration')], 'left to --integration');
    return;
  }
  const files = filesOf('integration').filter((file) => !isSlow(file));
  const [runnableFiles] = await Promise.all([
    prepareIntegration(run, files),
    checkSource(run),
    runUnitTests(run, unit),
  ]);
  await run.tests('integration tests', runnableFiles, workers);
}

/** Plays the files that haven't passed yet in this pass, or else those that are named. */
async function runAllTests(run: TestRun, { part, files: namedFiles }: Options): Promise<void> {
  const recordFile = part === undefined ? '.test-all.json' : `.test-all-${part.number}-of-${part.total}.json`;
  const record = new TestRecord(recordFile, git('rev-parse', '--short=8', 'HEAD'));
  const keys: string[] = [];
  const pendingFilesOf = (files: readonly string[], variant = '') => {
    keys.push(...files.map((file) => file + variant));
    if (namedFiles.length > 0) return files.filter((file) => namedFiles.includes(file + variant));
    const passed = files.filter((file) => record.hasPassed(file + variant));
    run.skip(passed, `they passed earlier${variant}; delete ${recordFile}* to start over`);
    return files.filter((file) => !passed.includes(file));
  };
  const play = async (name: string, files: readonly string[], variant = '') => {
    const passedIn = join(`${recordFile}.cases`, variant.trim());
    if (files.length > 0) await run.tests(name + variant, files, Math.min(workers, files.length), { passedIn });
    for (const file of files) {
      record.add(file + variant, run.resultOf(file));
      if (record.hasPassed(file + variant)) rmSync(listOf(passedIn, file), { force: true });
    }
  };
  const playOnLab = async (files: readonly string[], flags: readonly string[] = []) => {
    const variant = flags.length === 0 ? '' : ` with ${flags.join(' ')}`;
    const pendingFiles = pendingFilesOf(files, variant);
    if (pendingFiles.length > 0) {
      await runOnLab(run, pendingFiles, { flags, play: (file) => play(basename(file), [file], variant) });
    }
  };

  const isFirstPart = (part?.number ?? 1) === 1;
  if (isFirstPart) {
    const pendingFiles = await prepareIntegration(
      run,
      pendingFilesOf([...filesOf('story'), ...filesOf('integration')]),
    );
    await play('unit tests', pendingFilesOf(filesOf('unit')));
    for (const batch of batchesOf(pendingFiles)) await play('integration tests', batch);
  }
  const share = shareOf(filesOf('e2e'), part);
  await playOnLab(share);
  for (const file of pendingFilesOf(shareOf(filesOf('vm'), part))) await play(basename(file), [file]);
  await playOnLab(
    share.filter((file) => oldKubernetesStories.includes(basename(file, '.test.ts'))),
    ['--kubernetes', '1.20'],
  );
  run.skip(
    allFiles().filter((file) => !keys.includes(file)),
    'left to other parts',
  );
  process.stdout.write(`this pass: ${record.summary(keys, 'files')}\n`);
  if (namedFiles.length > 0) return;
  if (isFirstPart) {
    await checkSource(run);
    await checkCompatibility(run);
    await run.check('the image builds, and has the files that the lab tests', ['hack/image-check']);
  }
  if (!run.hasFailed) record.delete();
}

async function runStandardTier(run: TestRun, tier: Options['tier']): Promise<void> {
  await runWithoutLab(run, tier);
  const stories = labStories.map((name) => `test/e2e/${name}.test.ts`);
  const slow = tier === 'first' ? [] : filesOf('integration').filter(isSlow);
  let remainingFiles = [...slow, ...filesOf('e2e').filter((file) => !stories.includes(file))];
  const sample = async () => {
    const hasKubernetes = await canFetchKubernetes();
    const runsHere = (file: string) => hasKubernetes || !(needsCondaForge(file) || needsRecentKubernetes(file));
    const isInTime = (file: string) => longestSampleMs(file) <= Math.max(0, deadlineMs - run.elapsedMs);
    const pool = [...remainingFiles, ...stories].filter(
      (file) => !neverSampled.test(file) && runsHere(file) && isInTime(file),
    );
    const sampledFiles = await playSample(run, pool, digestOf(treeOfCommit()));
    remainingFiles = remainingFiles.filter((file) => !sampledFiles.includes(file));
  };
  if (tier === 'integration') await checkCompatibility(run, '--quick');
  if (tier === 'lab') {
    // A running lab would take a quarter of the cores from the check.
    await Promise.all([checkCompatibility(run, '--quick'), prepareLabs(run)]);
    await runOnLab(run, stories, { afterwards: sample });
  } else run.skip(stories, 'left to --lab');
  run.skip([...remainingFiles, ...filesOf('vm')], 'left to --all');
}

async function runTier(run: TestRun, options: Options): Promise<void> {
  const { tier } = options;
  // An interrupted run may have left a lab behind. It would slow every test down, and may have the wrong shape.
  const usesLab = tier !== 'first' && tier !== 'integration';
  if (usesLab && !(await run.check('lab is down', ['hack/lab', 'down']))) return;
  if (tier === 'timed') await runTimedTests(run);
  else if (tier === 'release') await playRelease(run);
  else if (tier === 'all') await runAllTests(run, options);
  else await runStandardTier(run, tier);
}

/** The test files of a room (source folder), given as either `status` or `plugin/commands/status`. */
function filesOfRoom(room: string): string[] {
  const name = basename(room);
  const isInRoom = (file: string) => file.split('/').some((part) => [name, `${name}.test.ts`].includes(part));
  return [...filesOf('unit'), ...filesOf('integration')].filter(isInRoom);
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
  const unknownFile = options.files.find((file) => !allFiles().includes(file));
  if (unknownFile !== undefined) {
    process.stderr.write(`error: ${unknownFile} is not a test file; give a path such as test/e2e/save.test.ts\n`);
    return 2;
  }
  prepareEnvironment(options);
  using run = new TestRun(options);
  if (await run.check('build', [node, 'build.ts'])) {
    await (room === undefined ? runTier(run, options) : run.tests('tests', room, cores));
  }
  return run.finish() ? 0 : 1;
}

process.exitCode = await main();
