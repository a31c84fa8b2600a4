/** Checks that neither the plugin nor a node can send anything out of the lab. */
import { beforeAll, expect, test } from '@jest/globals';
import { join } from 'node:path';
import type { Lab } from '../lab/cluster.ts';
import { attempt } from '../lab/command.ts';
import { bridge, checkout } from '../lab/where.ts';
import { wholeLab } from './stage.ts';

/** Reserved for documentation (RFC 5737). */
const outside = '203.0.113.1';
let lab: Lab;

beforeAll(async () => {
  lab = await wholeLab();
  // Looking up a route sends no packet. If a route exists, fail before any case sends one.
  for (const address of [outside, '10.0.2.15', '169.254.169.254', '2001:db8::1']) {
    const { stderr } = await attempt(['ip', 'route', 'get', address]);
    if (!stderr.includes('Network is unreachable')) throw new Error(`the lab's network has a route to ${address}`);
  }
}, 120_000);

test('the plugin cannot reach an address outside the lab', async () => {
  const plugin = join(checkout, 'dist/kubectl-etcd');
  const { code, stdout, stderr } = await attempt([plugin, `--endpoints=http://${outside}:2379`, 'member', 'list']);
  expect(code).not.toBe(0);
  expect(stdout + stderr).toMatch(/ENETUNREACH|network is unreachable/i);
});

test('a node cannot reach an address outside the lab, even with a route over the bridge', async () => {
  const connect = (target: string) => lab.on('cp1', ['timeout', '2', 'bash', '-c', `</dev/tcp/${target}`]);
  expect((await connect('10.99.0.11/6443')).code).toBe(0);
  expect((await lab.on('cp1', ['ip', 'route', 'replace', outside, 'via', bridge.address])).code).toBe(0);
  try {
    expect((await connect(`${outside}/443`)).code).not.toBe(0);
  } finally {
    await lab.on('cp1', ['ip', 'route', 'delete', outside]);
  }
});
