/** Tests the `doctor --fix` loop with simulated remedies and inspections. next-step.test.ts has its decisions. */
import { expect, jest, test } from '@jest/globals';
import fc from 'fast-check';
import { exitCode, Failure, catchFailure, refusalFailure } from '../../../../core/base/errors/failure.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { applyRemedies } from '../../../../plugin/diagnosis/fix/fix.ts';
import type { Repairer } from '../../../../plugin/diagnosis/fix/repairer.ts';
import { OverdueLogins } from '../../../../plugin/deliver/machines/overdue-logins.ts';
import type { Remedy } from '../../../../plugin/diagnosis/remedy.ts';
import { OperationFailure } from '../../../../plugin/operation/report.ts';
import type { Repair } from '../../../../plugin/repairs/repair.ts';
import { inspected, exits } from '../inspections.ts';
import { because } from '../weighed.ts';
import { copy, inspectionOf, node as nodeWithData } from '../../repairs/nodes-with-data.ts';
import { accepts, fixing } from './fixing.ts';

const finding = {
  severity: 'critical',
  rule: 'member-down',
  what: '',
  where: [],
  evidence: [],
  commands: [],
  advice: [],
} as const;
const timedOut = new Failure({ reason: 'ssh-unreachable', what: 'timed out' });
const anyRemedy = fc.record({ isLossy: fc.boolean(), outcome: fc.constantFrom('refused', 'fails', 'succeeds') });

test('doctor --fix always terminates, saves a snapshot first, never runs a refused remedy, and never loses data without permission', async () => {
  const inspection = inspected();
  await fc.assert(
    fc.asyncProperty(fc.array(anyRemedy, { maxLength: 5 }), fc.boolean(), async (kinds, allowDataLoss) => {
      const remedies = kinds.map(({ isLossy }, at) => ({
        kind: 'start' as const,
        node: String(at),
        ...(isLossy ? { loses: 'some' } : {}),
      }));
      const calls: string[] = [];
      const failure = new Failure({ reason: 'etcd-silent', what: 'no' });
      const nameOf = (repair: Repair) => (repair.kind === 'start' ? repair.node : repair.kind);
      const outcomeOf = (repair: Repair) => kinds[Number(nameOf(repair))]?.outcome;
      const repairer: Repairer = {
        ask: (repair) => Promise.resolve(outcomeOf(repair) === 'refused' ? { failure } : {}),
        run: (repair) => {
          if (calls.push(nameOf(repair)) > 20) throw new Error('it goes in a circle');
          return outcomeOf(repair) === 'fails' ? Promise.reject(failure) : Promise.resolve(exitCode.done);
        },
      };
      const { refusal } = await applyRemedies({
        ...fixing(repairer, { allowDataLoss }),
        inspectAndDiagnose: () => Promise.resolve({ inspection, findings: [{ ...finding, remedies }] }),
      });
      const accepted = kinds.flatMap((kind, at) => (kind.outcome === 'refused' ? [] : [{ ...kind, name: String(at) }]));
      const allowed = accepted.filter(({ isLossy }) => allowDataLoss || !isLossy).map(({ name }) => name);
      expect(new Set(calls.slice(1))).toEqual(new Set(allowed));
      expect(calls[0]).toBe(allowed.length === 0 ? undefined : 'save');
      expect(refusal !== undefined).toBe(allowed.length < accepted.length);
    }),
  );
});

test.each([
  ['waits out a refusal after a remedy', ['broken', 'forbidden', 'healthy'], 'fixed'],
  ['waits for an API server that a remedy has restarted', ['broken', 'api-starting', 'healthy'], 'fixed'],
  ['reports a refusal at once if no remedy has run', ['forbidden', 'healthy'], 'forbidden'],
  ['reports any other failure after a remedy', ['broken', 'unauthorized', 'healthy'], 'unauthorized'],
])('doctor --fix %s', async (_what, states, expected) => {
  const inspection = inspected();
  const coming = states.values();
  const outcome = await catchFailure(
    applyRemedies({
      ...fixing(),
      inspectAndDiagnose: () => {
        const state = coming.next().value ?? 'healthy';
        if (state !== 'broken' && state !== 'healthy') {
          return Promise.reject(new Failure({ reason: state as Reason, what: 'no' }));
        }
        const findings =
          state === 'broken' ? [{ ...finding, remedies: [{ kind: 'start', node: 'cp1' } as const] }] : [];
        return Promise.resolve({ inspection, findings });
      },
    }),
  );
  expect(outcome instanceof Failure ? outcome.reason : 'fixed').toBe(expected);
});

test.each([
  ['runs the remedy once that login has failed', timedOut, ['save', 'login ends', 'start cp1']],
  ['saves and chooses again if that machine answers', 'up', ['save', 'login ends', 'save', 'start cp2']],
])('doctor --fix saves its snapshot while it waits for a login, and %s', async (_, outcome, expectedEvents) => {
  jest.useFakeTimers();
  using _timers = { [Symbol.dispose]: () => void jest.useRealTimers() };
  const events: string[] = [];
  const fix = fixing({
    run: (repair) => {
      events.push(repair.kind === 'start' ? `start ${repair.node}` : repair.kind);
      return Promise.resolve(exitCode.done);
    },
  });
  const logins = OverdueLogins.forCommand(fix.context);
  logins.track('cp1', Promise.resolve('up'));
  const slowLogin = new Promise((resolve) => void setTimeout(resolve, 14_000, outcome));
  const logIn = logins.track(
    'cp2',
    slowLogin.finally(() => events.push('login ends')),
  );
  const inspectAndDiagnose = async () => {
    const remedies: Remedy[] = [{ kind: 'start', node: (await logIn()) instanceof Failure ? 'cp1' : 'cp2' }];
    return { inspection: inspected(), findings: [{ ...finding, remedies }] };
  };
  await Promise.all([applyRemedies({ ...fix, inspectAndDiagnose }), jest.advanceTimersByTimeAsync(20_000)]);
  expect(events).toEqual(expectedEvents);
  expect(fix.said().includes('cp2 answered after all')).toBe(outcome === 'up');
});

test('doctor --fix reports no failure if the kubelet starts the member first', async () => {
  const remedies: Remedy[] = [{ kind: 'start', node: 'cp1' }];
  const findings = [[{ ...finding, remedies }]];
  const isRunning = refusalFailure({ reason: 'member-not-startable', what: 'its etcd is running, and answers' });
  const fix = fixing({
    run: ({ kind }) => (kind === 'save' ? Promise.resolve(exitCode.done) : Promise.reject(isRunning)),
  });
  const inspectAndDiagnose = () => Promise.resolve({ inspection: inspected(), findings: findings.shift() ?? [] });
  expect(await applyRemedies({ ...fix, inspectAndDiagnose })).toMatchObject({ attemptedRemedies: [] });
  expect(fix.said()).toContain('kubectl etcd member start cp1 was not run: its etcd is running');
});

test('doctor --fix repairs what is left once the other components have started', async () => {
  const brokenComponents = ['runtime', 'server', 'scheduler'];
  const failure = refusalFailure({ reason: 'not-repairable', what: 'it is still starting' });
  const isRepairable = (repair: Repair) => 'component' in repair && /runtime|scheduler/.test(repair.component);
  let looks = 0;
  const { attemptedRemedies } = await applyRemedies({
    ...fixing({ ask: (repair) => Promise.resolve(isRepairable(repair) ? { effects: [] } : { failure }) }),
    inspectAndDiagnose: () => {
      const component = brokenComponents[looks++];
      if (component === undefined) return Promise.resolve({ inspection: inspected(), findings: [] });
      const remedies: Remedy[] = [{ kind: 'config-repair', node: 'cp1', component }];
      return Promise.resolve({ inspection: inspected(), findings: [{ ...finding, component, remedies }] });
    },
  });
  expect(attemptedRemedies).toMatchObject([{ component: 'runtime' }, { component: 'scheduler' }]);
  expect(looks).toBe(4);
});

test('doctor --fix says why it cannot avoid a loss, and drops a restore once the cluster has healed', async () => {
  const remedies: Remedy[] = [
    { kind: 'recover', because },
    { kind: 'restore', because, snapshot: 'latest', loses: 'a day' },
  ];
  const looks = [{ inspection: inspected([exits('x'), exits('x'), exits('x')]), findings: [{ ...finding, remedies }] }];
  const assumed: unknown[] = [];
  const failure = new Failure({ reason: 'no-survivor', what: 'no member has usable data' });
  const repairer: Repairer = {
    ask: ({ kind }) => Promise.resolve(kind === 'recover' ? { failure } : {}),
    run: async (_repair, _cluster, { assumes = [], recheck }) => {
      assumed.push(...assumes);
      await recheck?.([]);
      return exitCode.done;
    },
  };
  const given = fixing(repairer, { allowDataLoss: true });
  const { attemptedRemedies } = await applyRemedies({
    ...given,
    inspectAndDiagnose: () => Promise.resolve(looks.pop() ?? { inspection: inspected(), findings: [] }),
  });
  expect(attemptedRemedies).toEqual([]);
  expect(given.said()).toMatch(/no member has usable data\nRemedy: [^]*was not run: the cluster has changed/);
  expect(assumed).toMatchObject(['cp1', 'cp2', 'cp3'].map((node) => ({ node, assumes: { that: 'no-quorum' } })));
});

test.each([
  ['leaves alone a running member that has healed since the diagnosis', 1, []],
  ['rejoins a running member that is still faulty', 2, ['rejoin']],
])('doctor --fix %s', async (_what, faultyLooks, expected) => {
  const inspection = inspectionOf([0, 1, 2].map((at) => nodeWithData(at, 'serves', copy(at, { 2: 50 }))));
  const remedies: Remedy[] = [{ kind: 'rejoin', node: 'cp1', because }];
  const looks = Array.from({ length: faultyLooks }, () => [{ ...finding, remedies }]);
  const { attemptedRemedies } = await applyRemedies({
    ...fixing({
      ask: accepts,
      run: async (_repair, _cluster, { recheck }) => {
        await recheck?.([]);
        return exitCode.done;
      },
    }),
    inspectAndDiagnose: () => Promise.resolve({ inspection, findings: looks.pop() ?? [] }),
  });
  expect(attemptedRemedies.map(({ kind }) => kind)).toEqual(expected);
});

test.each([
  [
    'is refused',
    true,
    /^every remaining remedy loses data$/,
    /^to accept the loss, run this again with --allow-data-loss/,
  ],
  [
    'has failed',
    false,
    /\nkubectl etcd recover loses nothing, but failed: the disk is full$/,
    /^first remove the cause/,
  ],
])('doctor --fix says how to go on after the remedy that loses nothing %s', async (_what, isRefused, why, next) => {
  const remedies: Remedy[] = [
    { kind: 'recover', because },
    { kind: 'restore', because, snapshot: 'latest', loses: 'a day' },
  ];
  const failure = isRefused
    ? new Failure({ reason: 'no-survivor', what: 'no member has usable data' })
    : new Failure({ reason: 'disk-full', what: 'the disk is full' });
  const { refusal } = await applyRemedies({
    ...fixing({
      ask: async (repair, cluster) => (isRefused && repair.kind === 'recover' ? { failure } : accepts(repair, cluster)),
      run: ({ kind }) => (kind === 'recover' ? Promise.reject(failure) : Promise.resolve(exitCode.done)),
    }),
    inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings: [{ ...finding, remedies }] }),
  });
  expect(refusal).toMatchObject({ reason: 'would-lose-writes', exit: 5 });
  expect(refusal?.why).toMatch(why);
  expect(refusal?.next).toMatch(next);
});

test.each([
  [
    'runs a remedy that was refused only for a moment',
    (tries: number) => tries === 1,
    'not-repairable',
    true,
    /Remedy:/,
  ],
  [
    'says so if a planner keeps changing its answer',
    (tries: number) => tries % 2 === 1,
    'not-repairable',
    false,
    /keeps changing/,
  ],
  ['says that the caller may not run the remedy', () => true, 'role-forbids', false, /not possible now: .*: no/],
])('doctor --fix %s', async (_what, isRefused, reason, hasRun, message) => {
  let tries = 0;
  const remedies: Remedy[] = [{ kind: 'config-repair', node: 'cp1', component: 'etcd' }];
  const findings = [{ ...finding, remedies }];
  const failure = new Failure({ reason: reason as Reason, what: 'no' });
  const given = fixing({ ask: () => Promise.resolve(isRefused((tries += 1)) ? { failure } : {}) });
  const { attemptedRemedies, diagnosis } = await applyRemedies({
    ...given,
    inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings }),
  });
  expect(attemptedRemedies).toEqual(hasRun ? remedies : []);
  expect(`${given.said()}${diagnosis.findings[0]?.evidence.join()}`).toMatch(message);
});

test('doctor --fix asks before it runs a remedy that has no plan to show', async () => {
  const run = jest.fn<Repairer['run']>(() => Promise.resolve(exitCode.done));
  const fix = { ...fixing({ run }), flags: {} };
  Object.defineProperty(fix.terminal, 'canAsk', { value: true });
  fix.terminal.ask = () => {
    throw new Error('asked');
  };
  const findings = [{ ...finding, remedies: [{ kind: 'disarm' } as const] }];
  const inspectAndDiagnose = () => Promise.resolve({ inspection: inspected(), findings });
  await expect(applyRemedies({ ...fix, inspectAndDiagnose })).rejects.toThrow('asked');
  expect(run.mock.calls.map(([{ kind }]) => kind)).not.toContain('disarm');
});

test('doctor --fix leaves the confirmation to a rollback, which shows its steps first', async () => {
  const run = jest.fn<Repairer['run']>(() => Promise.resolve(exitCode.done));
  const fix = { ...fixing({ run }), flags: {} };
  Object.defineProperty(fix.terminal, 'canAsk', { value: true });
  fix.terminal.ask = () => {
    throw new Error('asked before the steps were shown');
  };
  const findings = [{ ...finding, remedies: [{ kind: 'rollback', id: 'u-1' } as const] }];
  await applyRemedies({ ...fix, inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings }) });
  const [repair, , options] = run.mock.calls.at(-1) ?? [];
  expect([repair?.kind, options?.yes]).toEqual(['rollback', undefined]);
});

test.each([
  ['leaves the way on to the report of the open operation', [{ action: 'resume', when: null, command: '' }], false],
  ['says to run it again if no operation is left open', [], true],
])('after Ctrl-C, doctor --fix %s', async (_, ways, advisesRerun) => {
  const interruption = new AbortController();
  const cause = new Failure({ reason: 'interrupted', what: 'interrupted', exit: exitCode.interrupted });
  const failure = new OperationFailure({ reason: 'interrupted', what: 'no', cause }, { outcome: 'stopped', ways });
  const fix = fixing({
    run: ({ kind }) => {
      if (kind === 'save') return Promise.resolve(exitCode.done);
      interruption.abort(cause);
      return Promise.reject(failure);
    },
  });
  const findings = [{ ...finding, remedies: [{ kind: 'start', node: 'cp1' } as const] }];
  const outcome = applyRemedies({
    ...fix,
    context: { ...fix.context, signal: interruption.signal },
    inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings }),
  });
  await expect(outcome).rejects.toBe(failure);
  expect(fix.said()).toContain('More may need repair');
  expect(fix.said().includes('run this command again')).toBe(advisesRerun);
});

test.each([
  ['upgrades older agents before the first remedy', true, undefined, ['upgrade', 'save', 'start']],
  ['runs nothing if the user has to upgrade them', true, timedOut, ['upgrade']],
  ['leaves older agents alone if there is nothing to repair', false, undefined, []],
])('doctor --fix %s', async (_what, isBroken, upgradeRefusal, expected) => {
  const inspection = inspected([], { ofNodes: [{ report: { node: 'cp1', protocol: 1, version: '0.4.0' } }] });
  const findings = isBroken ? [{ ...finding, remedies: [{ kind: 'start' as const, node: 'cp1' }] }] : [];
  const calls: string[] = [];
  const { refusal } = await applyRemedies({
    ...fixing({ run: ({ kind }) => Promise.resolve(calls.push(kind)).then(() => exitCode.done) }),
    inspectAndDiagnose: () => Promise.resolve({ inspection, findings }),
    upgradeAgents: () => Promise.resolve(calls.push('upgrade')).then(() => upgradeRefusal),
  });
  expect({ calls, refusal }).toEqual({ calls: expected, refusal: upgradeRefusal });
});
