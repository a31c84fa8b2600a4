/**
 * Runs operations against the agent's real routes over HTTP/2: barriers, interruption, resume and rollback.
 */
import { renameSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, jest, test } from '@jest/globals';
import type { Phase, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { runAbandon } from '../../../plugin/operation/resume/run-abandon.ts';
import { executeOperation } from '../../../plugin/operation/coordination/execute-operation.ts';
import { fetchMergedOperation } from '../../../plugin/operation/resume/merged-operation.ts';
import { runResume } from '../../../plugin/operation/resume/run-resume.ts';
import { runRollback } from '../../../plugin/operation/resume/run-rollback.ts';
import { closeOperationOnAgents, openOperationOnAgents, startRollback } from '../../../plugin/operation/session.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import {
  signal,
  plan,
  other,
  agents,
  shutGate,
  spoil,
  mend,
  until,
  journals,
  run,
  parts,
  takeUpAll,
} from './gated-agents.ts';
import { planWith, snapshot, step } from './harmless-plans.ts';

describe('running an operation', () => {
  test('finishes each phase on all nodes before starting the next', async () => {
    const slow = shutGate('n2 a');
    const ended = run();
    await until(() => agents.fetched.length === 3);
    await sleep(200);
    expect([...agents.fetched].sort()).toEqual(['n1 a', 'n2 a', 'n3 a']);
    slow.resolve(snapshot);
    expect(await ended).toBe(0);
    const order = agents.fetched.map((each) => each.split(' ')[1]).join('');
    expect(order).toBe('aaabbccd');
    expect(await journals()).toEqual([
      'begun a.n1, done a.n1, begun b.n1, done b.n1, begun c.n1, done c.n1, begun d.n1, done d.n1, closed done',
      'begun a.n2, done a.n2, begun b.n2, done b.n2, closed done',
      'begun a.n3, done a.n3, begun c.n3, done c.n3, closed done',
    ]);
  });

  test('reruns a step without prompting when its agent dies and restarts', async () => {
    shutGate('n2 a');
    const ended = run();
    await until(() => agents.fetched.includes('n2 a'));
    await agents.stopOne('n2');
    mend('n2 a');
    await sleep(300);
    await agents.startOne('n2');
    expect(await ended).toBe(0);
    expect((await journals())[1]).toBe('begun a.n2, begun a.n2, done a.n2, begun b.n2, done b.n2, closed done');
  });

  test('stops waiting for a silent agent on Ctrl-C, and says how to resume', async () => {
    shutGate('n2 b');
    const interrupted = new AbortController();
    const ended = run(plan, interrupted.signal);
    ended.catch(() => undefined);
    await until(() => agents.fetched.includes('n2 b'));
    await agents.stopOne('n2');
    // Progress is logged only once a phase has taken five seconds.
    const now = performance.now.bind(performance);
    using _clock = jest.spyOn(performance, 'now').mockImplementation(() => now() + 5_000);
    await until(() => agents.screen.written.stderr.includes('waiting for it'));
    interrupted.abort(new Error('interrupted'));
    await expect(ended).rejects.toMatchObject({
      exit: 6,
      node: 'n2',
      next: expect.stringContaining('once n2 is back, resume it: kubectl etcd operation resume r-2222') as unknown,
    });
    // This timeout is shorter than the 40 s wait for a lost agent, so the test fails if Ctrl-C doesn't end that wait.
  }, 35_000);

  test('lets running steps finish on Ctrl-C, and starts no new ones', async () => {
    const slow = shutGate('n1 b');
    const interrupted = new AbortController();
    const ended = run(plan, interrupted.signal);
    ended.catch(() => undefined);
    await until(() => agents.fetched.includes('n1 b') && agents.fetched.includes('n2 b'));
    interrupted.abort(new Error('interrupted'));
    await sleep(100);
    expect(agents.screen.written.stderr).toMatch(
      /^interrupted: asking the nodes to stop before the next step.*may then continue or stay open\. To see how far it got: kubectl etcd operation show r-2222$/m,
    );
    slow.resolve(snapshot);
    await expect(ended).rejects.toMatchObject({ exit: 6 });
    expect(await journals()).toEqual([
      'begun a.n1, done a.n1, begun b.n1, done b.n1',
      'begun a.n2, done a.n2, begun b.n2, done b.n2',
      'begun a.n3, done a.n3',
    ]);
  });
});

describe('an operation that stopped half-way', () => {
  test('is withdrawn from all nodes if no node has been changed yet', async () => {
    spoil('n2 a');
    await expect(run()).rejects.toMatchObject({
      reason: 'stream-damaged',
      node: 'n2',
      exit: 5,
      next: expect.stringMatching(/^nothing was stopped; the preparations were removed\n/) as unknown,
    });
    expect(await journals()).toEqual([
      'begun a.n1, done a.n1, undoing a.n1, undone a.n1, closed withdrawn',
      'begun a.n2, failed a.n2, undoing a.n2, undone a.n2, closed withdrawn',
      'begun a.n3, done a.n3, undoing a.n3, undone a.n3, closed withdrawn',
    ]);
  });

  test('stays open once a node has been changed, says how to continue, and resumes where it stopped', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({
      reason: 'stopped-half-way',
      node: 'n2',
      exit: 6,
      next: expect.stringContaining(
        'kubectl etcd operation resume r-2222\nundo it: kubectl etcd operation rollback r-2222',
      ) as unknown,
    });
    for (const node of agents.nodes) expect((await agents.store(node).open())?.plan.id).toBe(plan.id);
    mend('n2 b');
    agents.fetched.length = 0;
    expect(await runResume(parts(plan.id))).toBe(0);
    expect(agents.fetched[0]).toBe('n2 b');
    expect([...agents.fetched].sort()).toEqual(['n1 c', 'n1 d', 'n2 b', 'n3 c']);
  });

  test('rolls back its phases in reverse order, skips steps that never began, and is then closed', async () => {
    spoil('n3 c');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    expect(await runRollback(parts(plan.id))).toBe(0);
    expect(await journals()).toEqual([
      'begun a.n1, done a.n1, begun b.n1, done b.n1, begun c.n1, done c.n1, turned back, undoing c.n1, undone c.n1, undoing b.n1, undone b.n1, undoing a.n1, undone a.n1, closed rolled-back',
      'begun a.n2, done a.n2, begun b.n2, done b.n2, turned back, undoing b.n2, undone b.n2, undoing a.n2, undone a.n2, closed rolled-back',
      'begun a.n3, done a.n3, begun c.n3, failed c.n3, turned back, undoing c.n3, undone c.n3, undoing a.n3, undone a.n3, closed rolled-back',
    ]);
    await expect(runResume(parts(plan.id))).rejects.toMatchObject({ reason: 'operation-closed', exit: 5 });
  });

  test("runs a node's steps within a phase in order, and undoes them in reverse", async () => {
    const both: Phase = { name: 'b', what: 'b', touches: true, steps: [step('b', 'n1'), step('c', 'n1')] };
    const two: Plan = { ...plan, phases: [both, { name: 'd', what: 'd', touches: true, steps: [step('d', 'n1')] }] };
    spoil('n1 d');
    await expect(run(two)).rejects.toMatchObject({ exit: 6 });
    expect(agents.fetched).toEqual(['n1 b', 'n1 c', 'n1 d']);
    expect(await runRollback(parts(two.id))).toBe(0);
    const undone = (await agents.journal('n1', two))?.match(/undone \S+(?=,)/g);
    expect(undone).toEqual(['undone d.n1', 'undone c.n1', 'undone b.n1']);
  });

  test('refuses rollback once an API server may have served the new data', async () => {
    spoil('n1 d');
    await expect(run()).rejects.toMatchObject({ exit: 6, next: expect.not.stringContaining('undo it') as unknown });
    await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'already-served', exit: 5 });
    expect((await journals())[0]).toMatch(/failed d\.n1$/);
  });

  test('refuses resume and rollback while a needed node is unreachable', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    const before = await journals();
    await agents.stopOne('n3');
    for (const again of [runResume, runRollback]) {
      await expect(again(parts(plan.id))).rejects.toMatchObject({ reason: 'node-not-reached', node: 'n3', exit: 5 });
    }
    expect(await journals()).toEqual(before);
    await agents.startOne('n3');
    mend('n2 b');
    expect(await runResume(parts(plan.id))).toBe(0);
  });

  test('can be resumed while a node with no steps is unreachable; a second resume closes it on that node', async () => {
    const mostly = planWith('r-4444', 'a: n1 n2', 'b!: n1', 'c!!: n2');
    spoil('n1 b');
    await expect(run(mostly)).rejects.toMatchObject({ exit: 6 });
    await agents.stopOne('n3');
    mend('n1 b');
    expect(await runResume(parts(mostly.id))).toBe(0);
    expect((await journals(mostly)).map((journal) => journal?.endsWith('closed done'))).toEqual([true, true, false]);
    expect(agents.screen.written.stderr).toContain('n3 cannot be reached');
    await agents.startOne('n3');
    expect(await runResume(parts(mostly.id))).toBe(0);
    expect(await agents.journal('n3', mostly)).toBe('closed done');
    // Waiting for the unreachable node takes about 20 s.
  }, 60_000);

  test('rolls back without an unreachable node whose steps never began', async () => {
    const mostly = planWith('r-5555', 'a: n1 n2', 'b!: n1', 'c!!: n3');
    spoil('n1 b');
    await expect(run(mostly)).rejects.toMatchObject({ exit: 6 });
    await agents.stopOne('n3');
    mend('n1 b');
    await expect(runResume(parts(mostly.id))).rejects.toMatchObject({ reason: 'node-not-reached', node: 'n3' });
    expect(await runRollback(parts(mostly.id))).toBe(0);
    expect((await journals(mostly)).map((journal) => journal?.endsWith('closed rolled-back'))).toEqual([
      true,
      true,
      false,
    ]);
    await agents.startOne('n3');
    expect(await runRollback(parts(mostly.id))).toBe(0);
    expect(await agents.journal('n3', mostly)).toBe('turned back, closed rolled-back');
  });

  test('rolls back without a node declared dead, and rolls that node back when it returns', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    await agents.stopOne('n3');
    const without = { ...parts(plan.id), flags: { yes: true, clusterName: 'demo', dead: ['n3'] } };
    await expect(runRollback({ ...without, flags: { ...without.flags, dead: ['n2'] } })).rejects.toMatchObject({
      reason: 'dead-node-answers',
      node: 'n2',
      exit: 5,
    });
    await expect(runResume({ ...parts(plan.id), flags: { dead: ['n9'] } })).rejects.toMatchObject({ exit: 2 });
    expect(await runRollback(without)).toBe(0);
    expect((await journals()).map((journal) => journal?.endsWith('closed rolled-back'))).toEqual([true, true, false]);
    await agents.startOne('n3');
    expect(await runRollback(parts(plan.id))).toBe(0);
    expect((await journals())[2]).toBe(
      'begun a.n3, done a.n3, turned back, undoing a.n3, undone a.n3, closed rolled-back',
    );
  });

  test('stays open if a node has lost its record of the operation and refuses to reopen it', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    const folder = agents.store('n3').folderOf(plan.id);
    renameSync(folder, join(agents.folder, 'away'));
    await openOperationOnAgents(await agents.connection(), other, { nodes: ['n3'], by: 'ben', signal });
    const before = await journals();
    for (const again of [runResume, runRollback]) {
      await expect(again(parts(plan.id))).rejects.toMatchObject({ reason: 'operation-open', node: 'n3' });
    }
    expect(await journals()).toEqual(before);
  });

  test('is closed on the remaining nodes without repeating steps if it had already finished', async () => {
    await takeUpAll(plan);
    for (const { id, node } of plan.phases.flatMap(({ steps }) => steps)) {
      for (const event of ['begun', 'done'] as const) {
        await agents.store(node).append(plan.id, { event, step: id, at: plan.createdAt, tookMs: 1 });
      }
    }
    await agents.store('n1').append(plan.id, { event: 'closed', at: plan.createdAt, outcome: 'done', by: 'anna' });
    expect(await runResume(parts(plan.id))).toBe(0);
    expect(agents.fetched).toEqual([]);
    for (const journal of await journals()) expect(journal?.match(/closed done/g)).toHaveLength(1);
  });

  test('continues an interrupted rollback without undoing any step twice', async () => {
    spoil('n3 c');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    const { state } = await fetchMergedOperation(await agents.connection(), plan.id, signal);
    // The plugin dies after undoing one phase.
    const [, , c] = plan.phases;
    await executeOperation(
      {
        connection: await agents.connection(),
        context: agents.context(),
        states: state.steps,
        plan: { ...plan, phases: c === undefined ? [] : [c] },
      },
      { goal: 'rolled-back', nodes: plan.nodes },
    );
    await expect(runResume(parts(plan.id))).rejects.toMatchObject({ reason: 'being-rolled-back', exit: 5 });
    expect(await runRollback(parts(plan.id))).toBe(0);
    for (const journal of await journals()) {
      expect(journal).toMatch(/closed rolled-back$/);
      const undone = journal?.match(/undone \S+/g) ?? [];
      expect(new Set(undone).size).toBe(undone.length);
    }
  });

  test('switches all nodes to rollback before undoing anything, if another plugin is still running the operation', async () => {
    const slow = shutGate('n1 b');
    const forward = run();
    forward.catch(() => undefined);
    await until(async () => (await journals())[1]?.endsWith('done b.n2') === true);
    const back = runRollback(parts(plan.id));
    back.catch(() => undefined);
    await until(async () => (await journals())[1]?.endsWith('turned back') === true);
    expect((await journals()).join()).not.toContain('undo');
    slow.resolve(snapshot);
    await expect(forward).rejects.toMatchObject({ exit: 6 });
    expect(await back).toBe(0);
    for (const journal of await journals()) expect(journal).toMatch(/turned back, undoing .* closed rolled-back$/);
  });

  test('refuses rollback if the new data was served while the prompt was open', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    const connection = await agents.connection();
    const at = plan.createdAt;
    await agents.store('n1').append(plan.id, { event: 'begun', step: 'd.n1', at });
    await expect(
      startRollback(connection, plan, { nodes: plan.nodes, by: 'anna', force: false, signal }),
    ).rejects.toMatchObject({ reason: 'already-served', node: 'n1', exit: 5 });
    // The refused rollback leaves the other nodes ready for a resume.
    expect((await journals()).map((journal) => journal?.split(', ').at(-1))).toEqual([
      'begun d.n1',
      'turned on',
      'turned on',
    ]);
    mend('n2 b');
    expect(await runResume(parts(plan.id))).toBe(0);
  });

  test('if nothing was stopped yet, is resumed only by a user who confirms, and is discarded without a prompt', async () => {
    await takeUpAll({ ...plan, createdAt: new Date().toISOString() });
    await expect(runResume({ ...parts(plan.id), flags: {} })).rejects.toMatchObject({ reason: 'not-confirmed' });
    expect(agents.screen.written.stderr).toContain('anything written since then will be lost');
    const asDoctor = { ...parts(plan.id), consent: { isStrict: true } };
    await expect(runResume(asDoctor)).rejects.toMatchObject({
      reason: 'nothing-to-resume',
      exit: 5,
      next: expect.stringContaining(`discard it: kubectl etcd operation rollback ${plan.id}`) as unknown,
    });
    const chosenByDoctor = { ...parts(plan.id), flags: {}, consent: { isAutomatic: true } };
    await expect(runRollback(chosenByDoctor)).rejects.toMatchObject({ reason: 'not-confirmed' });
    expect(await runRollback({ ...parts(plan.id), flags: {} })).toBe(0);
    for (const journal of await journals()) expect(journal).toBe('turned back, closed withdrawn');
  });

  test("can't be resumed if the snapshot was never uploaded", async () => {
    await takeUpAll({ ...planOf('stage: n1', 'stop!: n1'), id: plan.id, createdAt: new Date().toISOString() });
    await expect(runResume(parts(plan.id))).rejects.toMatchObject({ reason: 'nothing-to-resume', exit: 5 });
  });

  test('refuses to close with an outcome that contradicts the journal', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    for (const outcome of ['done', 'withdrawn', 'rolled-back'] as const) {
      const failures = await closeOperationOnAgents(await agents.connection(), plan, ['n1', 'n2'], outcome, 'anna');
      expect([...failures.keys()].sort()).toEqual(['n1', 'n2']);
    }
    for (const node of agents.nodes) expect(await agents.store(node).open()).toBeDefined();
  });

  test('lets a running step finish when abandoned, then closes on all nodes', async () => {
    const slow = shutGate('n1 b');
    const forward = run();
    forward.catch(() => undefined);
    await until(() => agents.fetched.includes('n1 b'));
    const given = runAbandon(parts(plan.id));
    await until(async () => (await journals())[2]?.endsWith('turned back') === true);
    slow.resolve(snapshot);
    expect(await given).toBe(0);
    await expect(forward).rejects.toThrow();
    for (const journal of await journals()) expect(journal).toMatch(/closed abandoned$/);
  });

  test('closes an abandoned operation without undoing anything', async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    expect(await runAbandon(parts(plan.id))).toBe(0);
    for (const journal of await journals()) expect(journal).toMatch(/^(?!.*undo).*closed abandoned$/);
    expect(await run(other)).toBe(0);
  });

  test('refuses a rollback that would start an empty cluster, because no node had data', async () => {
    const does: Step = { kind: 'exchange', places: { dataDir: '/data', besideData: '/beside' }, hadMember: false };
    const exchange: Phase = { name: 'exchange', what: 'exchange', steps: [{ id: 'exchange.n1', node: 'n1', does }] };
    spoil('n2 b');
    await expect(run({ ...plan, phases: [...plan.phases, exchange] })).rejects.toMatchObject({ exit: 6 });
    const before = await journals();
    await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'nothing-before' });
    expect(await journals()).toEqual(before);
  });

  test("requires the cluster's name to resume a restore that would now lose later writes", async () => {
    const does: Step = {
      kind: 'stop',
      workloads: [{ by: 'process', component: 'etcd' }],
      graceSeconds: 1,
      startsAgain: true,
    };
    const stop: Phase = { name: 'stop', what: 'stop', steps: [{ id: 'stop.n1', node: 'n1', does }] };
    spoil('n2 b');
    await expect(run({ ...plan, phases: [...plan.phases, stop] })).rejects.toMatchObject({ exit: 6 });
    const before = await journals();
    using _anHourLater = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 3_600_000);
    await expect(runResume({ ...parts(plan.id), flags: {} })).rejects.toMatchObject({ reason: 'not-confirmed' });
    expect(await journals()).toEqual(before);
  });

  test("requires the cluster's name to abandon or roll back", async () => {
    spoil('n2 b');
    await expect(run()).rejects.toMatchObject({ exit: 6 });
    const before = await journals();
    for (const flags of [{}, { yes: true, clusterName: 'prod' }]) {
      for (const command of [runAbandon, runRollback]) {
        await expect(command({ ...parts(plan.id), flags })).rejects.toMatchObject({ reason: 'not-confirmed', exit: 5 });
      }
    }
    expect(await journals()).toEqual(before);
  });
});
