/** Resumes and rolls back operations that are closed already, against the agent's real routes. */
import { expect, test } from '@jest/globals';
import { Failure, catchFailure } from '../../../../core/base/errors/failure.ts';
import { runAbandon } from '../../../../plugin/operation/resume/run-abandon.ts';
import { runResume } from '../../../../plugin/operation/resume/run-resume.ts';
import { runRollback } from '../../../../plugin/operation/resume/run-rollback.ts';
import { agents, journals, parts, plan, run, spoil } from '../gated-agents.ts';

const withFlags = (flags: object) => ({ ...parts(plan.id), flags });
const closed = { reason: 'operation-closed', exit: 5 };

/** What the command prints. It must succeed. */
async function outputOf(command: () => Promise<number>) {
  const before = { ...agents.screen.written };
  expect(await command()).toBe(0);
  await agents.screen.terminal.flush();
  const { stdout, stderr } = agents.screen.written;
  return { stdout: stdout.slice(before.stdout.length), stderr: stderr.slice(before.stderr.length) };
}

test('resume prints the result of an operation that is done, and changes nothing', async () => {
  const aftermath = [{ what: 'restart the kubelets' }];
  await run({ ...plan, aftermath });
  const before = await journals();
  const text = await outputOf(() => runResume(withFlags({})));
  expect(text.stdout).toMatch(/^Restored in .* Operation r-2222/);
  expect(text.stderr).toMatch(/already finished at [^]*Still to do: restart the kubelets/);
  const json = await outputOf(() => runResume(withFlags({ output: 'json' })));
  expect(JSON.parse(json.stdout)).toMatchObject({ operation: plan.id, outcome: 'done', aftermath });
  expect((await outputOf(() => runResume(withFlags({ dryRun: true })))).stdout).toBe('r-2222 is done already.\n');
  await expect(runRollback(parts(plan.id))).rejects.toMatchObject(closed);
  expect(await journals()).toEqual(before);
  await agents.stopOne('n2');
  expect((await outputOf(() => runResume(withFlags({})))).stderr).toContain('n2 cannot be reached');
});

test('a second rollback succeeds, unless a silent node may have been left out of the first', async () => {
  spoil('n3 c');
  await expect(run()).rejects.toMatchObject({ exit: 6 });
  await runRollback(parts(plan.id));
  const before = await journals();
  expect((await outputOf(() => runRollback(withFlags({})))).stdout).toMatch(/^Rolled back r-2222 already/);
  await expect(runResume(parts(plan.id))).rejects.toMatchObject(closed);
  expect(await journals()).toEqual(before);
  await agents.stopOne('n2');
  await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'node-not-reached', node: 'n2', exit: 5 });
  expect((await outputOf(() => runRollback(withFlags({ dead: ['n2'] })))).stderr).toContain('n2 may have the new data');
});

test.each([
  ['withdrawn', 'n3 a', 0],
  ['abandoned', 'n3 c', 5],
])('resume refuses an operation that was %s', async (outcome, gate, rollbackExit) => {
  spoil(gate);
  await run().catch(() => undefined);
  if (outcome === 'abandoned') await runAbandon(parts(plan.id));
  await expect(runResume(parts(plan.id))).rejects.toMatchObject({
    ...closed,
    what: `operation r-2222 is closed: ${outcome}`,
  });
  const ended = await catchFailure(runRollback(parts(plan.id)));
  expect(ended instanceof Failure ? ended.exit : ended).toBe(rollbackExit);
});
