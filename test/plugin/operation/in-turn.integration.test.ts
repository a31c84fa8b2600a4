import { expect, test } from '@jest/globals';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { runOperation } from '../../../plugin/operation/run-operation.ts';
import { assumeReviewed } from '../../../plugin/safety/review.ts';
import { confirmed, runAgainst } from '../commands/operation/run-against.ts';
import { Agents } from './agents.ts';
import { planWith, snapshot } from './harmless-plans.ts';

/** Runs a plan that completes its first phase on all nodes and fails in the second. */
async function stopHalfWay(agents: Agents): Promise<Plan> {
  for (const node of agents.nodes) agents.gates.set(`${node} a`, Promise.resolve(snapshot));
  agents.gates.set('n1 b', Promise.resolve(Buffer.from('another file')));
  const made = planWith('r-2222', 'a!: n1 n2 n3', 'b!: n1');
  const plan = { ...made, phases: made.phases.map((phase) => ({ ...phase, undoneInTurn: true })) };
  await expect(
    runOperation({
      connection: await agents.connection(),
      plan: assumeReviewed(plan),
      context: agents.context(),
      format: 'table',
    }),
  ).rejects.toMatchObject({ exit: 6 });
  return plan;
}

test('undoes a parallel phase one node at a time if it is marked `undoneInTurn`', async () => {
  await using agents = await Agents.start('n1', 'n2', 'n3');
  const plan = await stopHalfWay(agents);
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id, ...confirmed)).toMatchObject({ code: 0 });
  const journals = await Promise.all(
    agents.nodes.map(async (node) => (await agents.store(node).read(plan.id)).journal),
  );
  const at = (event: string) =>
    journals.map(
      (journal) =>
        journal.find((candidate) => candidate.event === event && 'step' in candidate && candidate.step[0] === 'a')?.at,
    );
  const [begun, ended] = [at('undoing'), at('undone')];
  // Each node begins only after the previous one has ended.
  for (const next of [1, 2]) {
    expect(Date.parse(begun[next] ?? '')).toBeGreaterThanOrEqual(Date.parse(ended[next - 1] ?? ''));
  }
});

test('keeps rolling back the later nodes after one fails', async () => {
  await using agents = await Agents.start('n1', 'n2', 'n3');
  const plan = await stopHalfWay(agents);
  // Replace the file with a folder, so that deleting it fails.
  const file = join(agents.store('n1').folderOf(plan.id), 'a');
  await rm(file);
  await mkdir(file);
  expect(await runAgainst(agents, 'operation', 'rollback', plan.id, ...confirmed)).toMatchObject({ code: 6 });
  expect(await agents.journal('n1', plan)).toMatch(/undo-failed a\.n1/);
  for (const node of ['n2', 'n3']) expect(await agents.journal(node, plan)).toContain(`undone a.${node}`);
});
