/** Tests how the release run and CI's sample choose what to play. */
import { existsSync } from 'node:fs';
import { expect, test } from '@jest/globals';
import { stories } from '../../../hack/release-stories.ts';
import { keyOf } from '../../../hack/test-release.ts';
import { shuffleFiles } from '../../../hack/test-sample.ts';
import { batchesOf, integrationFilesOfRelease } from '../../../hack/test-files.ts';
import { filesToRetry } from '../../../hack/test-run.ts';

const story = { claim: 'it works', file: 'test/a.test.ts' };

test.each([
  ['plugin/main.ts', true],
  ['package-lock.json', true],
  ['test/lab/up.ts', true],
  ['test/a.test.ts', true],
  ['test/b.test.ts', false],
  ['docs/reference/tested.md', false],
])('after a change to %s, a story that passed is played again: %s', (path, again) => {
  expect(keyOf(story, new Map([[path, 'old']])) !== keyOf(story, new Map([[path, 'new']]))).toBe(again);
});

test('a story is played again with other cases', () => {
  expect(keyOf({ ...story, cases: ['one'] }, new Map())).not.toBe(keyOf(story, new Map()));
});

test("the stories' files exist", () => {
  const paths = stories.map((story) => ('file' in story ? story.file : (story.command[0] ?? '')));
  expect(paths.filter((path) => !existsSync(path))).toEqual([]);
});

test('the release run has the slow files and those with slow cases, and no story repeats one', () => {
  const files = integrationFilesOfRelease();
  expect(files).toContain('test/integration/second-cluster.test.ts');
  expect(files).toContain('test/integration/crash/restore.test.ts');
  expect(files).not.toContain('test/integration/crash/synced-files.test.ts');
  expect(files).not.toContain('test/repository/packaging/windows.test.ts');
  expect(stories.filter((story) => 'file' in story && files.includes(story.file))).toEqual([]);
  expect(batchesOf(files).flat().sort()).toEqual(files.toSorted());
  expect(batchesOf(files)).toContainEqual(['test/integration/disasters.test.ts']);
});

test('retries a failed file only if it is a lab test', () => {
  const failed = ['test/e2e/restore.test.ts', 'test/integration/roles.test.ts', 'test/core/files/durable.test.ts'];
  const results = [...failed.map((file) => ({ file, failed: ['a case'] })), { file: 'test/e2e/a.test.ts', failed: [] }];
  expect(filesToRetry(results)).toEqual(['test/e2e/restore.test.ts']);
});

test('the sample is the same for the same code, and any file can come first', () => {
  const files = ['a', 'b', 'c', 'd'];
  expect(shuffleFiles(files.toReversed(), 'code')).toEqual(shuffleFiles(files, 'code'));
  const firsts = Array.from({ length: 40 }, (_, commit) => shuffleFiles(files, String(commit))[0]?.file);
  expect(new Set(firsts)).toEqual(new Set(files));
});
