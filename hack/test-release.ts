/** `hack/test.sh --release`: plays hack/release-stories.ts and the integration tests that CI skips, and records what has passed. */
import { hash } from 'node:crypto';
import { stories, type Story } from './release-stories.ts';
import { digestOf, git, treeOfCommit, type Tree } from './test-inputs.ts';
import { TestRecord } from './test-record.ts';
import type { TestRun } from './test-run.ts';
import { batchesOf, integrationFilesOfRelease, prepareIntegration, workers } from './test-files.ts';

/** Changes with everything that could change the story's result: all code, apart from other tests, benchmarks and this runner. */
export function keyOf(story: Story, tree: Tree): string {
  const isOwn = (path: string) => 'file' in story && path === story.file;
  const isOther = (path: string) => /\.test\.ts$|^test\/bench\/|^hack\/(?:test-.*|release-stories)\.ts$/.test(path);
  return hash('sha256', JSON.stringify(story) + digestOf(tree, (path) => isOwn(path) || !isOther(path)));
}

/** Starts a lab only when a story needs another shape than the one before. */
class SharedLab {
  readonly #run: TestRun;
  #flags: string | undefined;

  constructor(run: TestRun) {
    this.#run = run;
  }

  async use(flags: readonly string[] | undefined): Promise<boolean> {
    if (flags?.join(' ') === this.#flags) return true;
    this.#flags = undefined;
    if (!(await this.#run.check('lab is down', ['hack/lab', 'down']))) return false;
    if (flags === undefined) return true;
    const isUp = await this.#run.check(['lab is up', ...flags].join(' '), ['hack/lab', 'up', ...flags]);
    if (isUp) this.#flags = flags.join(' ');
    return isUp;
  }
}

async function play(run: TestRun, story: Story, lab: SharedLab): Promise<boolean> {
  if (!(await lab.use(story.lab))) return false;
  if ('command' in story) return await run.check(story.claim, story.command);
  return await run.tests(story.claim, [story.file], 1, { titles: story.cases });
}

/** Plays the files that haven't passed with this code yet. @returns the keys of all files in the record. */
async function playIntegrationFiles(run: TestRun, record: TestRecord, tree: Tree): Promise<string[]> {
  const files = integrationFilesOfRelease();
  const keys = new Map(files.map((file) => [file, keyOf({ claim: file, file }, tree)]));
  const keyOfFile = (file: string) => keys.get(file) ?? '';
  const pendingFiles = files.filter((file) => !record.hasPassed(keyOfFile(file)));
  for (const file of files) if (!pendingFiles.includes(file)) run.passedEarlier(file);
  const runnableFiles = await prepareIntegration(run, pendingFiles);
  if (runnableFiles.length < pendingFiles.length) run.fail('the release run needs micromamba');
  for (const batch of batchesOf(runnableFiles)) {
    await run.tests('integration tests', batch, Math.min(workers, batch.length));
    for (const file of batch) record.add(keyOfFile(file), run.resultOf(file));
  }
  return [...keys.values()];
}

export async function playRelease(run: TestRun): Promise<void> {
  const changes = git('status', '--porcelain');
  if (changes !== '') {
    run.fail(`the release run tests a commit; commit or stash these first:\n${changes}`);
    return;
  }
  const [commit, tree] = [git('rev-parse', '--short=8', 'HEAD'), treeOfCommit()];
  const record = new TestRecord('.test-release.json', commit);
  if (!(await run.check('etcd is fetched', [process.execPath, 'test/lab/fetch-etcd.ts']))) return;
  if (!(await run.check('Kubernetes is fetched', [process.execPath, 'test/lab/fetch-kubernetes.ts']))) return;
  if (!(await run.check('lab is down', ['hack/lab', 'down']))) return;
  const fileKeys = await playIntegrationFiles(run, record, tree);
  const lab = new SharedLab(run);
  for (const story of stories) {
    const [key, startMs] = [keyOf(story, tree), performance.now()];
    if (record.hasPassed(key)) run.passedEarlier(story.claim);
    else record.add(key, { passed: await play(run, story, lab), seconds: (performance.now() - startMs) / 1000 });
  }
  await lab.use(undefined);
  const keys = stories.map((story) => keyOf(story, tree));
  process.stdout.write(`commit ${commit}: ${record.summary(keys, 'stories')}\n`);
  process.stdout.write(`commit ${commit}: ${record.summary(fileKeys, 'integration files')}\n`);
}
