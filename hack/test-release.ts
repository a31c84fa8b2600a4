/** `hack/test.sh --release`: plays the stories of hack/release-stories.ts, and remembers which have passed. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { hash } from 'node:crypto';
import { stories, type Story } from './release-stories.ts';
import { digestOf, git, treeOfCommit, type Tree } from './test-inputs.ts';
import type { TestRun } from './test-run.ts';

const recordFile = '.test-release.json';

/** The stories that have passed, by `keyOf`. */
type Passed = Record<string, { readonly claim: string; readonly commit: string; readonly seconds: number }>;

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

export async function playRelease(run: TestRun): Promise<void> {
  const changes = git('status', '--porcelain');
  if (changes !== '') {
    run.fail(`the release run tests a commit; commit or stash these first:\n${changes}`);
    return;
  }
  const [commit, tree] = [git('rev-parse', '--short=8', 'HEAD'), treeOfCommit()];
  const passed = (existsSync(recordFile) ? JSON.parse(readFileSync(recordFile, 'utf8')) : {}) as Passed;
  if (!(await run.check('etcd is fetched', [process.execPath, 'test/lab/fetch-etcd.ts']))) return;
  if (!(await run.check('Kubernetes is fetched', [process.execPath, 'test/lab/fetch-kubernetes.ts']))) return;
  const lab = new SharedLab(run);
  for (const story of stories) {
    const [key, begunMs] = [keyOf(story, tree), performance.now()];
    if (key in passed) run.passedEarlier(story.claim);
    else if (await play(run, story, lab)) {
      passed[key] = { claim: story.claim, commit, seconds: Math.round((performance.now() - begunMs) / 1000) };
      writeFileSync(`${recordFile}.part`, `${JSON.stringify(passed, null, 2)}\n`);
      renameSync(`${recordFile}.part`, recordFile);
    }
  }
  await lab.use(undefined);
  const results = stories.flatMap((story) => passed[keyOf(story, tree)] ?? []);
  const minutes = Math.round(results.reduce((sum, { seconds }) => sum + seconds, 0) / 60);
  process.stdout.write(`commit ${commit}: ${results.length} of ${stories.length} stories passed, in ${minutes} min\n`);
}
