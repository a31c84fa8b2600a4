/** Starts Jest as a developer does, with nothing but a PATH in the environment. */
import { spawnSync } from 'node:child_process';
import { relative } from 'node:path';
import { expect, test } from '@jest/globals';
import { allStories, releaseStories } from '../../../hack/release-stories.ts';
import { checkout } from '../../lab/where.ts';

const jest = (...argv: string[]) =>
  spawnSync(process.execPath, ['node_modules/jest/bin/jest.js', ...argv], {
    cwd: checkout,
    env: { PATH: process.env['PATH'] },
    encoding: 'utf8',
  });

function listTests(...argv: string[]): string[] {
  const paths = JSON.parse(jest('--listTests', '--json', ...argv).stdout) as string[];
  return paths.map((path) => relative(checkout, path)).sort();
}

const allFiles = [...new Set(allStories.map(({ path }) => path))].filter((path) => path.endsWith('.test.ts')).sort();

test('a test runs without any flag or variable', () => {
  expect(jest('seeded-fast-check')).toMatchObject({ status: 0, stderr: expect.stringContaining('1 passed') });
}, 120_000);

test('every test file is in a project', () => {
  expect(listTests()).toEqual(allFiles);
}, 120_000);

test('the release run leaves out exactly the quick unit tests', () => {
  const leftOut = allFiles.filter((file) => !releaseStories.some(({ path }) => path === file));
  expect(listTests('--selectProjects=unit', '--testPathIgnorePatterns=[.]slow[.]')).toEqual(leftOut);
}, 120_000);
