/** A node that was off during a rollback comes back with the operation still open. The journals are on real agents. */
import { expect, test } from '@jest/globals';
import { withMissedRollbacks } from '../../../plugin/diagnosis/inspect.ts';
import { formatRemedyCommand } from '../../../plugin/diagnosis/remedy.ts';
import { withRemedies } from '../../../plugin/diagnosis/suggest-remedies.ts';
import { closeOperationOnAgents, openOperationOnAgents, startRollback } from '../../../plugin/operation/session.ts';
import { Agents } from '../operation/agents.ts';
import { planWith } from '../operation/harmless-plans.ts';
import { exits, found, inspected } from './inspections.ts';

const { signal } = new AbortController();

test('doctor finishes a rollback on a node that has missed it', async () => {
  await using agents = await Agents.start('cp1', 'cp2', 'cp3');
  const connection = await agents.connection();
  const plan = { ...planWith('r-2222', 'a: cp1 cp2 cp3'), nodes: [...agents.nodes] };
  const openOperation = { id: plan.id, title: 'restore x.db', by: 'anna', undoing: false };
  const cluster = inspected([exits('stopped by a signal', { openOperation })]);
  const diagnoseOperation = async () => {
    const informed = await withMissedRollbacks(cluster, connection, signal);
    return withRemedies(found(informed, 'operation-open'), informed);
  };

  await openOperationOnAgents(connection, plan, { nodes: plan.nodes, by: 'anna', signal });
  expect((await diagnoseOperation()).remedies?.map(({ kind }) => kind)).toEqual(['resume']);

  const nodes = ['cp2', 'cp3'];
  await startRollback(connection, plan, { nodes, by: 'anna', force: false, signal });
  await closeOperationOnAgents(connection, plan, nodes, 'rolled-back', 'anna');
  const { remedies, commands } = await diagnoseOperation();
  expect(remedies?.map(formatRemedyCommand)).toEqual(['kubectl etcd operation rollback r-2222']);
  expect(commands.filter((command) => /resume|rollback/.test(command))).toEqual([
    'kubectl etcd operation rollback r-2222',
  ]);
});
