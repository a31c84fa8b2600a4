/** The last lines of an operation that stops half-way, and whether the commands in them are accepted. */
import type { Writable } from 'node:stream';
import { describe, expect, jest, test } from '@jest/globals';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import type { NodeStep, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../../core/cluster/operation/state.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { runAbandon } from '../../../plugin/operation/resume/run-abandon.ts';
import { printFailureDocument, reportUnfinished } from '../../../plugin/operation/report.ts';
import type { MergedOperation } from '../../../plugin/operation/resume/merged-operation.ts';
import { describeRollback } from '../../../plugin/operation/resume/roll-back.ts';
import { runResume } from '../../../plugin/operation/resume/run-resume.ts';
import { runRollback } from '../../../plugin/operation/resume/run-rollback.ts';
import { journalsOf, planOf } from '../../core/cluster/operation/plans.ts';
import { printedWay, printedWays } from '../../support/local/printed-ways.ts';
import { openScreen } from '../report/screen.ts';
import { agents, journals, mend, parts, plan, run, runUntilFailure, shutGate, spoil, until } from './gated-agents.ts';
import { snapshot } from './harmless-plans.ts';

const workloads = (...components: string[]) => components.map((component) => ({ by: 'process', component }) as const);
const controlPlane = workloads('kube-apiserver', 'kube-scheduler');
const stepByPhase: Readonly<Record<string, Step>> = {
  'stop-api': { kind: 'stop', workloads: controlPlane, graceSeconds: 0, startsAgain: true },
  'stop-etcd': { kind: 'stop', workloads: workloads('etcd'), graceSeconds: 0, startsAgain: true },
  exchange: { kind: 'exchange', places: { dataDir: '/data', besideData: '/beside' }, hadMember: true },
  'start-etcd': { kind: 'start', workloads: workloads('etcd') },
  'start-api': { kind: 'start', workloads: controlPlane },
};
const phaseNames = ['prepare', ...Object.keys(stepByPhase)];
const outline = planOf(...phaseNames.map((name, at) => `${name}${['', '!', '!', '!', '!', '!!'][at]}: n1 n2 n3`));
const restore: Plan = {
  ...outline,
  phases: outline.phases.map((phase) => ({
    ...phase,
    steps: phase.steps.map((step) => ({ ...step, does: stepByPhase[phase.name] ?? { kind: 'write' } })),
  })),
};

/** A journal in which the phases up to `last` are done, followed by `more`. */
const upTo = (last: string, ...more: string[]) =>
  [...phaseNames.slice(0, phaseNames.indexOf(last) + 1).map((name) => `${name} done`), ...more].join(', ');

/** @param words the journals of n1, n2 and n3. Nodes without one are silent. */
function restoreAt(...words: string[]): MergedOperation {
  const recordsByNode = journalsOf(Object.fromEntries(words.map((journal, at) => [`n${at + 1}`, journal])));
  const silent = new Failure({ reason: 'agent-silent', what: 'its agent does not answer' });
  return {
    plan: restore,
    plans: new Map(),
    journals: recordsByNode,
    state: operationStateOf(restore, recordsByNode),
    unreached: new Map(restore.nodes.slice(words.length).map((node) => [node, silent])),
    nodesWithoutRecord: [],
    open: words.length > 0,
  };
}
const everywhere = (journal: string) => restoreAt(journal, journal, journal);

const interrupt = new Failure({ reason: 'interrupted', what: 'interrupted', exit: 130 });

/** The advice at a terminal, with `$` for `kubectl etcd operation`. */
async function lastLines(operation: MergedOperation, cause = interrupt, goal: 'done' | 'rolled-back' = 'done') {
  const result = { end: 'stopped', phase: 'b', failure: failureToRecord(cause, 'n1'), served: false } as const;
  const { terminal } = openScreen({ terminals: ['stdin', 'stderr'] });
  const context = { ...agents.context(), terminal };
  const { failure } = await reportUnfinished(
    { operation, goal, result },
    { connection: await agents.connection(), context },
  );
  return failure?.next?.replaceAll('kubectl etcd operation', '$').split('\n');
}

const staysDown = 'what the operation has stopped stays down until you finish or undo it';
const bothWays = ['resume it: $ resume r-7kq2m', 'undo it: $ rollback r-7kq2m'];

describe('the last lines', () => {
  test.each<[string, MergedOperation, string[]]>([
    [
      'name what is down on each node',
      restoreAt(upTo('stop-etcd'), upTo('stop-api'), upTo('stop-api', 'stop-etcd failed')),
      [
        'down now: the API server, the scheduler and etcd on n1',
        'down now: the API server and the scheduler on n2, n3',
        'may be down: etcd on n3',
        staysDown,
        ...bothWays,
      ],
    ],
    [
      'leave out what runs again',
      everywhere(upTo('start-etcd')),
      ['down now: the API server and the scheduler on n1, n2, n3', staysDown, ...bothWays],
    ],
    [
      'say that there is no way back once an API server has started',
      restoreAt(upTo('start-api'), upTo('start-api'), upTo('start-etcd', 'start-api failed')),
      [
        'may be down: the API server and the scheduler on n3',
        staysDown,
        'resume it: $ resume r-7kq2m',
        'there is no way back: an API server may have served the new data',
      ],
    ],
    [
      'offer both ways with and without a silent node',
      restoreAt(upTo('prepare'), upTo('prepare')),
      [
        'no answer from n3, so what runs there is unknown',
        staysDown,
        'once n3 is back, resume it: $ resume r-7kq2m',
        'once n3 is back, undo it: $ rollback r-7kq2m',
        'if n3 is gone for good and powered off, resume it: $ resume r-7kq2m --dead n3',
        'if n3 is gone for good and powered off, undo it: $ rollback r-7kq2m --dead n3',
      ],
    ],
    [
      'offer no rollback if a silent node may have started its API server',
      restoreAt(upTo('start-etcd'), upTo('start-etcd')),
      [
        'down now: the API server and the scheduler on n1, n2',
        'no answer from n3, so what runs there is unknown',
        staysDown,
        'once n3 is back, resume it: $ resume r-7kq2m',
        'if n3 is gone for good and powered off, resume it: $ resume r-7kq2m --dead n3',
        'there may be no way back: an API server may have served the new data on n3',
      ],
    ],
  ])('%s', async (_, operation, expected) => {
    using _soonAfter = jest.spyOn(Date, 'now').mockReturnValue(Date.parse(operation.plan.createdAt) + 60_000);
    expect(await lastLines(operation)).toEqual(expected);
  });

  test('offer to continue a forced rollback with --force, and never to resume it', async () => {
    const lines = await lastLines(everywhere(upTo('start-api')), interrupt, 'rolled-back');
    expect(lines?.filter((line) => line.includes('$'))).toEqual(['finish undoing it: $ rollback r-7kq2m --force']);
  });

  test('offer no rollback if no node had data before', async () => {
    const rebuild = JSON.parse(JSON.stringify(restore).replaceAll('"hadMember":true', '"hadMember":false')) as Plan;
    expect((await lastLines({ ...everywhere(upTo('exchange')), plan: rebuild }))?.slice(-2)).toEqual([
      'resume it: $ resume r-7kq2m',
      'there is no way back: no node had data before',
    ]);
  });

  test.each([
    ['not-started', undefined, 'find the cause: kubectl etcd doctor'],
    ['not-started', advise`to retry: $ kubectl etcd operation resume`, 'find the cause: kubectl etcd doctor'],
    ['not-started', advise`look: $ df; then: $ kubectl etcd operation rollback; then try again`, 'look: df'],
    ['cluster-changed', 'run the command again', 'find the cause: kubectl etcd doctor'],
  ] as const)('keep only the advice of a step that helps to fix the cause: %s, %s', async (reason, next, expected) => {
    expect(await lastLines(everywhere(upTo('start-etcd')), new Failure({ reason, what: 'x', next }))).toEqual([
      expected,
      expect.stringMatching(/^down now/),
      staysDown,
      'once the cause is fixed, resume it: $ resume r-7kq2m',
      'undo it: $ rollback r-7kq2m',
    ]);
  });
});

test('a rollback lists what it will undo, last step first', () => {
  const { lines: text, stakes } = describeRollback(restoreAt(upTo('start-etcd'), upTo('exchange'), upTo('exchange')));
  expect(text.split('\n').slice(3, -2)).toEqual([
    '  1 start-etcd   n1         stop etcd',
    '  2 exchange     n1 n2 n3   put the old data back; keep the new data beside it',
    '  3 stop-etcd    n1 n2 n3   start etcd as before',
    '  4 stop-api     n1 n2 n3   start the API server and the scheduler as before',
    '  5 prepare      n1 n2 n3   remove the preparations',
  ]);
  expect(stakes).toMatchObject({ stops: 'etcd on n1', loses: expect.stringContaining('straight to etcd') });
});

test('a rollback loses nothing before etcd has started on the new data', () => {
  const operation = restoreAt(upTo('exchange'), upTo('exchange'), upTo('exchange'));
  expect(describeRollback(operation).stakes).toMatchObject({ loses: 'no data' });
});

/** Runs a printed command with exactly its flags. */
function follow([, command = '', id = '', ...words]: readonly string[]): Promise<number> {
  const valueOf = (flag: string) => (words.includes(flag) ? words[words.indexOf(flag) + 1] : undefined);
  const clusterName = valueOf('--cluster-name');
  const flags = {
    ...(clusterName !== undefined && { yes: words.includes('--yes'), clusterName }),
    dead: valueOf('--dead')?.split(',') ?? [],
  };
  const run = { resume: runResume, rollback: runRollback }[command] ?? runAbandon;
  return run({ ...parts(id), flags });
}

describe('after the coordinator has lost power', () => {
  /** Stops n1's agent in a step, so that the plugin takes over, and then stops waiting for it. */
  async function loseCoordinatorAt(gate: string): Promise<string> {
    agents.environment = {};
    const held = shutGate(gate);
    const interruption = new AbortController();
    const ended = runUntilFailure({ signal: interruption.signal });
    await until(() => agents.fetched.includes(gate));
    if (gate.endsWith('a')) await until(async () => (await journals())[2]?.endsWith('done a.n3') === true);
    await agents.stopOne('n1');
    if (!gate.startsWith('n1')) held.resolve(snapshot);
    mend(gate);
    interruption.abort(interrupt);
    const { exit, next = '' } = await ended;
    expect(exit).toBe(6);
    return next;
  }

  test.each([
    ['n1 a', 'resume', 'done'],
    ['n2 a', 'resume', 'done'],
    ['n2 a', 'rollback', 'withdrawn'],
    ['n1 b', 'resume', 'done'],
    ['n1 b', 'rollback', 'rolled-back'],
  ] as const)('in the step %s, the printed %s works once the node is back', async (gate, way, outcome) => {
    const advice = await loseCoordinatorAt(gate);
    await agents.startOne('n1');
    expect(await follow(printedWay(advice, way))).toBe(0);
    for (const journal of await journals()) expect(journal?.split(' ').at(-1)).toBe(outcome);
  });

  test('the printed rollback works without the node', async () => {
    expect(await follow(printedWay(await loseCoordinatorAt('n1 b'), 'rollback without'))).toBe(0);
    expect((await journals()).map((journal) => journal?.endsWith('rolled-back'))).toEqual([false, true, true]);
  });
});

describe('rolling back at once', () => {
  const isRolledBack = async () => (await journals()).every((journal) => journal?.endsWith('closed rolled-back'));

  test('--rollback-on-failure undoes a failed operation, and reports the cause with exit code 1', async () => {
    spoil('n3 c');
    const failure = await runUntilFailure({ onFailure: 'roll-back' });
    expect(failure).toMatchObject({ reason: 'stream-damaged', node: 'n3', exit: 1 });
    expect(printedWays(failure.next ?? '').size).toBe(0);
    expect(await isRolledBack()).toBe(true);
  });

  test('doctor --fix offers no rollback after a failure, because it chooses the next remedy', async () => {
    const { terminal } = openScreen({ terminals: ['stdin', 'stderr'] });
    spoil('n3 c');
    expect((await runUntilFailure({ terminal, onFailure: 'ask-if-interrupted' })).exit).toBe(6);
  });

  test('doctor --fix offers the rollback after Ctrl-C', async () => {
    const { terminal, written } = openScreen({ terminals: ['stdin', 'stderr'] });
    const interruption = new AbortController();
    const gate = shutGate('n1 b');
    const ended = runUntilFailure({ terminal, signal: interruption.signal, onFailure: 'ask-if-interrupted' });
    await until(() => agents.fetched.includes('n1 b'));
    interruption.abort(interrupt);
    gate.resolve(snapshot);
    await until(() => written.stderr.includes('to roll back now'));
    (terminal.input as unknown as Writable).write('demo\n');
    expect((await ended).exit).toBe(130);
    expect(await isRolledBack()).toBe(true);
  });

  test('a rollback mentions no fence if the operation stopped before setting it', async () => {
    const fence: NodeStep = { id: 'fence.n1', node: 'n1', does: { kind: 'fence', nodes: ['n4'], by: 'anna' } };
    const phases = plan.phases.map((phase) => (phase.name === 'd' ? { ...phase, steps: [fence] } : phase));
    spoil('n3 c');
    await expect(run({ ...plan, phases, leftOut: [{ node: 'n4', declaredDead: true }] })).rejects.toMatchObject({
      exit: 6,
    });
    expect(await runRollback(parts(plan.id))).toBe(0);
    expect(agents.screen.written.stderr).not.toContain('no longer fenced');
  });
});

test("-o json has the state, the error, and commands with the user's connection flags", async () => {
  spoil('n2 b');
  const { terminal, written } = agents.screen;
  terminal.runningCommand = { args: ['restore'], connection: [['--ssh', 'root@n1']] };
  printFailureDocument(await runUntilFailure(), 'json', terminal);
  await terminal.flush();
  expect(JSON.parse(written.stdout)).toMatchObject({
    operation: 'r-2222',
    outcome: 'stopped',
    phase: 'b',
    error: { reason: 'stream-damaged', node: 'n2' },
    ways: [
      {
        action: 'resume',
        when: 'once the cause is fixed',
        command: 'kubectl etcd operation resume r-2222 --ssh root@n1',
      },
      {
        action: 'rollback',
        when: null,
        command: expect.stringMatching(/r-2222 --yes --cluster-name demo --ssh root@n1$/),
      },
    ],
  });
});
