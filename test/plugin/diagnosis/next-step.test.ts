/** What `doctor --fix` does next. The loop around it is tested in fix/. */
import { expect, test } from '@jest/globals';
import { Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { withAdvice } from '../../../plugin/diagnosis/finding.ts';
import { type Look, nextStep, remainingFindings, type Round, type Step } from '../../../plugin/diagnosis/next-step.ts';
import type { Remedy } from '../../../plugin/diagnosis/remedy.ts';
import { justifiedBy } from '../../../plugin/repairs/justification.ts';
import { repairArguments, repairStep } from '../../../plugin/repairs/repair.ts';
import { controlPlaneOf, edited } from '../repairs/config-repair/control-planes.ts';
import { inspected } from './inspections.ts';
import { because, effectsOfRepair } from './weighed.ts';

const start: Remedy = { kind: 'start', node: 'cp1' };
const startOther: Remedy = { kind: 'start', node: 'cp2' };
const rejoin: Remedy = { kind: 'rejoin', node: 'cp1', because };
const rejoinOther: Remedy = { kind: 'rejoin', node: 'cp2', because };
const recover: Remedy = { kind: 'recover', because };
const restore: Remedy = { kind: 'restore', snapshot: 'latest', because, loses: 'a day' };
const repairEtcd: Remedy = { kind: 'config-repair', node: 'cp1', component: 'etcd' };
const renew: Remedy = { kind: 'renew', only: 'cp1' };
const readdress: Remedy = { kind: 'readdress' };
const resume: Remedy = { kind: 'resume', id: 'u-1' };
const rollback: Remedy = { kind: 'rollback', id: 'u-1' };
const raiseQuota: Remedy = { kind: 'config-set', setting: 'quota-backend-bytes', value: '4GiB' };

const inspection = inspected();
const blank = { severity: 'critical', rule: 'member-down', what: '', where: [], evidence: [], commands: [] } as const;

function seeing(remedies: readonly Remedy[], ...answers: Look['answers']): Look {
  return { inspection, findings: [withAdvice({ ...blank, remedies }, remedies.map(repairStep))], answers };
}
const outageOf = (component: string): Look => ({ ...seeing([]), findings: [withAdvice({ ...blank, component }, [])] });
const healthy: Look = { inspection, findings: [], answers: [] };
const rejecting = (sha256: string) => {
  const changes = edited.changes.map((change) => ({
    ...change,
    before: change.before && { ...change.before, sha256 },
  }));
  const etcd = { error: 'unknown flag: --mistake', earlier: { ...edited, changes, isBlamed: true } };
  return inspected([], { ofNodes: [{ controlPlane: controlPlaneOf({ etcd }) }] });
};
const withEarlierFiles = rejecting('first');

const accepted = (remedy: Remedy) => ({ remedy, effects: effectsOfRepair(remedy, inspection) });
const refused = (remedy: Remedy, reason: Reason = 'no-survivor') => ({
  remedy,
  failure: refusalFailure({ reason, node: 'cp1', what: 'no' }),
});

const ran = (remedy: Remedy): Round => ({
  ...seeing([remedy]),
  end: { remedy, failure: undefined, hasTimedOut: false },
});
function failed(remedy: Remedy, reason: Reason = 'etcd-silent', hasTimedOut = false): Round {
  const failure = new Failure({
    reason: 'stopped-half-way',
    what: 'no',
    cause: new Failure({ reason, node: 'cp1', what: 'no' }),
  });
  return { ...seeing([remedy]), end: { remedy, failure, hasTimedOut } };
}
const ended = (end: Round['end'], count = 1): Round[] => Array.from({ length: count }, () => ({ ...healthy, end }));
const afterRepair = (...outages: string[]): Round[] => [
  ran(repairEtcd),
  ...outages.map((name) => ({ ...outageOf(name), end: 'recovering' as const })),
];

function inWords(step: Step): string {
  const named = (remedy: Remedy) => repairArguments(remedy).join(' ');
  if (step.does === 'plan') return `plan ${step.remedies.map(named).join(', ')}`;
  if (step.does === 'run') return `${step.savesFirst ? 'save, and ' : ''}run ${named(step.remedy)}`;
  if (step.does === 'refuse') return `refuse ${named(step.remedy)}: ${step.failure.why ?? ''}`;
  return step.does === 'stop' ? ['stop', ...step.notes].join(': ') : `look again: ${step.because}`;
}

const keepsChanging = /^stop: .*keeps changing/;

test.each<[string, Look, Round[], string | RegExp]>([
  ['stops if nothing is wrong', healthy, [], 'stop'],
  ['plans only the best remedy', seeing([restore, start, startOther]), [], 'plan member start cp1'],
  ['saves a snapshot before the first remedy', seeing([start], accepted(start)), [], 'save, and run member start cp1'],
  [
    'undoes a second bad edit of the same file',
    { ...seeing([repairEtcd]), inspection: rejecting('second') },
    [{ ...failed(repairEtcd, 'not-started'), inspection: withEarlierFiles }],
    'plan config repair cp1 etcd',
  ],
  ['saves no second snapshot', seeing([start], accepted(start)), [ran(renew)], 'run member start cp1'],
  [
    'saves no second snapshot after a remedy was called off',
    seeing([start], accepted(start)),
    ended('outdated'),
    'run member start cp1',
  ],
  ['goes on after a refusal', seeing([start, startOther], refused(start)), [], 'plan member start cp2'],
  [
    'plans a remedy once, although two findings have it',
    seeing([start, start, startOther], refused(start)),
    [],
    'plan member start cp2',
  ],

  [
    'repairs files before certificates',
    seeing([rejoin, readdress, renew, repairEtcd]),
    [],
    'plan config repair cp1 etcd',
  ],
  ['repairs certificates before addresses', seeing([rejoin, readdress, renew]), [], 'plan certs renew cp1'],
  ['repairs addresses before data', seeing([rejoin, readdress]), [], 'plan readdress'],
  ['only continues an open operation', seeing([renew, start, resume]), [], 'plan operation resume u-1'],
  [
    'repairs a component that blocks an open operation',
    seeing([resume, repairEtcd]),
    [],
    'plan config repair cp1 etcd',
  ],
  ['runs no preventive remedy', seeing([{ ...raiseQuota, prevents: true }]), [], 'stop'],
  [
    'finishes a repair that has only become preventive in this run',
    seeing([{ ...raiseQuota, value: '8GiB', prevents: true }]),
    [{ ...ran({ kind: 'defrag' }), ...seeing([raiseQuota]) }],
    'plan config set quota-backend-bytes=8GiB',
  ],

  ['never repeats a remedy that has succeeded', seeing([start]), [ran(start), ran(renew)], 'stop'],
  [
    'brings back each node after a recovery',
    seeing([rejoin, rejoinOther]),
    [ran(recover), ran(rejoin)],
    'plan member rejoin cp2',
  ],
  ['does not repeat a remedy that has just failed', seeing([start]), [failed(start)], 'stop'],
  [
    'retries a failed remedy after another has succeeded',
    seeing([start]),
    [failed(start), ran(renew)],
    'plan member start cp1',
  ],
  ['does not count a rollback as such a success', seeing([start]), [failed(start), ran(rollback)], 'stop'],
  [
    'never retries a remedy that has timed out',
    seeing([start]),
    [failed(start, 'etcd-silent', true), ran(renew)],
    'stop',
  ],
  [
    'puts files back after a restart did not help',
    { ...seeing([repairEtcd]), inspection: withEarlierFiles },
    [ran(repairEtcd)],
    'plan config repair cp1 etcd',
  ],
  [
    'skips a node whose runtime has failed',
    seeing([rejoin, startOther]),
    [failed(start, 'runtime-unavailable')],
    'plan member start cp2',
  ],
  [
    'gives no new data to an etcd that rejects its settings',
    seeing([rejoin]),
    [failed(start, 'settings-rejected')],
    'stop',
  ],
  ['gives no new data to a pod that never started', seeing([rejoin]), [failed(start, 'not-started', true)], 'stop'],
  [
    'gives new data to an etcd that started and exited',
    seeing([rejoin]),
    [failed(start, 'not-started')],
    'plan member rejoin cp1',
  ],
  [
    'rolls back instead of repeating the failed step',
    seeing([resume, rollback]),
    [failed(repairEtcd, 'not-started')],
    'plan operation rollback u-1',
  ],

  [
    'puts a remedy last if only its plan shows a loss',
    seeing([recover, start], { remedy: recover, effects: [] }),
    [],
    'plan member start cp1',
  ],
  [
    'refuses a loss without consent',
    seeing([restore], accepted(restore)),
    [],
    'refuse restore latest: every remaining remedy loses data',
  ],
  [
    'names the lossless remedy that has failed',
    seeing([recover, restore], accepted(restore)),
    [failed(recover)],
    /\nkubectl etcd recover loses nothing, but failed/,
  ],
  [
    'takes a worse copy if the better one is unusable',
    seeing([recover, restore], refused(recover)),
    [],
    'plan restore latest',
  ],
  [
    'takes no worse copy after a refusal that can be cured',
    seeing([recover, restore], refused(recover, 'no-room'), refused(recover, 'no-room')),
    [],
    /^stop: Stopped: kubectl etcd recover may lose less/,
  ],
  [
    'takes no worse copy while an agent is late, and does not wait for components then',
    seeing([recover, restore], refused(recover, 'agent-silent'), refused(recover, 'agent-silent')),
    afterRepair(),
    /^stop: Stopped: could not check/,
  ],

  [
    'asks the planners again before it gives up',
    seeing([start, renew], refused(start), refused(renew)),
    [],
    'plan certs renew cp1, member start cp1',
  ],
  ['stops after the second refusal', seeing([start], refused(start), refused(start)), [], 'stop'],
  [
    'looks again if a refusal was brief',
    seeing([start], refused(start), accepted(start)),
    ended('changed', 2),
    'look again: changed',
  ],
  [
    'stops if a planner keeps changing its answer',
    seeing([start], refused(start), accepted(start)),
    ended('changed', 3),
    keepsChanging,
  ],
  ['stops if remedies keep being called off', seeing([start], accepted(start)), ended('outdated', 3), keepsChanging],

  ['looks again while components come back', outageOf('b'), afterRepair('a'), 'look again: recovering'],
  ['gives up on an outage that it has seen twice', outageOf('a'), afterRepair('a', 'b'), 'stop'],
  ['gives up if the outage never settles', outageOf('d'), afterRepair('a', 'b', 'c'), 'stop'],
  [
    'forgets the outages from before the last repair',
    outageOf('a'),
    [...afterRepair('a'), ...afterRepair()],
    'look again: recovering',
  ],
  ['does not wait if everything is back', healthy, afterRepair(), 'stop'],
  ['does not wait if it has repaired no component', outageOf('a'), [ran(start)], 'stop'],
  ['does not wait if the repair has failed', outageOf('a'), [failed(repairEtcd)], 'stop'],
])('doctor --fix %s', (_, look, history, expected) => {
  const words = inWords(nextStep(look, history, { mayLoseData: false }));
  expect(words).toEqual(typeof expected === 'string' ? expected : expect.stringMatching(expected));
});

test('doctor --fix accepts a loss with consent, and says which remedies were refused', () => {
  const look = seeing([recover, restore], refused(recover), accepted(restore));
  expect(nextStep(look, [], { mayLoseData: true })).toMatchObject({
    does: 'run',
    remedy: { kind: 'restore' },
    refused: [{ remedy: recover }],
  });
});

test('the last report advises neither what has failed, nor what would fail in the same way', () => {
  const [finding] = remainingFindings(seeing([start, rejoin, startOther]), [failed(start, 'runtime-unavailable')]);
  expect(finding?.remedies).toEqual([startOther]);
  expect(finding?.evidence).toContainEqual(expect.stringMatching(/^not tried.*member rejoin cp1$/));
  expect(finding?.advice.map(({ args }) => args?.join(' '))).toEqual([
    'member rejoin cp1',
    'member start cp2',
    'doctor --fix',
  ]);
});

test("publishes the cluster's address before a machine joins", () => {
  const look = seeing([
    { kind: 'replace', node: 'cp3', because: justifiedBy('data-missing', '') },
    { kind: 'publish' },
  ]);
  expect(inWords(nextStep(look, [], { mayLoseData: false }))).toBe('plan certs publish');
});
