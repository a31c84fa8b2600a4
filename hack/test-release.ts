/** Plays `hack/test.sh --release` and `--all`, and records what has passed. */
import { projectOf } from '../test/support/environment/projects.ts';
import { allStories, nameOf, releaseStories, type Story } from './release-stories.ts';
import { prepareIntegration, workers } from './test-files.ts';
import type { Options, Part } from './test-options.ts';
import { recordFile, TestRecord, treeOfCommit, uncommittedCode } from './test-record.ts';
import type { TestRun } from './test-run.ts';

/** The record is saved after this many files. */
const batchSize = 20;

const isCommand = ({ path }: Story) => !path.endsWith('.test.ts');
const sharesMachine = (story: Story) =>
  !isCommand(story) &&
  !['e2e', 'vm'].includes(projectOf(story.path)) &&
  !/integration\/.*(?:collisions|disasters|moments|setups)\.test/.test(story.path);

/** The first part has the files that can run side by side. The others share the rest, in the same order. */
export function shareOf(stories: readonly Story[], part: Part | undefined): readonly Story[] {
  if (part === undefined) return stories;
  if (part.number === 1) return stories.filter(sharesMachine);
  return stories.filter((story) => !sharesMachine(story)).filter((_, at) => at % (part.total - 1) === part.number - 2);
}

/** Groups the stories that are played at the same time. */
export function batchesOf(stories: readonly Story[]): Story[][] {
  const sharing = stories.filter(sharesMachine);
  const batches: Story[][] = [];
  while (sharing.length > 0) batches.push(sharing.splice(0, batchSize));
  return [...batches, ...stories.filter((story) => !sharesMachine(story)).map((story) => [story])];
}

/** Starts a lab only when a story needs another shape than the one before. */
class SharedLab {
  readonly #run: TestRun;
  #flags: string | undefined;

  constructor(run: TestRun) {
    this.#run = run;
  }

  async use(flags: string | undefined): Promise<boolean> {
    if (flags === this.#flags) return true;
    this.#flags = undefined;
    if (!(await this.#run.check('lab is down', ['hack/lab', 'down']))) return false;
    if (flags === undefined) return true;
    const isUp = await this.#run.check(`lab is up: ${flags}`, ['hack/lab', 'up', ...flags.split(' ')]);
    if (isUp) this.#flags = flags;
    return isUp;
  }
}

async function play(run: TestRun, batch: readonly Story[], lab: SharedLab, record: TestRecord): Promise<void> {
  const [first] = batch;
  if (first === undefined || !(await lab.use(first.lab))) return;
  const [name, startMs] = [batch.length === 1 ? nameOf(first) : `${batch.length} files`, performance.now()];
  const files = batch.map(({ path }) => path);
  const passed = isCommand(first)
    ? await run.check(name, files)
    : await run.tests(name, files, Math.min(workers, files.length), first.cases);
  const isSameCode = new TestRecord(recordFile, treeOfCommit()).keyOf(first) === record.keyOf(first);
  if (!isSameCode || uncommittedCode().length > 0) throw new Error('the code changed during the run; start it again');
  const seconds = (performance.now() - startMs) / 1000;
  for (const story of batch) record.add(story, isCommand(story) ? { passed, seconds } : run.resultOf(story.path));
  // A story that failed may have broken the lab.
  if (!passed) await lab.use(undefined);
}

function openRecord({ tier, part, files }: Options): { record: TestRecord; pending: readonly Story[] } | undefined {
  const changes = uncommittedCode();
  if (changes.length > 0) {
    process.stderr.write(`error: the release run tests a commit; commit or stash these first: ${changes.join(' ')}\n`);
    return undefined;
  }
  const record = new TestRecord(recordFile, treeOfCommit());
  const isWanted = (story: Story) => (files.length > 0 ? files.includes(story.path) : !record.hasPassed(story));
  return { record, pending: shareOf(tier === 'all' ? allStories : releaseStories, part).filter(isWanted) };
}

/** Prints the stories that a run would play. @returns whether there are none. */
export function listPending(options: Options): boolean {
  const pending = openRecord(options)?.pending;
  for (const story of pending ?? []) process.stdout.write(`${nameOf(story)}\n`);
  return pending?.length === 0;
}

export async function playRelease(run: TestRun, options: Options): Promise<void> {
  const { record, pending = [] } = openRecord(options) ?? {};
  if (record === undefined) {
    run.fail('the code is committed');
    return;
  }
  // Without it, the lab would fall back to an old Kubernetes.
  if (await run.check('micromamba is installed', ['micromamba', '--version'])) await prepareIntegration(run, []);
  if (run.hasFailed) return;
  const lab = new SharedLab(run);
  for (const batch of batchesOf(pending)) await play(run, batch, lab, record);
  await lab.use(undefined);
  if (releaseStories.every((story) => record.hasPassed(story))) record.keepOnly([...releaseStories, ...allStories]);
  const summary = record.summary(options.tier === 'all' ? allStories : releaseStories);
  process.stdout.write(`${recordFile}: ${summary}\n`);
}
