/**
 * Tests what is reported when a node goes silent as an operation ends, and how the operation is later closed on that
 * node.
 */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import { runOperation } from '../../../plugin/operation/run-operation.ts';
import { assumeReviewed } from '../../../plugin/safety/review.ts';
import { confirmed, runAgainst } from '../commands/operation/run-against.ts';
import { Agents } from './agents.ts';
import { planWith, snapshot } from './harmless-plans.ts';

const plan = planWith('r-2222', 'a: n1 n2 n3', 'b!: n1 n2');

let agents: Agents;
beforeEach(async () => {
  agents = await Agents.start('n1', 'n2', 'n3');
  for (const name of ['a', 'b']) {
    for (const node of agents.nodes) agents.gates.set(`${node} ${name}`, Promise.resolve(snapshot));
  }
});
afterEach(() => agents[Symbol.asyncDispose]());

/** Runs the plan. n2 goes silent once its journal ends with `silentAfter`. */
async function run(silentAfter: string) {
  const connection = await agents.connection();
  const open: typeof connection.open = async (node, stop) => {
    if (node.name === 'n2' && (await agents.journal('n2', plan))?.endsWith(silentAfter) === true) {
      throw new Failure({ reason: 'agent-unreachable', what: 'the agent does not answer', node: 'n2' });
    }
    return await connection.open(node, stop);
  };
  return await runOperation({
    connection: { ...connection, open },
    plan: assumeReviewed(plan),
    context: agents.context(),
    format: 'table',
  });
}

const endings = async () =>
  Promise.all(agents.nodes.map(async (node) => (await agents.journal(node, plan))?.split(', ').at(-1)));

test('prints the report, and says how to close the operation on a node that stopped answering', async () => {
  await expect(run('done b.n2')).rejects.toMatchObject({
    reason: 'not-closed-everywhere',
    node: 'n2',
    exit: 6,
    next: expect.stringContaining('close the operation there: kubectl etcd operation resume r-2222') as unknown,
  });
  expect(agents.screen.written.stdout).toMatch(/^Restored\. Operation r-2222/);
  expect(await endings()).toEqual(['closed done', 'done b.n2', 'closed done']);
  expect(await runAgainst(agents, 'operation', 'resume', plan.id)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed done', 'closed done', 'closed done']);
});

test('reports the original failure even if the operation cannot be withdrawn from a node', async () => {
  agents.gates.set('n1 a', Promise.resolve(Buffer.from('another file')));
  await expect(run('undone a.n2')).rejects.toMatchObject({
    reason: 'stream-damaged',
    node: 'n1',
    exit: 6,
    next: expect.stringMatching(
      /^nothing was stopped; .*n2.*\nonce n2 is back, .*operation rollback r-2222/m,
    ) as unknown,
  });
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id, ...confirmed)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed withdrawn', 'closed withdrawn', 'closed withdrawn']);
});

test('withdraws the operation from the other nodes if a node stops answering during preparation, and closes it on that node later', async () => {
  agents.gates.set('n2 a', new Promise(() => undefined));
  const interrupted = new AbortController();
  const context = agents.context(interrupted.signal);
  const ended = runOperation({
    connection: await agents.connection(),
    plan: assumeReviewed(plan),
    context,
    format: 'table',
  });
  ended.catch(() => undefined);
  await agents.until(() => agents.fetched.includes('n2 a'));
  await agents.stopOne('n2');
  await agents.until(() => agents.screen.written.stderr.includes('waiting for it'));
  interrupted.abort(new Error('interrupted'));
  await expect(ended).rejects.toMatchObject({
    node: 'n2',
    exit: 6,
    next: expect.stringMatching(
      /^nothing was stopped; .*n2.*\nonce n2 is back, .*operation rollback r-2222/m,
    ) as unknown,
  });
  expect(await endings()).toEqual(['closed withdrawn', 'begun a.n2', 'closed withdrawn']);
  await agents.startOne('n2');
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id)).toMatchObject({ code: 0 });
  expect(await endings()).toEqual(['closed withdrawn', 'closed withdrawn', 'closed withdrawn']);
});
