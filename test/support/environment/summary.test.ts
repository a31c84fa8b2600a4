/** The summary of hack/test.sh must never look better than the real result. */
import { expect, test } from '@jest/globals';
import { summarize, type Step } from '../../../hack/test-summary.ts';

function ran(status: string, cases: readonly string[], invocations = 1): Step {
  const assertionResults = cases.map((each, at) => ({ status: each, fullName: `case ${at}`, invocations }));
  const files = [{ name: 'a.test.ts', status, startTime: 0, endTime: 1, assertionResults }];
  return { name: 'unit tests', passed: status === 'passed', files };
}

const check = (name: string, passed: boolean): Step => ({ name, passed, files: [] });

test.each([
  ['skipped cases', [ran('passed', ['passed', 'pending', 'todo'])], '1 passed, 0 failed, 2 skipped', true],
  ['a failed case', [ran('failed', ['passed', 'failed'])], '1 passed, 1 failed, 0 skipped', false],
  ['a file that cannot be loaded', [ran('failed', [])], '0 passed, 1 failed, 0 skipped', false],
  ['only an exit code', [{ ...ran('passed', ['passed']), passed: false }], '1 passed, 1 failed, 0 skipped', false],
  ['a crash of Jest', [check('types', true), check('unit tests', false)], '1 passed, 1 failed, 0 skipped', false],
  ['no steps at all', [], '0 passed, 0 failed, 0 skipped', false],
])('counts the results correctly after %s', (_, steps, lastLine, passed) => {
  const summary = summarize(steps);
  expect([summary.lines.at(-1), summary.passed]).toEqual([lastLine, passed]);
});

test('names what failed, and what needed a retry', () => {
  expect(summarize([check('lint', false), ran('passed', ['passed'], 2)]).lines.slice(2)).toEqual([
    'ran again after a failure in their file, which is a bug to fix:',
    '  a.test.ts: case 0',
    'failed:',
    '  lint',
    '1 passed, 1 failed, 0 skipped',
  ]);
});
