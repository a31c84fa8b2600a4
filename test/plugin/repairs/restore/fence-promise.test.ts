/** Tests what a plan says about its fences. */
import { expect, test } from '@jest/globals';
import { emptyRegistry, upsertNodeRecord } from '../../../../core/cluster/access/register.ts';
import { unfencedWarnings } from '../../../../plugin/operation/fences.ts';
import { selectNodes } from '../../../../plugin/repairs/restore/node-selection.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { factsOf, nodeStateOf } from './facts.ts';
import { inspection } from './node-lists.ts';
test.each([
  ['have never reached', []],
  ['do not say that they have reached', undefined],
])('a plan promises no fence for a node that the agents %s', (_what, reached) => {
  const register = upsertNodeRecord(emptyRegistry, { name: 'cp3', addresses: [], port: 2378 });
  const inspectedNodes = [{ access: { node: 'cp1', listening: true, register, reached } }];
  const { leftOut } = selectNodes(
    { nodes: undefined, dead: ['cp3'] },
    { ...inspection(3, ['cp1', 'cp2']), inspectedNodes },
  );
  const states = [nodeStateOf('cp1')];
  const plan = planRestore({ ...factsOf(states), leftOut });
  expect(unfencedWarnings(plan)).toEqual([expect.stringMatching(/not known to reach cp3.*Keep cp3 off/)]);
  expect(plan.aftermath?.[0]?.what).toContain('not known to reach cp3');
});
