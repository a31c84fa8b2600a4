import { expect, test } from '@jest/globals';
import { isKubeletStuck } from '../../../agent/control/static-pod-control.ts';

const aged = (seconds: number, hasStartedPods = true) => ({ ageMs: seconds * 1000, hasStartedPods });

test.each([
  ['has had the manifest for only a few seconds', 9, false, aged(3600), false],
  ['has ignored the manifest', 11, false, aged(3600), true],
  ['may be pulling the image', 39, true, aged(3600), false],
  ['has made a sandbox, and nothing more', 41, true, aged(3600), true],
  ['has just booted and started other pods, but ignores this one', 11, false, aged(25), true],
  ['may still be waiting for the API server before its first pod', 50, false, aged(55, false), false],
  ['has started no pod in a minute', 50, false, aged(61, false), true],
  ['was just restarted for another pod', 11, false, aged(2), false],
  ['is not running', 11, false, undefined, true],
])('a kubelet that %s', (_, seconds, hasSandbox, kubelet, isStuck) => {
  expect(isKubeletStuck({ waitedMs: seconds * 1000, hasSandbox, kubelet })).toBe(isStuck);
});
