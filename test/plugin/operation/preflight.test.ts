/** Tests a plan's prerequisites. */
import { expect, test } from '@jest/globals';
import { preflightRequestFor } from '../../../core/cluster/operation/needs-of.ts';
import { assertCanAddressMembers } from '../../../plugin/operation/without-nodes.ts';
import { planRestore } from '../../../plugin/repairs/restore/plan-restore.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { factsOf, snapshotWith, nodeStateOf } from '../repairs/restore/facts.ts';

const mib = 1024 ** 2;
const nodeState = nodeStateOf('cp1');

test("under NOSPACE, a restore needs quota only for the snapshot's live data, plus room to defragment it", () => {
  const snapshot = snapshotWith({ alarms: [{ memberId: 'a1', alarm: 'NOSPACE' }], liveBytes: 5 * mib });
  const { needs } = preflightRequestFor(planRestore(factsOf([nodeState, nodeStateOf('cp2')], { snapshot })), 'cp2');
  expect(needs).toContainEqual(expect.objectContaining({ need: 'quota', database: { bytes: 5 * mib } }));
  expect(needs).toContainEqual({ need: 'space', folder: '/var/lib/etcd', bytes: 5 * mib });
});

test('refuses to pause a member through an endpoint that sends each call to another member', () => {
  const endpoints = [{ node: 'n1', url: 'https://balancer', member: { given: { isBalancedPerCall: true } } }] as never;
  const check = (phase: string) => () => assertCanAddressMembers(planOf(phase), endpoints);
  expect(check('defrag: n1')).toThrow(expect.objectContaining({ reason: 'endpoint-is-balanced' }));
  expect(check('defrag: n2')).not.toThrow();
});
