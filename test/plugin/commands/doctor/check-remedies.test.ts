/** Tests the advice that replaces a command whose dry run is refused. */
import { expect, test } from '@jest/globals';
import { refusalFailure } from '../../../../core/failure.ts';
import { capturingTerminal, filterRemediesByDryRun } from '../../../../plugin/commands/doctor/check-remedies.ts';
import { withAdvice } from '../../../../plugin/diagnosis/finding.ts';
import { combineRefusals } from '../../../../plugin/safety/refusals.ts';

const offer = refusalFailure({
  reason: 'larger-cluster',
  what: 'its data is from another cluster',
  next: 'nothing was touched; kubectl etcd doctor\nif you are sure, try again with --drop-cluster c1',
  overrule: { when: 'if you are sure', flags: ['--drop-cluster', 'c1'] },
});
const chore = refusalFailure({ reason: 'disk-full', what: 'the disk is full', next: 'free some space' });
const whole = 'if you are sure: kubectl etcd member rejoin cp3 --drop-cluster c1';

test.each([
  ['turns an offered flag into a whole command', [offer], [whole]],
  ['keeps the advice of a refusal that offers no flag', [chore], ['free some space']],
  ['finds the offered flag among several refusals', [chore, offer], ['free some space', whole]],
])('doctor %s, and does not run the repair', async (_, reasons, commands) => {
  const finding = withAdvice(
    {
      severity: 'critical',
      rule: 'r',
      what: '',
      where: [],
      evidence: [],
      commands: [],
      remedies: [{ kind: 'rejoin', node: 'cp3' }],
    },
    [{ args: ['member', 'rejoin', 'cp3'] }],
  );
  const checked = await filterRemediesByDryRun([finding], {
    flags: {},
    open: () => Promise.reject(new Error('nothing connects')),
    context: {
      terminal: capturingTerminal(() => undefined),
      environment: {},
      signal: new AbortController().signal,
      run: () => Promise.resolve(),
      runCommand: () => Promise.reject(combineRefusals('refused', reasons)),
    },
  });
  expect(checked).toMatchObject([{ commands, remedies: [] }]);
});
