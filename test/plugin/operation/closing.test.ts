/** All was done, or taken back, and then a node does not answer: what is said of it, and how it is closed there. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Failure } from '../../../core/failure.ts';
import type { Phase } from '../../../core/operation/plan.ts';
import { carryOut } from '../../../plugin/operation/carry-out.ts';
import { explainInterruption, StoppedInPhase } from '../../../plugin/operation/execute.ts';
import { close, takeUp } from '../../../plugin/operation/session.ts';
import { confirmed, runAgainst } from '../commands/operation/run-against.ts';
import { Agents } from './agents.ts';
import { planWith, snapshot } from './harmless-plans.ts';

const { signal } = new AbortController();

const plan = planWith('r-2222', 'a: n1 n2 n3', 'b!: n1 n2');

let agents: Agents;
beforeEach(async () => {
  agents = await Agents.start('n1', 'n2', 'n3');
  for (const name of ['a', 'b'])
    for (const node of agents.nodes) agents.gates.set(`${node} ${name}`, Promise.resolve(snapshot));
});
afterEach(() => agents[Symbol.asyncDispose]());

/** Carried out, while n2 falls silent as soon as its journal ends so. */
async function run(silentAfter: string) {
  const reach = await agents.reach();
  const open: typeof reach.open = async (node, stop) => {
    if (node.name === 'n2' && (await agents.journal('n2', plan))?.endsWith(silentAfter) === true)
      throw new Failure({ reason: 'agent-unreachable', what: 'the agent does not answer', node: 'n2' });
    return await reach.open(node, stop);
  };
  return await carryOut({ reach: { ...reach, open }, plan, context: agents.context(), format: 'table' });
}

const endings = async () =>
  Promise.all(agents.nodes.map(async (node) => (await agents.journal(node, plan))?.split(', ').at(-1)));

test('done: the report is printed, and the one node is named with what closes it there', async () => {
  await expect(run('done b.n2')).rejects.toMatchObject({
    reason: 'not-closed-everywhere',
    node: 'n2',
    exit: 6,
    next: expect.stringContaining('kubectl etcd operation resume r-2222 closes it there') as unknown,
  });
  expect(agents.screen.written.stdout).toMatch(/^Restored\. Operation r-2222/);
  expect(await endings()).toEqual(['closed done', 'done b.n2', 'closed done']);
  expect(await runAgainst(agents, 'operation', 'resume', plan.id)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed done', 'closed done', 'closed done']);
});

test('taken back before anything was touched: why it could not begin is said all the same', async () => {
  agents.gates.set('n1 a', Promise.resolve(Buffer.from('another file')));
  await expect(run('undone a.n2')).rejects.toMatchObject({
    reason: 'stream-damaged',
    node: 'n1',
    exit: 6,
    next: expect.stringMatching(/^nothing was stopped; .*n2.*\n.*operation rollback r-2222/) as unknown,
  });
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id, ...confirmed)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed withdrawn', 'closed withdrawn', 'closed withdrawn']);
});

test('a node falls silent while all is being prepared: nothing was stopped, the others are free, and it is closed there later', async () => {
  agents.gates.set('n2 a', new Promise(() => undefined));
  const interrupted = new AbortController();
  const context = agents.context(interrupted.signal);
  const ended = carryOut({ reach: await agents.reach(), plan, context, format: 'table' });
  ended.catch(() => undefined);
  await agents.until(() => agents.fetched.includes('n2 a'));
  await agents.stopOne('n2');
  await agents.until(() => agents.screen.written.stderr.includes('waiting for it'));
  interrupted.abort(new Error('interrupted'));
  await expect(ended).rejects.toMatchObject({
    node: 'n2',
    exit: 6,
    next: expect.stringMatching(/^nothing was stopped; .*n2.*\n.*operation rollback r-2222/) as unknown,
  });
  expect(await endings()).toEqual(['closed withdrawn', 'begun a.n2', 'closed withdrawn']);
  await agents.startOne('n2');
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed withdrawn', 'closed withdrawn', 'closed withdrawn']);
});

test('a connection that is lost half-way: to resume is advised, and not to begin anew', () => {
  const failure = new Failure({ reason: 'link-lost', what: 'lost', node: 'n1', next: 'run the command again' });
  const stopped = new StoppedInPhase(plan.phases[1] as Phase, failure);
  const { next } = explainInterruption(plan, stopped, { served: false, undoing: false });
  expect(next).toMatch(/^resume it: kubectl etcd operation resume r-2222\n/);
});

test('abandoned: the snapshot that was taken before stays, and half of one, which nothing would list, does not', async () => {
  const places = { dataDir: '/etcd', besideData: '/etcd-kubectl-etcd/r-2222' };
  const does = { kind: 'safeguard', file: 'before.db', places } as const;
  const saving = { ...plan, phases: [{ name: 'prepare', what: '', steps: [{ id: 'prepare.n1', node: 'n1', does }] }] };
  const reach = await agents.reach();
  await takeUp(reach, saving, { nodes: ['n1'], by: 'anna', signal });
  const folder = agents.store('n1').folderOf(plan.id);
  for (const name of ['before.db', 'before.db.part']) writeFileSync(join(folder, name), '');
  expect(await close(reach, saving, ['n1'], 'abandoned', 'anna')).toEqual(new Map());
  expect(readdirSync(folder).sort()).toEqual(['before.db', 'journal.jsonl', 'plan.json']);
});
