import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import * as v from 'valibot';
import {
  advise,
  Failure,
  type FailureDetails,
  nothingTouched,
  offeredFlags,
} from '../../../core/base/errors/failure.ts';
import { plan } from '../../../core/cluster/operation/plan.ts';
import { failureFromRecord, failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { failureRecord } from '../../../core/base/protocol/messages.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { renderFailure } from '../../../plugin/report/failure.ts';
import { formatValue } from '../../../plugin/report/output.ts';
import { openScreen } from './screen.ts';

const failing = (next: FailureDetails['next']) => new Failure({ reason: 'etcd-silent', what: 'it failed', next });
const received = (record: object) =>
  failureFromRecord(v.parse(failureRecord, JSON.parse(JSON.stringify(record))), undefined);

function shown(failure: Failure, verbose = false): string[] {
  const { terminal, written } = openScreen({ terminals: ['stderr'] });
  terminal.note(renderFailure(failure, { verbose }));
  return written.stderr.split('\n').slice(1, -1);
}

test.each([
  ['a list', [nothingTouched, { on: 'cp1', run: 'df -h' }, { when: 'if it is lost', args: ['recover'] }]],
  ['a template', advise`${nothingTouched}; on cp1: $ df -h; if it is lost: $ kubectl etcd recover`],
])('keeps the steps of %s, and shows each command on its own line', (_form, next) => {
  expect(failing(next).next).toBe('nothing was touched; on cp1: df -h; if it is lost: kubectl etcd recover');
  expect(shown(failing(next))).toEqual([
    '  next  nothing was touched',
    '        on cp1:',
    '          df -h',
    '        if it is lost:',
    '          kubectl etcd recover',
  ]);
});

test("a failure's steps keep their roles on the way from an agent", () => {
  const sent = failing(
    advise`${nothingTouched}; look (here; there): $ kubectl etcd doctor\nor add ${offeredFlags(['--dead', 'cp1'])}`,
  );
  expect(received(failureToRecord(sent, 'cp1')).steps).toEqual([
    { note: 'nothing was touched', role: 'untouched' },
    { note: 'look (here; there)', run: 'kubectl etcd doctor' },
    { note: 'or add --dead cp1', role: 'flags' },
  ]);
});

test.each([
  ['no steps', undefined],
  ['steps that differ from its text', [{ kind: 'command', text: 'rm -r /' }]],
  ['an unknown kind of step', [{ kind: 'link', text: 'wait; then: kubectl etcd doctor' }]],
])('shows a failure with an unknown reason and %s as it is', (_what, nextParts) => {
  const failure = received({ reason: 'brand-new', what: 'no', next: 'wait; then: kubectl etcd doctor', nextParts });
  expect(shown(failure, true)).toEqual(['  next    wait; then: kubectl etcd doctor', '  reason  brand-new']);
});

test('an inserted value never starts a step or a command', () => {
  const hostile = fc.string({ unit: fc.constantFrom('; ', '$ ', "'", '(', ')', ': ', 'rm ', '\0') });
  fc.assert(
    fc.property(hostile, (path) => {
      expect(failing(advise`delete ${path} now: $ rm -r ${path}; then resume`).steps).toEqual([
        { note: `delete ${path} now`, run: quotedCommand`rm -r ${path}` },
        { note: 'then resume' },
      ]);
    }),
  );
});

test('indents a command that the previous line introduces', () => {
  expect(shown(failing(advise`check the nodes:\n$ kubectl get nodes\nor wait`))).toEqual([
    '  next  check the nodes:',
    '          kubectl get nodes',
    '        or wait',
  ]);
});

test("stores a plan's follow-ups as plain text", () => {
  const followUps = [{ what: 'check', next: advise`$ kubectl etcd doctor` }];
  expect(v.parse(plan.entries.aftermath, followUps)).toEqual([{ what: 'check', next: 'kubectl etcd doctor' }]);
});

test.each(['json', 'yaml'] as const)('is plain text in %s', (format) => {
  const { terminal, written } = openScreen({ terminals: ['stdout'] });
  terminal.printAdvice(formatValue({ next: advise`wait; check: $ kubectl etcd doctor` }, format), format);
  expect(written.stdout).toBe(formatValue({ next: 'wait; check: kubectl etcd doctor' }, format));
});

test('changes the layout only on a terminal', () => {
  const message = advise`cp3 is fenced: $ kubectl etcd member rejoin cp3\n`;
  const line = 'cp3 is fenced: kubectl etcd member rejoin cp3\n';
  const apart = 'cp3 is fenced:\n  kubectl etcd member rejoin cp3\n';
  const writtenWith = (stream: 'stdout' | 'stderr') => {
    const { terminal, written } = openScreen({ terminals: [stream] });
    terminal.note(message);
    terminal.printAdvice(message);
    return written;
  };
  expect(writtenWith('stdout')).toEqual({ stdout: apart, stderr: line });
  expect(writtenWith('stderr')).toEqual({ stdout: line, stderr: apart });
});
