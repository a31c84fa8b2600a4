import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { allSteps, plan as planSchema, type Plan } from '../../../core/cluster/operation/plan.ts';
import { createPhase, planHeader } from '../../../plugin/operation/plan-parts.ts';
import { withAddOnRestarts } from '../../../plugin/repairs/restart-add-ons.ts';
import { nodeStateOf } from './restore/facts.ts';

const replace = (name: string, file: string, ...nodes: string[]) =>
  createPhase(
    name,
    'replace',
    nodes.map((node) => ({ node, does: { kind: 'exchange-files', files: [{ file, had: true }] } })),
  );
const plan: Plan = {
  ...planHeader('certs-renew', 'renew', { id: 'c-7kq2m', now: new Date(), by: 'anna', cluster: { name: 'demo' } }),
  nodes: ['cp1', 'cp2'],
  phases: [
    replace('all', '/k/ca.crt', 'cp1', 'cp2'),
    replace('one', '/k/admin.conf', 'cp1'),
    replace('two', '/k/admin.conf', 'cp2'),
  ],
};
const planWith = (addOns: NodeState['addOns']) =>
  v.parse(planSchema, withAddOnRestarts(plan, [nodeStateOf('cp1'), nodeStateOf('cp2', { addOns })]));
const reading = (...reads: string[]) => [{ file: '/m/lb.yaml', namespace: 'a', pod: 'lb-cp2', container: 'lb', reads }];

test.each([
  [['/k/admin.conf'], 'two'],
  [['/k/ca.crt'], 'all'],
  [['/k/ca.crt', '/k/admin.conf'], 'all'],
])("a pod that reads %j restarts in its node's turn, and when phase %s is undone", (files, undoneIn) => {
  const made = planWith(reading(...files));
  const stepsWith = (field: 'restarts' | 'restartsWhenUndone') =>
    allSteps(made).flatMap(({ id, does }) => (does.kind === 'exchange-files' ? (does[field] ?? []).map(() => id) : []));
  expect(stepsWith('restarts')).toEqual(['two.cp2.exchange-files']);
  expect(stepsWith('restartsWhenUndone')).toEqual([`${undoneIn}.cp2.exchange-files`]);
  expect(made.phases.map(({ what }) => what)).toEqual(['replace', 'replace', 'replace; restart lb']);
});

test('leaves a pod alone that mounts only other files, or whole folders', () => {
  expect(planWith(reading('/', '/k', '/k/other'))).toEqual(plan);
});
