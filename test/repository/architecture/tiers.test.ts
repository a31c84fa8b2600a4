/** No test file is left out of both CI and the release run, and the release run's record can't vouch for other code. */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { allStories, releaseStories } from '../../../hack/release-stories.ts';
import { secondTier } from '../../../hack/test-files.ts';
import { recordFile, TestRecord } from '../../../hack/test-record.ts';
import { batchesOf, shareOf } from '../../../hack/test-release.ts';
import { filesToRetry } from '../../../hack/test-run.ts';
import { checkout } from '../../support/environment/projects.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

test('every test file runs in CI or in the release run', () => {
  const files = globSync('{agent,core,plugin,hack,krew,packaging,test}/**/*.{test,spec}.*', { cwd: checkout });
  const played = new Set([...Object.values(secondTier).flat(), ...releaseStories.map(({ path }) => path)]);
  expect(files.length).toBeGreaterThan(500);
  expect(files.filter((file) => !played.has(file))).toEqual([]);
  expect([...played, ...allStories.map(({ path }) => path)].filter((at) => !existsSync(join(checkout, at)))).toEqual(
    [],
  );
});

test('the parts of the release run play each story once, and a lab has the machine to itself', () => {
  const batches = [1, 2, 3, 4].flatMap((number) => batchesOf(shareOf(releaseStories, { number, total: 4 })));
  const played = batches.flat().map(({ path }) => path);
  expect(played.toSorted()).toEqual([...new Set(releaseStories.map(({ path }) => path))].sort());
  expect(batches.filter((batch) => batch.length > 1 && batch.some(({ lab }) => lab))).toEqual([]);
  expect(batches).toContainEqual([{ path: 'test/integration/disasters.test.ts' }]);
});

test('only a failed file of the lab is run again', () => {
  const failed = ['test/e2e/restore.test.ts', 'test/integration/roles.test.ts', 'test/core/base/files/durable.test.ts'];
  const results = [...failed.map((file) => ({ file, failed: ['a case'] })), { file: 'test/e2e/a.test.ts', failed: [] }];
  expect(filesToRetry(results)).toEqual(['test/e2e/restore.test.ts']);
});

const folder = temporaryFolder();
const file = join(folder, 'record.txt');
const story = { path: 'test/a.test.ts' };
const passed = { passed: true, seconds: 1 };
const recordOf = (path = 'plugin/main.ts', contents = 'old') => new TestRecord(file, new Map([[path, contents]]));

test.each([
  ['plugin/main.ts', false],
  ['package-lock.json', false],
  ['test/lab/up.ts', false],
  ['test/a.test.ts', false],
  ['test/b.test.ts', true],
  ['README.md', true],
  ['docs/rescue.svg', true],
  [recordFile, true],
])('after a change to %s, a pass still counts: %s', (path, counts) => {
  writeFileSync(file, '');
  recordOf(path, 'old').add(story, passed);
  expect(recordOf(path, 'new').hasPassed(story)).toBe(counts);
});

test('a partial pass covers only its cases, a full pass covers all, and a later failure cancels both', () => {
  writeFileSync(file, '');
  const stories = [story, { ...story, cases: ['one'] }, { ...story, cases: ['two'] }];
  const verdicts = () => stories.map((each) => recordOf().hasPassed(each));
  recordOf().add({ ...story, cases: ['one'] }, passed);
  expect(verdicts()).toEqual([false, true, false]);
  recordOf().add(story, passed);
  expect(verdicts()).toEqual([true, true, true]);
  recordOf().add(story, { passed: false, seconds: 1 });
  expect(verdicts()).toEqual([false, false, false]);

  recordOf('plugin/main.ts', 'new').add(story, passed);
  recordOf('plugin/main.ts', 'new').keepOnly(stories);
  expect(readFileSync(file, 'utf8')).toMatch(/^\w{16} passed +1 s test\/a\.test\.ts\n$/);
});
