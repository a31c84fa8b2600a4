/**
 * Checks what can be checked before tagging a release: the release scripts run, and the workflows use only pinned
 * dependencies.
 */
import { cp, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { parse } from 'yaml';
import { programVersion } from '../../../core/base/versions/version.ts';
import { attempt } from '../../lab/command.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const root = join(import.meta.dirname, '../../..');
const step = v.looseObject({ uses: v.optional(v.string()), run: v.optional(v.string()) });
const job = v.looseObject({
  uses: v.optional(v.string()),
  needs: v.optional(v.union([v.string(), v.array(v.string())]), []),
  permissions: v.optional(v.record(v.string(), v.string())),
  steps: v.optional(v.array(step), []),
});
const workflow = v.looseObject({ permissions: v.record(v.string(), v.string()), jobs: v.record(v.string(), job) });
const folder = join(root, '.github/workflows');
const read = async (name: string) => v.parse(workflow, parse(await readFile(join(folder, name), 'utf8')));
const workflows = await Promise.all((await readdir(folder)).map(read));
const steps = workflows.flatMap(({ jobs }) => Object.values(jobs)).flatMap((each) => each.steps);

const release = (...argv: string[]) => attempt([join(root, 'hack/release'), ...argv]);

test('all files have the version of package.json', async () => {
  expect(await release('names', `v${programVersion}`)).toEqual({ code: 0, stdout: '', stderr: '' });
  expect(await release('names', 'v99.0.0')).toMatchObject({ code: 1, stderr: expect.stringContaining('package.json') });
});

test("another owner's release is refused until its links and images have moved", async () => {
  const cwd = temporaryFolder();
  const inCopy = (command: string) => attempt(['sh', '-c', command], { cwd });
  const check = () => inCopy(`hack/release names v${programVersion} Some-One/etcd.tools`);
  const textOf = (name: string) => readFile(join(cwd, name), 'utf8');
  for (const name of ['hack/release', 'package.json', 'CHANGELOG.md', 'SECURITY.md', 'krew', 'manifests']) {
    await cp(join(root, name), join(cwd, name), { recursive: true });
  }
  await inCopy('git init && git add .');
  expect(await inCopy('hack/release move Some-One')).toMatchObject({ code: 1 });
  // First nothing has moved, and then all but one file.
  for (const left of ['.', 'package.json', 'krew/etcd.yaml', 'manifests/chart/values.yaml']) {
    await inCopy(`git checkout -- ${left}`);
    const { code, stderr } = await check();
    expect({ left, code }).toEqual({ left, code: 1 });
    await inCopy(/hack\/release move .*/.exec(stderr)?.[0] ?? '');
    expect(await check()).toMatchObject({ code: 0, stderr: '' });
  }
  expect(await textOf('package.json')).toContain('github.com/Some-One/etcd.tools.git"');
  expect(await textOf('krew/etcd.yaml')).toContain('github.com/Some-One/etcd.tools/releases/');
  expect(await textOf('SECURITY.md')).toContain('--repo Some-One/etcd.tools\n');
  expect(await textOf('manifests/daemonset.yaml')).toContain('image: ghcr.io/some-one/');
}, 30_000);

test('a tag is refused until every story of the release run has passed on its code, and the record is committed', async () => {
  const cwd = temporaryFolder();
  const inCopy = (command: string) => attempt(['sh', '-ec', command], { cwd });
  const commit = 'git add -A; git -c user.name=a -c user.email=a@example.com commit -qm change';
  const checkAfter = (change: string) => inCopy(`${change}; hack/release check v${programVersion}`);
  const passAll = `import * as r from './hack/release-record.ts'; import { releaseStories } from './hack/release-stories.ts';
    const record = new r.TestRecord(r.recordFile, r.treeOfCommit());
    for (const story of releaseStories) record.add(story, { passed: true, seconds: 1 });`;
  const refused = (text: string) => ({ code: 1, stderr: expect.stringContaining(text) });
  const names = 'hack core krew manifests test/e2e package.json CHANGELOG.md';
  await inCopy(`tar -cC '${root}' ${names} | tar -x; ln -s '${root}/node_modules' .; : > test/release-run.txt`);
  expect(await checkAfter(`git init -q; ${commit}`)).toMatchObject(refused('test/e2e/restore.test.ts'));
  const recorded = `hack/node --input-type=module -e "${passAll}"`;
  expect(await checkAfter(recorded)).toMatchObject(refused('commit test/release-run.txt first'));
  expect(await checkAfter(`echo >> CHANGELOG.md; ${commit}`)).toMatchObject({ code: 0 });
  expect(await checkAfter('echo >> core/base/errors/failure.ts')).toMatchObject(refused('commit or stash'));
  expect(await checkAfter(commit)).toMatchObject(refused('has not passed on this code'));
}, 60_000);

test("the release notes are that version's section of the changelog", async () => {
  const { stdout } = await release('notes', `v${programVersion}`);
  expect(stdout).toMatch(/^### Added$/m);
  expect(stdout).not.toMatch(/^## /m);
  expect(await release('notes', 'v99.0.0')).toMatchObject({ code: 1 });
});

test('third-party actions are pinned by commit', () => {
  const used = steps.flatMap(({ uses }) => uses ?? []);
  expect(used.length).toBeGreaterThan(0);
  expect(used.filter((name) => !/^[\w-]+\/[\w-]+@[0-9a-f]{40}$/.test(name))).toEqual([]);
});

test('the base image is pinned by digest', async () => {
  const dockerfile = await readFile(join(root, 'Dockerfile'), 'utf8');
  const bases = dockerfile.match(/(?<=^(?:FROM |ARG BASE=))\S+/gm) ?? [];
  expect(bases).toHaveLength(3);
  for (const base of bases) expect(base).toMatch(/^(?:\S+@sha256:[0-9a-f]{64}|\$\{BASE\}|scratch)$/);
});

test('workflows are read-only by default, and no script interpolates the github context', () => {
  for (const { permissions } of workflows) expect(permissions).toEqual({ contents: 'read' });
  for (const { run = '' } of steps) expect(run).not.toMatch(/\$\{\{ *github\./);
});

test('nothing is released before the tests have passed', async () => {
  const { check, test: tests, ...others } = (await read('release.yaml')).jobs;
  expect(check?.steps.map(({ run }) => run)).toContain('hack/release check "$TAG" "$GITHUB_REPOSITORY"');
  expect(check?.permissions).toBeUndefined();
  expect(tests?.needs).toBe('check');
  expect(tests?.uses).toBe('./.github/workflows/test.yaml');
  const waitsForTests = (name: string): boolean =>
    name === 'test' || [others[name]?.needs ?? []].flat().some(waitsForTests);
  expect(Object.keys(others).filter((name) => !waitsForTests(name))).toEqual([]);
});
