/** Operations that a node coordinates, on real agents with harmless steps. */
import { beforeEach, describe, expect, test } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { assertCallerAuthorized } from '../../../core/api/server/permissions.ts';
import { coordinateOperation, type CoordinatorContext } from '../../../core/api/coordination/coordinate.ts';
import { claimOperationOnNodes } from '../../../core/api/coordination/requests.ts';
import { coordinatorApi, operationApi } from '../../../core/api/routes/operations.ts';
import { Failure, catchFailure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { Phase, Step } from '../../../core/cluster/operation/plan.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import type { CommandContext } from '../../../plugin/connect/context.ts';
import { fetchMergedOperation, describeOperationState } from '../../../plugin/operation/resume/merged-operation.ts';
import { runResume } from '../../../plugin/operation/resume/run-resume.ts';
import { runRollback } from '../../../plugin/operation/resume/run-rollback.ts';
import { runOperation, type RunOperationOptions } from '../../../plugin/operation/run-operation.ts';
import { agentConnectionsOf } from '../../../plugin/operation/session.ts';
import { assumeReviewed } from '../../../plugin/safety/review.ts';
import {
  journals,
  parts,
  plan,
  runUntilFailure,
  shutGate,
  signal,
  spoil,
  takeUpAll,
  until,
  agents,
} from './gated-agents.ts';
import { snapshot } from './harmless-plans.ts';

beforeEach(() => {
  agents.environment = {};
});

const state = async () =>
  describeOperationState(await fetchMergedOperation(await agents.connection(), plan.id, signal));
const untilState = (text: RegExp) => until(async () => text.test(await state()));
const everyStep = ['n1 a', 'n1 b', 'n1 c', 'n1 d', 'n2 a', 'n2 b', 'n3 a', 'n3 c'];

/** Starts the operation, and holds it in the step `gate`. */
async function startUntil(
  gate: string,
  more: Partial<RunOperationOptions> & Pick<CommandContext, 'onFailure'> = {},
  way = (direct: ClusterConnection) => direct,
) {
  const held = shutGate(gate);
  const direct = await agents.connection();
  const streams: Duplex[] = [];
  let isOnline = true;
  const open: ClusterConnection['open'] = async (node, wanted) => {
    if (!isOnline) throw new Failure({ reason: 'agent-unreachable', what: 'no network' });
    const stream = await direct.open(node, wanted);
    streams.push(stream);
    return stream;
  };
  const interrupted = new AbortController();
  const context = { ...agents.context(interrupted.signal), onFailure: more.onFailure };
  const ended = catchFailure(
    runOperation({
      connection: way({ ...direct, open }),
      context,
      format: 'table',
      ...more,
      plan: assumeReviewed(more.plan ?? plan),
    }),
  );
  await until(() => agents.fetched.includes(gate));
  return {
    ended,
    release: () => held.resolve(snapshot),
    send: (cause: NodeJS.Signals) =>
      interrupted.abort(new Failure({ reason: 'interrupted', what: 'interrupted', exit: 130, cause })),
    setOnline: (wanted: boolean) => {
      isOnline = wanted;
      for (const stream of streams.splice(0)) stream.destroy();
    },
  };
}

describe('without the plugin', () => {
  test('the operation finishes, and the plugin reports it when it reconnects', async () => {
    const { ended, release, setOnline } = await startUntil('n2 a');
    setOnline(false);
    release();
    await untilState(/^done$/);
    setOnline(true);
    expect(await ended).toBe(0);
    expect(agents.fetched.toSorted()).toEqual(everyStep);
  });

  test('a failure before the first stop is withdrawn', async () => {
    spoil('n3 a');
    const { ended, release, setOnline } = await startUntil('n2 a');
    setOnline(false);
    release();
    await untilState(/^withdrawn$/);
    setOnline(true);
    expect(await ended).toMatchObject({ exit: 5, node: 'n3' });
  });

  test('a closed terminal stops nothing, and resume follows the running operation', async () => {
    const { ended, release, send } = await startUntil('n2 a');
    send('SIGHUP');
    expect(await ended).toMatchObject({ reason: 'not-followed', exit: 6 });
    expect(await ended).toMatchObject({ next: expect.stringContaining(`operation resume ${plan.id}`) as unknown });
    expect(agents.screen.written.stderr).not.toContain('asking the nodes');
    expect(await state()).toBe('running a, coordinated by n1');
    const resumed = runResume(parts(plan.id));
    await until(() => agents.screen.written.stderr.includes('following it'));
    release();
    expect(await resumed).toBe(0);
    expect(agents.fetched.toSorted()).toEqual(everyStep);
  });

  test.each([
    ['continues after a quick restart', 0, /^done$/],
    ['waits for resume after a long absence', 3_600_000, /^stopped in c/],
  ])('the coordinating agent %s', async (_, awayMs, expected) => {
    const { ended, release, send } = await startUntil('n2 b');
    send('SIGHUP');
    await ended;
    await agents.stopOne('n1');
    release();
    const file = join(agents.store('n1').folderOf(plan.id), 'job.json');
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), aliveAtMs: Date.now() - awayMs }));
    await agents.startOne('n1');
    await untilState(expected);
    expect(agents.fetched.includes('n3 c')).toBe(awayMs === 0);
  });
});

describe('with --yes', () => {
  const unattended = { onFailure: 'unattended' } as const;

  test('SIGTERM ends the command, and the nodes finish the operation', async () => {
    const { ended, release, send } = await startUntil('n2 b', unattended);
    send('SIGTERM');
    expect(await ended).toMatchObject({ reason: 'not-followed', exit: 6 });
    release();
    await untilState(/^done$/);
  });

  test('the nodes may roll back a new operation by themselves, but not one that is resumed half-way', async () => {
    const mayRollBackAt = async (gate: string, start: () => Promise<unknown>) => {
      const held = shutGate(gate);
      agents.fetched.length = 0;
      const ended = catchFailure(start());
      await until(() => agents.fetched.includes(gate));
      const job = readFileSync(join(agents.store('n1').folderOf(plan.id), 'job.json'), 'utf8');
      held.resolve(Buffer.from('another file'));
      await ended;
      return job.includes('"isUnattended":true');
    };
    expect(await mayRollBackAt('n3 c', () => runUntilFailure(unattended))).toBe(true);
    const resume = () => runResume({ ...parts(plan.id), context: { ...agents.context(), ...unattended } });
    expect(await mayRollBackAt('n3 c', resume)).toBe(false);
  });

  test.each([
    ['finishes an operation that may have stopped something', 'n2 b', 'done'],
    ['withdraws an operation that has stopped nothing', 'n2 a', 'withdrawn'],
  ])('after SIGTERM, a plugin that coordinates %s', async (_, gate, outcome) => {
    agents.environment = { KUBECTL_ETCD_COORDINATOR: 'plugin' };
    const { ended, release, send } = await startUntil(gate, unattended);
    send('SIGTERM');
    release();
    await ended;
    expect(await state()).toBe(outcome);
  });

  test.each(['stay', 'roll-back'] as const)(
    'SIGTERM stops the operation if the user has chosen to %s',
    async (onFailure) => {
      const { ended, release, send } = await startUntil('n2 b', { onFailure });
      send('SIGTERM');
      await untilState(/^stopped in b/);
      release();
      expect(await ended).toMatchObject({ exit: onFailure === 'stay' ? 6 : 130 });
    },
  );
});

describe('Ctrl-C', () => {
  test('lets running steps finish, and holds even if the agent restarts', async () => {
    const { ended, release, send } = await startUntil('n2 b');
    send('SIGINT');
    await untilState(/^stopped in b/);
    release();
    expect(await ended).toMatchObject({ reason: 'interrupted', exit: 6 });
    await agents.stopOne('n1');
    await agents.startOne('n1');
    expect(await state()).toMatch(/^stopped in c/);
    expect(await runResume(parts(plan.id))).toBe(0);
  });

  test('holds if the coordinator is away and then comes back', async () => {
    const { ended, release, send } = await startUntil('n2 b');
    await agents.stopOne('n1');
    send('SIGINT');
    expect(await ended).toMatchObject({ reason: 'interrupted', exit: 6 });
    release();
    await agents.startOne('n1');
    await untilState(/^stopped in c/);
    expect(agents.fetched).not.toContain('n1 c');
  });

  test("doesn't claim to have stopped an operation that it can't reach", async () => {
    const { ended, release, send, setOnline } = await startUntil('n2 b');
    setOnline(false);
    send('SIGINT');
    expect(await ended).toMatchObject({ reason: 'not-followed', exit: 6 });
    release();
    await untilState(/^done$/);
  });
});

describe('through the API server alone', () => {
  const way = ({ cluster, nodes, open }: ClusterConnection): ClusterConnection => ({
    route: 'api-server',
    cluster,
    nodes,
    open,
    hasOnlyApiServer: true,
  });

  test('Ctrl-C before the first stop withdraws the operation', async () => {
    const { ended, release, send } = await startUntil('n2 a', {}, way);
    send('SIGINT');
    await untilState(/^begun/);
    release();
    expect(await ended).toMatchObject({ exit: 130 });
    expect(await state()).toBe('withdrawn');
  });

  test('Ctrl-C after the first stop lets the operation finish', async () => {
    const { ended, release, send } = await startUntil('n2 b', {}, way);
    send('SIGINT');
    expect(await ended).toMatchObject({ reason: 'not-followed' });
    release();
    await untilState(/^done$/);
  });

  test('a rollback is refused while a node coordinates', async () => {
    const { ended, release } = await startUntil('n2 b', {}, way);
    const open = async () => way(await agents.connection());
    await expect(runRollback({ ...parts(plan.id), open })).rejects.toMatchObject({ reason: 'no-way-past-api-server' });
    release();
    expect(await ended).toBe(0);
  });

  test('does not start unless a node can coordinate the operation', async () => {
    agents.closedToPeers.add('n3');
    const connection = way(await agents.connection());
    await expect(
      runOperation({ connection, plan: assumeReviewed(plan), context: agents.context(), format: 'table' }),
    ).rejects.toMatchObject({
      reason: 'no-way-past-api-server',
      why: 'the nodes cannot finish the operation on their own (n1 cannot reach the agent on n3)',
    });
    expect(await journals()).toEqual([undefined, undefined, undefined]);
  });
});

describe('one coordinator at a time', () => {
  test('a node refuses the steps of a replaced coordinator, also after a restart', async () => {
    const { ended, release } = await startUntil('n2 b');
    await claimOperationOnNodes(agentConnectionsOf(await agents.connection()), {
      plan,
      nodes: ['n3'],
      goal: 'done',
      claim: { term: 9, by: 'ben' },
    });
    await agents.stopOne('n3');
    await agents.startOne('n3');
    release();
    expect(await ended).toMatchObject({ reason: 'taken-over', exit: 6 });
    expect(agents.fetched.filter((step) => step.endsWith(' c'))).toEqual([]);
    const stale = operationApi.applyStep.request({
      params: { id: plan.id, step: 'c.n3' },
      query: { claim: { term: 2, by: 'n1' } },
      body: {},
    });
    await expect(
      Array.fromAsync(agentConnectionsOf(await agents.connection()).stream('n3', stale, signal)),
    ).rejects.toMatchObject({ reason: 'taken-over' });
  });

  test("a plugin that reconnects doesn't mistake a finished rollback for its own success", async () => {
    spoil('n3 c');
    const { ended, release, setOnline } = await startUntil('n2 b');
    setOnline(false);
    release();
    await untilState(/^stopped in c/);
    expect(await runRollback(parts(plan.id))).toBe(0);
    setOnline(true);
    expect(await ended).toMatchObject({ reason: 'taken-over', exit: 6 });
  });

  test('a rollback takes the operation from its coordinator, and a late resume cannot take it back', async () => {
    const { ended, release } = await startUntil('n2 b');
    const back = runRollback(parts(plan.id));
    await until(async () => (await journals()).filter((text) => text?.includes('turned back') === true).length === 2);
    const late = { plan, nodes: ['n1'], goal: 'done', claim: { term: 9, by: 'ben' } } as const;
    expect((await claimOperationOnNodes(agentConnectionsOf(await agents.connection()), late)).objection?.reason).toBe(
      'being-rolled-back',
    );
    release();
    expect(await back).toBe(0);
    expect(await ended).toMatchObject({ exit: 6 });
    expect(await state()).toBe('rolled-back');
  });
});

describe("the plugin's checks before the first stop still count", () => {
  test('when the cluster was written to', async () => {
    const beforeStopping = () => Promise.reject(refusalFailure({ reason: 'cluster-changed', what: 'written to' }));
    const { ended, release } = await startUntil('n2 a', { beforeStopping });
    release();
    expect(await ended).toMatchObject({ reason: 'cluster-changed', exit: 5 });
    expect(await state()).toBe('withdrawn');
  });

  test('when a dead node answers only the plugin', async () => {
    agents.closedToPeers.add('n3');
    const silent = { node: 'n1', assumes: { that: 'silent' as const, nodes: [{ node: 'n3', urls: [] }] } };
    const phases = plan.phases.map((phase) => ({
      ...phase,
      steps: phase.steps.filter(({ node }) => node !== 'n3'),
      assumes: phase.name === 'b' ? [silent] : [],
    }));
    const { ended, release } = await startUntil('n2 a', { plan: { ...plan, nodes: ['n1', 'n2'], phases } });
    expect(await state()).toContain('coordinated by n1');
    release();
    expect(await ended).toMatchObject({ exit: 5, why: expect.stringContaining('its agent still answers') });
  });
});

describe("the coordinator's own checks", () => {
  const refuse = () => Promise.reject(refusalFailure({ reason: 'no-room', what: 'refused' }));
  const pass = () => Promise.resolve();
  const removal: Step = { kind: 'member-remove', member: { id: 'a4', name: 'n4', peerUrls: [] } };

  /** Coordinates the plan, after changing its phase `c`. */
  async function coordinate(more: Partial<CoordinatorContext>, c: Partial<Phase> = {}) {
    const changed = { ...plan, phases: plan.phases.map((phase) => (phase.name === 'c' ? { ...phase, ...c } : phase)) };
    await takeUpAll(changed);
    return await coordinateOperation({
      agents: agentConnectionsOf(await agents.connection()),
      plan: changed,
      nodes: plan.nodes,
      goal: 'done',
      states: new Map(),
      claim: { term: 1, by: 'anna' },
      emit: () => undefined,
      requireNeeds: pass,
      askPlugin: pass,
      signal,
      ...more,
    });
  }

  test.each<[string, Partial<CoordinatorContext>]>([
    [
      'the last step lacks a prerequisite',
      { requireNeeds: (steps) => (steps.at(-1)?.id === 'd.n1' ? refuse() : pass()) },
    ],
    ['it cannot confirm that it still coordinates', { assertCoordinating: refuse }],
  ])('withdraws before the first change if %s', async (_, more) => {
    expect(await coordinate(more)).toMatchObject({ end: 'withdrawn', failure: { what: 'refused' } });
    expect(agents.fetched.toSorted()).toEqual(['n1 a', 'n2 a', 'n3 a']);
  });

  test('checks the prerequisites again before it removes a member', async () => {
    const requireNeeds = () => (agents.fetched.includes('n1 b') ? refuse() : pass());
    const result = await coordinate({ requireNeeds }, { steps: [{ id: 'c.n1', node: 'n1', does: removal }] });
    expect(result).toMatchObject({ end: 'stopped', phase: 'c', failure: { what: 'refused' } });
  });

  test("doesn't withdraw while a silent node may have gone further", async () => {
    const requireNeeds = () => agents.stopOne('n3').then(refuse);
    expect(await coordinate({ requireNeeds })).toMatchObject({ end: 'stopped' });
  });

  test("doesn't withdraw during the preparation if the silent node was coordinating", async () => {
    const prepareStep = () => agents.stopOne('n3').then(refuse);
    expect(await coordinate({ prepareStep, mayBeBehind: true })).toMatchObject({ end: 'stopped' });
  });

  test('leaves the later nodes alone once a node fails in an `inTurn` phase', async () => {
    spoil('n1 c');
    expect(await coordinate({}, { inTurn: true })).toMatchObject({ end: 'stopped', phase: 'c' });
    expect(agents.fetched).not.toContain('n3 c');
  });
});

test.each(['read-only', 'backup'] as const)('the role %s cannot coordinate, stop or follow an operation', (role) => {
  const caller = { by: 'network', role, name: 'ben', serial: '1', expiresAtMs: Infinity } as const;
  const paths = Object.values(coordinatorApi).map(({ path }) => path.replace(':id', plan.id));
  for (const path of paths) {
    for (const method of ['GET', 'POST']) {
      expect(() => assertCallerAuthorized(caller, method, path)).toThrow('does not allow');
    }
  }
});
