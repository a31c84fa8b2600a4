/** Checks a machine on the local network that is off. The kernel fails all pending connections to it together. */
import { afterEach, expect, jest, test } from '@jest/globals';
import * as net from 'node:net';
import * as timers from 'node:timers/promises';

const pendingSockets: net.Socket[] = [];
jest.unstable_mockModule('node:net', () => ({
  ...net,
  connect: () => pendingSockets[pendingSockets.push(new net.Socket()) - 1],
}));
jest.unstable_mockModule('node:timers/promises', () => ({
  ...timers,
  setTimeout: (delayMs: number, value: unknown) => new Promise((resolve) => void setTimeout(resolve, delayMs, value)),
}));
const { DeadMemberMonitor, probeTimeoutMs } = await import('../../../agent/operation/dead-member-monitor.ts');

const url = 'http://cp2.invalid:2380';

async function failConnectionsAfter(delayMs: number): Promise<void> {
  await jest.advanceTimersByTimeAsync(delayMs);
  for (const socket of pendingSockets.splice(0)) socket.emit('error', new Error('connect EHOSTUNREACH'));
  await jest.advanceTimersByTimeAsync(0);
}

afterEach(() => void jest.useRealTimers());

test.each([
  ["doesn't wait for a whole probe", false],
  ['notices a member that has just returned', true],
])('a check right after the connections have failed %s', async (_, isBack) => {
  jest.useFakeTimers();
  const monitor = new DeadMemberMonitor();
  const firstCheck = monitor.respondsAt(url);
  await failConnectionsAfter(probeTimeoutMs);
  expect(await firstCheck).toBe(false);
  await failConnectionsAfter(probeTimeoutMs);

  const onResult = jest.fn();
  void monitor.respondsAt(url).then(onResult);
  await jest.advanceTimersByTimeAsync(150);
  expect(onResult).not.toHaveBeenCalled();
  if (isBack) for (const event of ['connect', 'data']) pendingSockets[0]?.emit(event);
  await jest.advanceTimersByTimeAsync(250);
  expect(onResult).toHaveBeenCalledWith(isBack);
});
