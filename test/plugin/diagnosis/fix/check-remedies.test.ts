/** Tests the advice that replaces a command whose planner refuses. */
import { expect, test } from '@jest/globals';
import { refusalFailure, advise, nothingTouched, offeredFlags } from '../../../../core/base/errors/failure.ts';
import { checkRemedies } from '../../../../plugin/diagnosis/fix/check-remedies.ts';
import { withAdvice } from '../../../../plugin/diagnosis/finding.ts';
import { repairStep } from '../../../../plugin/repairs/repair.ts';
import { combineRefusals } from '../../../../plugin/safety/refusals.ts';
import { inspected } from '../inspections.ts';
import { because } from '../weighed.ts';
import { fixing } from './fixing.ts';

const offer = refusalFailure({
  reason: 'larger-cluster',
  what: 'its data is from another cluster',
  next: advise`${nothingTouched}; $ kubectl etcd doctor\nif you are sure, try again with ${offeredFlags(['--drop-cluster', 'c1'])}`,
  overrule: { when: 'if you are sure', flags: ['--drop-cluster', 'c1'] },
});
const chore = refusalFailure({ reason: 'disk-full', what: 'the disk is full', next: 'free some space' });
const whole = 'if you are sure: kubectl etcd member rejoin cp3 --drop-cluster c1';

test.each([
  ['turns an offered flag into a whole command', [offer], [whole]],
  [
    'keeps a command with the line that leads up to it',
    [refusalFailure({ reason: 'no-room', what: '', next: advise`see what is left:\n$ df -h` })],
    ['see what is left: df -h'],
  ],
  ['keeps the advice of a refusal that offers no flag', [chore], ['free some space']],
  ['finds the offered flag among several refusals', [chore, offer], ['free some space', whole]],
])('doctor %s, and does not run the repair', async (_, reasons, commands) => {
  const finding = withAdvice(
    {
      severity: 'critical',
      rule: 'member-down',
      what: '',
      where: [],
      evidence: [],
      commands: [],
      remedies: [{ kind: 'rejoin', because, node: 'cp3' }],
    },
    [repairStep({ kind: 'rejoin', because, node: 'cp3' })],
  );
  const failure = combineRefusals('refused', reasons);
  const checked = await checkRemedies([finding], inspected(), fixing({ ask: () => Promise.resolve({ failure }) }));
  expect(checked).toMatchObject([{ commands, remedies: [] }]);
});

test("doctor doesn't call a recovery lossless if the user may not plan it", async () => {
  const finding = withAdvice(
    {
      severity: 'critical',
      rule: 'member-down',
      what: '',
      where: [],
      evidence: [],
      commands: [],
      remedies: [{ kind: 'recover', because }],
    },
    [],
  );
  const failure = refusalFailure({ reason: 'role-forbids', what: 'this access file is read-only' });
  const [checked] = await checkRemedies([finding], inspected(), fixing({ ask: () => Promise.resolve({ failure }) }));
  expect(checked).toMatchObject({
    evidence: because.seen,
    remedies: [{ loses: expect.stringContaining('sets aside') }],
  });
});

test('a step that cannot be planned comes after the cure for a refused repair of its kind', async () => {
  const restore = { kind: 'restore', because } as const;
  const remedies = [{ ...restore, snapshot: 'latest' }];
  const finding = withAdvice(
    { severity: 'critical', rule: 'quorum-lost', what: '', where: [], evidence: [], commands: [], remedies },
    [repairStep({ ...restore, snapshot: 'SNAPSHOT' })],
  );
  const failure = refusalFailure({ reason: 'etcd-not-found', what: 'etcd is not installed', next: 'install etcd' });
  const [checked] = await checkRemedies([finding], inspected(), fixing({ ask: () => Promise.resolve({ failure }) }));
  expect(checked?.commands).toEqual(['install etcd', 'once that is done: kubectl etcd restore SNAPSHOT']);
});
