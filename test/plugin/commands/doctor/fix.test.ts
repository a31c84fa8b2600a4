/** Tests the `doctor --fix` loop with simulated remedies and inspections. */
import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { exitCode, Failure, catchFailure } from '../../../../core/failure.ts';
import type { Reason } from '../../../../core/reasons.ts';
import { capturingTerminal } from '../../../../plugin/commands/doctor/check-remedies.ts';
import { applyRemedies } from '../../../../plugin/commands/doctor/fix.ts';
import type { CommandContext } from '../../../../plugin/connect/context.ts';
import type { Remedy } from '../../../../plugin/diagnosis/remedy.ts';
import { inspected, exits } from '../../diagnosis/inspections.ts';

const finding = {
  severity: 'critical',
  rule: 'r',
  what: '',
  where: [],
  evidence: [],
  commands: [],
  advice: [],
} as const;
const anyRemedy = fc.record({ isLossy: fc.boolean(), outcome: fc.constantFrom('refused', 'fails', 'succeeds') });

test('doctor --fix always terminates, saves a snapshot first, never runs a refused remedy, and never loses data without permission', async () => {
  const inspection = inspected();
  const terminal = capturingTerminal(() => undefined);
  await fc.assert(
    fc.asyncProperty(fc.array(anyRemedy, { maxLength: 5 }), fc.boolean(), async (kinds, allowDataLoss) => {
      const remedies = kinds.map(({ isLossy }, at) => ({
        kind: 'start' as const,
        node: String(at),
        ...(isLossy ? { loses: 'some' } : {}),
      }));
      const calls: string[] = [];
      const context: CommandContext = {
        terminal,
        environment: {},
        signal: new AbortController().signal,
        run: () => Promise.resolve(),
        runCommand: ([command = '', , node = '', ...more]) => {
          const name = command === 'member' ? node : command;
          const isDry = more.includes('--dry-run');
          if (!isDry && calls.push(name) > 20) throw new Error('it goes in a circle');
          const isFailing = kinds[Number(name)]?.outcome === (isDry ? 'refused' : 'fails');
          return isFailing
            ? Promise.reject(new Failure({ reason: 'etcd-silent', what: 'no' }))
            : Promise.resolve(exitCode.done);
        },
      };
      const { stopped } = await applyRemedies({
        flags: { yes: true, clusterName: inspection.identity.name, allowDataLoss },
        context,
        open: () => Promise.reject(new Error('nothing connects')),
        terminal,
        inspectAndDiagnose: () => Promise.resolve({ inspection, findings: [{ ...finding, remedies }] }),
      });
      const accepted = kinds.flatMap((kind, at) => (kind.outcome === 'refused' ? [] : [{ ...kind, name: String(at) }]));
      const allowed = accepted.filter(({ isLossy }) => allowDataLoss || !isLossy).map(({ name }) => name);
      expect(new Set(calls.slice(1))).toEqual(new Set(allowed));
      expect(calls[0]).toBe(allowed.length === 0 ? undefined : 'snapshot');
      expect(stopped !== undefined).toBe(allowed.length < accepted.length);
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
  const terminal = capturingTerminal(() => undefined);
  const coming = states.values();
  const outcome = await catchFailure(
    applyRemedies({
      flags: { yes: true, clusterName: inspection.identity.name },
      context: {
        terminal,
        environment: {},
        signal: new AbortController().signal,
        run: () => Promise.resolve(),
        runCommand: () => Promise.resolve(exitCode.done),
      },
      open: () => Promise.reject(new Error('nothing connects')),
      terminal,
      inspectAndDiagnose: () => {
        const state = coming.next().value ?? 'healthy';
        if (state !== 'broken' && state !== 'healthy')
          return Promise.reject(new Failure({ reason: state as Reason, what: 'no' }));
        const findings =
          state === 'broken' ? [{ ...finding, remedies: [{ kind: 'start', node: 'cp1' } as const] }] : [];
        return Promise.resolve({ inspection, findings });
      },
    }),
  );
  expect(outcome instanceof Failure ? outcome.reason : 'fixed').toBe(expected);
});

test('doctor --fix says why it cannot avoid a loss, and drops a restore once the cluster has healed', async () => {
  let said = '';
  const terminal = capturingTerminal((text) => (said += text));
  const remedies: Remedy[] = [{ kind: 'recover' }, { kind: 'restore', snapshot: 'latest', loses: 'a day' }];
  const looks = [{ inspection: inspected([exits('x'), exits('x'), exits('x')]), findings: [{ ...finding, remedies }] }];
  const assumed: unknown[] = [];
  const runCommand: CommandContext['runCommand'] = async ([name], { grounds }) => {
    if (name === 'recover') throw new Failure({ reason: 'no-survivor', what: 'no member has usable data' });
    assumed.push(...(grounds?.assumes ?? []));
    await grounds?.recheck();
    return exitCode.done;
  };
  const { ran } = await applyRemedies({
    flags: { yes: true, clusterName: 'prod-eu1', allowDataLoss: true },
    context: {
      terminal,
      environment: {},
      signal: new AbortController().signal,
      run: () => Promise.resolve(),
      runCommand,
    },
    open: () => Promise.reject(new Error('nothing connects')),
    terminal,
    inspectAndDiagnose: () => Promise.resolve(looks.pop() ?? { inspection: inspected(), findings: [] }),
  });
  expect(ran).toEqual([]);
  expect(said).toMatch(/no member has usable data\nRemedy: [^]*was not run: the cluster has changed/);
  expect(assumed).toMatchObject(['cp1', 'cp2', 'cp3'].map((node) => ({ node, assumes: { that: 'no-quorum' } })));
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
  const terminal = capturingTerminal(() => undefined);
  const remedies: Remedy[] = [{ kind: 'recover' }, { kind: 'restore', snapshot: 'latest', loses: 'a day' }];
  const runCommand: CommandContext['runCommand'] = (args) =>
    args[0] === 'recover' && (isRefused || !args.includes('--dry-run'))
      ? Promise.reject(new Failure({ reason: 'disk-full', what: 'the disk is full' }))
      : Promise.resolve(exitCode.done);
  const { signal } = new AbortController();
  const { stopped } = await applyRemedies({
    flags: { yes: true, clusterName: 'prod-eu1' },
    context: { terminal, environment: {}, signal, run: () => Promise.resolve(), runCommand },
    open: () => Promise.reject(new Error('nothing connects')),
    terminal,
    inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings: [{ ...finding, remedies }] }),
  });
  expect(stopped).toMatchObject({ reason: 'would-lose-writes', exit: 5 });
  expect(stopped?.why).toMatch(why);
  expect(stopped?.next).toMatch(next);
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
  let said = '';
  let tries = 0;
  const terminal = capturingTerminal((text) => (said += text));
  const remedies: Remedy[] = [{ kind: 'config-repair', node: 'cp1', component: 'etcd' }];
  const findings = [{ ...finding, remedies }];
  const runCommand: CommandContext['runCommand'] = (args) =>
    args.includes('--dry-run') && isRefused((tries += 1))
      ? Promise.reject(new Failure({ reason: reason as Reason, what: 'no' }))
      : Promise.resolve(exitCode.done);
  const { ran, last } = await applyRemedies({
    flags: { yes: true, clusterName: 'prod-eu1' },
    context: {
      terminal,
      environment: {},
      signal: new AbortController().signal,
      run: () => Promise.resolve(),
      runCommand,
    },
    open: () => Promise.reject(new Error('nothing connects')),
    terminal,
    inspectAndDiagnose: () => Promise.resolve({ inspection: inspected(), findings }),
  });
  expect(ran).toEqual(hasRun ? remedies : []);
  expect(`${said}${last.findings[0]?.evidence.join()}`).toMatch(message);
});
