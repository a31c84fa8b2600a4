/** Tests that `kept delete` reports data that must stay on one node, and still deletes the data on the other nodes. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import type { OperationOutcome } from '../../../../core/cluster/operation/journal.ts';
import type { Plan } from '../../../../core/cluster/operation/plan.ts';
import { keptFolderOf } from '../../../../plugin/backups/kept/kept-folder.ts';
import { planOf } from '../../../core/cluster/operation/plans.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { Agents } from '../../operation/agents.ts';
import { confirmed, runAgainst } from '../operation/run-against.ts';

describe('kept delete', () => {
  let agents: Agents;
  const nodes = ['n1', 'n2'] as const;
  const placesOn = (node: string) => ({
    dataDir: join('/host', node),
    besideData: join('/host', `${node}-kubectl-etcd/r-7kq2m`),
  });
  const onHost = (node: string) => join(placesOn(node).besideData, 'old');
  const old = (node: string) => join(agents.folder, onHost(node));

  beforeEach(async () => {
    agents = await Agents.start(...nodes);
  });
  afterEach(() => agents[Symbol.asyncDispose]());

  /** Records an operation with these outcomes, leaving old data set aside and no new data. */
  async function left(outcomes: Record<(typeof nodes)[number], OperationOutcome>): Promise<void> {
    const plan: Plan = {
      ...planOf('all: n1 n2'),
      phases: [
        {
          name: 'all',
          what: 'all',
          steps: nodes.map((node) => ({
            id: `aside.${node}`,
            node,
            does: { kind: 'set-aside', places: placesOn(node), hadMember: true },
          })),
        },
      ],
    };
    for (const node of nodes) {
      await agents.store(node).begin(plan);
      const outcome = outcomes[node];
      await agents.store(node).append(plan.id, { event: 'closed', at: plan.createdAt, outcome, by: 'anna' });
      mkdirSync(old(node), { recursive: true });
      writeFileSync(join(old(node), 'db'), 'x');
    }
  }

  const run = () => runAgainst(agents, 'kept', 'delete', '--all', ...confirmed);

  test('deletes the data of a removed member', async () => {
    await left({ n1: 'done', n2: 'done' });
    expect(await run()).toMatchObject({ code: 0 });
    expect(nodes.map((node) => existsSync(old(node)))).toEqual([false, false]);
  });

  test("keeps an abandoned operation's data, deletes the rest, and exits with 3", async () => {
    await left({ n1: 'abandoned', n2: 'done' });
    const { code, stdout, stderr } = await run();
    expect(code).toBe(3);
    expect(nodes.map((node) => existsSync(old(node)))).toEqual([true, false]);
    expect(stdout).toContain('Deleted 1 B.');
    expect(stderr).toContain(`warning: n1: ${onHost('n1')} is kept`);
    expect(stderr).toContain(`move ${onHost('n1')} from n1 to another disk`);
  });

  test.each([
    ['all is well', 0, 'done', false],
    ['a node must keep its old data', 3, 'abandoned', true],
    ['no agent answers', 1, 'done', true],
  ] as const)('if %s, --all exits with %d and decides on the safety snapshot', async (when, code, n1, isKept) => {
    await left({ n1, n2: 'done' });
    const folder = basename(keptFolderOf((await agents.connection()).cluster));
    const file = join(agents.folder, '.kube/kubectl-etcd/kept', folder, 'salvaged.db');
    putFile(file, 'x');
    if (when === 'no agent answers') for (const node of nodes) await agents.stopOne(node);
    expect(await run()).toMatchObject({ code });
    expect(existsSync(file)).toBe(isKept);
  });

  test('refuses if nothing can be deleted', async () => {
    await left({ n1: 'abandoned', n2: 'abandoned' });
    expect(await run()).toMatchObject({
      code: 5,
      stderr: expect.stringContaining(`${onHost('n1')} is kept`) as unknown,
    });
    expect(nodes.map((node) => existsSync(old(node)))).toEqual([true, true]);
  });
});
