/** Gathers operation records from the agents' real routes. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { fetchMergedOperations, fetchMergedOperation } from '../../../../plugin/operation/resume/merged-operation.ts';
import { openOperationOnAgents } from '../../../../plugin/operation/session.ts';
import { runAgainst } from '../../commands/operation/run-against.ts';
import { Agents } from '../agents.ts';
import { planWith } from '../harmless-plans.ts';

const signal = new AbortController().signal;
const plan = planWith('r-2222', 'a: n1 n2 n3', 'b!: n1 n2');

let agents: Agents;
beforeEach(async () => {
  agents = await Agents.start('n1', 'n2', 'n3');
});
afterEach(() => agents[Symbol.asyncDispose]());

describe('gathering operations', () => {
  test('distinguishes unreachable nodes from nodes that have no record', async () => {
    await openOperationOnAgents(await agents.connection(), plan, { nodes: ['n1', 'n2'], by: 'anna', signal });
    await agents.stopOne('n2');
    const [found] = await fetchMergedOperations(await agents.connection(), signal);
    expect(found).toMatchObject({ plan, open: true, nodesWithoutRecord: ['n3'] });
    expect([...(found?.unreached.keys() ?? [])]).toEqual(['n2']);
  });

  test('treats a node missing from the access file as unreachable', async () => {
    const wider = { ...plan, nodes: [...plan.nodes, 'n4'] };
    await openOperationOnAgents(await agents.connection(), wider, { nodes: plan.nodes, by: 'anna', signal });
    const operation = await fetchMergedOperation(await agents.connection(), plan.id, signal);
    expect([...operation.unreached]).toMatchObject([['n4', { reason: 'unknown-node' }]]);
    expect(operation.nodesWithoutRecord).toEqual([]);
  });

  test('fails instead of listing no operations when no agent answers', async () => {
    for (const node of agents.nodes) await agents.stopOne(node);
    await expect(fetchMergedOperations(await agents.connection(), signal)).rejects.toMatchObject({
      reason: 'agent-unreachable',
    });
    expect(await runAgainst(agents, 'operation', 'list')).toMatchObject({
      code: 1,
      stdout: '',
      stderr: expect.stringContaining('the agent does not answer') as unknown,
    });
  });
});
