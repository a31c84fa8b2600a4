import { expect, test } from '@jest/globals';
import { describeDelay } from '../../../../plugin/repairs/config-repair/explain.ts';
import { componentOf } from './control-planes.ts';

test.each([
  ['etcd', {}, /^the kubelet has not started it yet$/],
  ['kubelet', {}, /^systemd has not started it yet$/],
  ['etcd', { state: 'unknown' }, /^its state cannot be read$/],
  ['etcd', { startedAt: '2026-11-21T09:00:00.000Z' }, /^it started at 2026-11-21T09:00:00Z/],
] as const)('says why %s is still awaited if it has no error: %j', (role, more, reason) => {
  expect(describeDelay(componentOf(role, { state: 'starting', ...more }))).toMatch(reason);
});
