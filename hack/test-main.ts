/** The program behind hack/test.sh: which checks and tests belong to which tier. */
import { availableParallelism } from 'node:os';
import { basename, delimiter, dirname, join } from 'node:path';
import { checkout, filesOf, needsRecentKubernetes, readSource, runsOn } from '../test/environment/projects.ts';
import { digestOf, treeOfCommit } from './test-inputs.ts';
import { readOptions, shareOf, usage, type Options, type Part } from './test-options.ts';
import { playRelease } from './test-release.ts';
import { succeeds, TestRun, tool } from './test-run.ts';
import { playSample } from './test-sample.ts';

/** The end-to-end tests that the second tier runs in the lab, most important first. `--all` runs every file in test/e2e. */
const labStories = ['restore', 'from-nothing'];

/** Integration files that the second tier only samples, because it has no time for them on two slow cores. */
const slowFiles = [
  /^test\/crash\/(?!restore\.|rejoin\.)/,
  /^test\/stores\/(?!backups-sftp\.)/,
  /^test\/integration\/(access|backups?|certs|enrol|fallback|from-node|sealed|snapshot-diff|tls-attacks)\.test/,
  /^test\/integration\/(alerts|damaged-member|every-kind|held-database|put-back-kinds|set-up-backups|store-keys|wrong-member)\.test/,
  /^test\/packaging\/windows\./,
  /^test\/core\/wal\/read-wal\./,
];

/** Files that the sample leaves out, because they take far longer than its budget. */
const neverSampled = /^test\/(?:packaging\/windows|e2e\/(?:kubeadm-upgrade|copies|rebuild-hardened))\./;

const isSlow = (file: string) => slowFiles.some((pattern) => pattern.test(file));
const canFetchKubernetes = () => succeeds(['sh', '-c', 'command -v micromamba >/dev/null']);
const needsCondaForge = (file: string) => /(?:local-kubernetes|fetch-helm)\.ts/.test(readSource(file));
const isLinux = process.platform === 'linux';
const node = process.execPath;
const cores = availableParallelism();

async function checkSource(run: TestRun): Promise<void> {
  await run.check('format', tool('oxfmt/bin/oxfmt', '--check'));
  await run.check('types', tool('@typescript/native/bin/tsc', '-p', '.'));
  await run.check('lint', tool('oxlint/bin/oxlint'));
  await run.check('promises are observed', [node, 'hack/unobserved-promises.ts']);
}

async function unitTests(run: TestRun): Promise<void> {
  const hasEtcd = isLinux && (await succeeds([node, 'test/lab/fetch-etcd.ts', '3.5']));
  if (!hasEtcd) run.skip(filesOf('story'), 'they need Linux and an etcd (set KUBECTL_ETCD_TEST_ETCD to its folder)');
  const runsHere = (file: string) => runsOn(process.platform, file);
  const unit = filesOf('unit');
  run.skip(
    unit.filter((file) => !runsHere(file)),
    'they need Linux',
  );
  await run.tests('unit tests', [...(hasEtcd ? filesOf('story') : []), ...unit.filter(runsHere)], cores + 1);
}

async function integration(run: TestRun, tier: Options['tier']): Promise<void> {
  await run.check('etcd is fetched', [node, 'test/lab/fetch-etcd.ts']);
  const hasKubernetes = await canFetchKubernetes();
  if (hasKubernetes) await run.check('Kubernetes is fetched', [node, 'test/lab/fetch-kubernetes.ts']);
  if (hasKubernetes) await run.check('Helm is fetched', [node, 'test/lab/fetch-helm.ts']);
  const runsHere = (file: string) => hasKubernetes || !needsCondaForge(file);
  const isLeftToAll = (file: string) => tier !== 'all' && isSlow(file);
  const files = filesOf('integration').filter((file) => !isLeftToAll(file));
  run.skip(
    files.filter((file) => !runsHere(file)),
    'they need Kubernetes 1.34 or Helm, and so micromamba',
  );
  // Use more workers than cores, so that a test that waits for an election leaves no core idle. With --all, many
  // files run several clusters at once, and a further worker would starve their agents.
  await run.tests('integration tests', files.filter(runsHere), tier === 'all' ? cores : cores + 1);
}

function checkCompatibility(run: TestRun): Promise<boolean> {
  return run.check('compatible with the last release', ['test/released/check']);
}

/** @param options.meanwhile runs while the lab starts. On a new machine that takes minutes, mostly on one core. */
async function onLab(
  run: TestRun,
  files: readonly string[],
  {
    flags = [],
    meanwhile,
    afterwards,
  }: {
    readonly flags?: readonly string[];
    readonly meanwhile?: typeof checkCompatibility;
    readonly afterwards?: () => Promise<void>;
  } = {},
): Promise<void> {
  const [isUp] = await Promise.all([
    run.check(['lab is up', ...flags].join(' '), ['hack/lab', 'up', ...flags]),
    meanwhile?.(run),
  ]);
  if (isUp) for (const file of files) await run.tests([basename(file), ...flags].join(' '), [file], 1);
  else run.skip(files, 'the lab did not start');
  if (isUp) await afterwards?.();
  await run.check('lab is down', ['hack/lab', 'down']);
}

async function timed(run: TestRun): Promise<void> {
  const hasLimits = (file: string) => readSource(file).includes('expectInTime(');
  await run.tests('integration tests', filesOf('integration').filter(hasLimits), 1);
  await onLab(run, filesOf('e2e').filter(hasLimits));
}

async function withoutLab(run: TestRun, tier: Options['tier']): Promise<void> {
  await Promise.all([checkSource(run), unitTests(run)]);
  if (tier === 'first') run.skip(filesOf('integration'), 'left to --integration');
  else await integration(run, tier);
}

async function everything(run: TestRun, part: Part | undefined): Promise<void> {
  if (part === undefined || part.number === 1) {
    await withoutLab(run, 'all');
    await checkCompatibility(run);
    await run.check('the image builds, and has the files that the lab tests', ['hack/image-check']);
  } else run.skip([...filesOf('story'), ...filesOf('unit'), ...filesOf('integration')], 'left to other parts');
  const share = shareOf(filesOf('e2e'), part);
  const others = filesOf('e2e').filter((file) => !share.includes(file));
  run.skip(others, 'left to other parts');
  if (share.length > 0) await onLab(run, share);
  const onOldLab = share.filter((file) => !needsRecentKubernetes(file));
  run.skip(share.filter(needsRecentKubernetes), 'the lab has no worker or external etcd on Kubernetes 1.20');
  if (onOldLab.length > 0) await onLab(run, onOldLab, { flags: ['--kubernetes', '1.20'] });
  const virtual = shareOf(filesOf('vm'), part);
  for (const file of filesOf('vm'))
    if (virtual.includes(file)) await run.tests(basename(file), [file], 1);
    else run.skip([file], 'left to other parts');
}

async function usualTier(run: TestRun, tier: Options['tier']): Promise<void> {
  await withoutLab(run, tier);
  const stories = labStories.map((name) => `test/e2e/${name}.test.ts`);
  const slow = tier === 'first' ? [] : filesOf('integration').filter(isSlow);
  let others = [...slow, ...filesOf('e2e').filter((file) => !stories.includes(file))];
  const sample = async () => {
    const hasKubernetes = await canFetchKubernetes();
    const runsHere = (file: string) => hasKubernetes || !(needsCondaForge(file) || needsRecentKubernetes(file));
    const pool = [...others, ...stories].filter((file) => !neverSampled.test(file) && runsHere(file));
    const played = await playSample(run, pool, digestOf(treeOfCommit()));
    others = others.filter((file) => !played.includes(file));
  };
  if (tier === 'integration') await checkCompatibility(run);
  if (tier === 'lab') await onLab(run, stories, { meanwhile: checkCompatibility, afterwards: sample });
  else run.skip(stories, 'left to --lab');
  run.skip([...others, ...filesOf('vm')], 'left to --all');
}

async function runTier(run: TestRun, { tier, part }: Options): Promise<void> {
  // An interrupted run may have left a lab behind. It would slow every test down, and may have the wrong shape.
  const usesLab = tier !== 'first' && tier !== 'integration';
  if (usesLab && !(await run.check('lab is down', ['hack/lab', 'down']))) return;
  if (tier === 'timed') await timed(run);
  else if (tier === 'release') await playRelease(run);
  else if (tier === 'all') await everything(run, part);
  else await usualTier(run, tier);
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
  if (process.getuid?.() !== 0)
    process.env['KUBECTL_ETCD_CACHE'] ??= join(checkout, 'node_modules/.cache/kubectl-etcd');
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
  prepareEnvironment(options);
  using run = new TestRun(options);
  if (await run.check('build', [node, 'build.ts']))
    await (room === undefined ? runTier(run, options) : run.tests('tests', room, cores));
  return run.finish() ? 0 : 1;
}

process.exitCode = await main();
