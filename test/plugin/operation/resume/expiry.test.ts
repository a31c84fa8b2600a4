/** How long an interrupted operation can be resumed. */
import { expect, jest, test } from '@jest/globals';
import { fetchMergedOperation } from '../../../../plugin/operation/resume/merged-operation.ts';
import { runResume } from '../../../../plugin/operation/resume/run-resume.ts';
import { runRollback } from '../../../../plugin/operation/resume/run-rollback.ts';
import { findWays } from '../../../../plugin/operation/resume/ways.ts';
import { agents, mend, parts, plan, run, signal, spoil, takeUpAll } from '../gated-agents.ts';

/** Leaves a plan from long ago open, with a preparation that began this many minutes ago. */
async function prepare(minutesAgo: number) {
  await takeUpAll(plan);
  const at = new Date(Date.now() - minutesAgo * 60_000).toISOString();
  for (const node of agents.nodes) {
    await agents.store(node).append(plan.id, { event: 'begun', step: `a.${node}`, at });
  }
}

test('an operation that has stopped nothing can be resumed after a slow boot', async () => {
  await prepare(90);
  expect(await runResume(parts(plan.id))).toBe(0);
});

test('an operation that has stopped nothing expires after two hours, and says how to start again', async () => {
  await prepare(130);
  await expect(runResume(parts(plan.id))).rejects.toMatchObject({
    reason: 'nothing-to-resume',
    exit: 5,
    next: `discard it: kubectl etcd operation rollback ${plan.id}; then run the command again for a new plan`,
  });
  const connection = await agents.connection();
  const { ways } = await findWays(await fetchMergedOperation(connection, plan.id, signal), { connection, signal });
  expect(ways.map(({ command }) => command)).toEqual(['rollback']);
  expect(await runRollback(parts(plan.id))).toBe(0);
});

test('an operation never expires once a node has been changed', async () => {
  spoil('n2 b');
  await expect(run()).rejects.toMatchObject({ exit: 6 });
  mend('n2 b');
  using _daysLater = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 3 * 86_400_000);
  expect(await runResume(parts(plan.id))).toBe(0);
});
