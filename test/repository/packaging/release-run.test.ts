/** The release run plays what it names, and its record can't vouch for other code. */
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { allStories, releaseStories } from '../../../hack/release-stories.ts';
import { recordFile, TestRecord } from '../../../hack/release-record.ts';
import { batchesOf, whatDidNotRun } from '../../../hack/release-run.ts';
import { checkout } from '../../lab/where.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

test('--all plays every test file, and every story exists', () => {
  const files = globSync('{agent,core,plugin,hack,krew,packaging,test}/**/*.{test,spec}.*', { cwd: checkout });
  const played = allStories.map(({ path }) => path);
  expect(files.length).toBeGreaterThan(500);
  expect(files.filter((file) => !played.includes(file))).toEqual([]);
  expect(played.filter((path) => !existsSync(join(checkout, path)))).toEqual([]);
});

test('the release run plays each story once, and a lab has the machine to itself', () => {
  const batches = batchesOf(releaseStories);
  const played = batches.flat().map(({ path }) => path);
  expect(played.toSorted()).toEqual([...new Set(releaseStories.map(({ path }) => path))].sort());
  expect(batches.filter((batch) => batch.length > 1 && batch.some(({ lab }) => lab))).toEqual([]);
  expect(batches).toContainEqual([expect.objectContaining({ path: 'test/integration/disasters.test.ts' })]);
});

test.each([
  [undefined, 'passed', undefined],
  [['(systemd) works'], 'passed', undefined],
  [['(systemd) works', 'recover'], 'passed', 'no such case ran: recover'],
  [undefined, 'pending', 'no case ran'],
])('a story with the cases %j, whose first case is %s, has the problem %j', (cases, status, problem) => {
  const assertionResults = [
    { status, fullName: 'restore (systemd) works' },
    { status: 'pending', fullName: 'recover works' },
  ];
  const report = { name: 'a.test.ts', status: 'passed', startTime: 0, endTime: 1, assertionResults };
  expect(whatDidNotRun({ path: 'a.test.ts', cases }, report)).toBe(problem);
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
