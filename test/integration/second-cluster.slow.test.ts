/** Two of three machines die before any agent is installed, and come back after a recovery. */
import { mkdir } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { parse } from '../faults/disasters/generator/scenario.ts';
import { openWorld, type World } from '../faults/disasters/generator/world.ts';
import { until } from '../lab/command.ts';
import { freePort } from '../support/local/free-ports.ts';
import { listenLocally } from '../support/local/listen-locally.ts';

const yes = '--yes --cluster-name local';
const timeoutMs = 120_000;
jest.setTimeout(timeoutMs);
const stack = new AsyncDisposableStack();
const notifications: unknown[] = [];
let world: World;
let metricsPort: number;

async function plugin(line: string, ...codes: number[]): Promise<string> {
  const { code, stdout, stderr } = await world.scene.plugin(...line.split(' '));
  if (!codes.includes(code ?? -1)) throw new Error(`${line}: exit code ${code}\n${stdout}${stderr}`);
  return `${stdout}${stderr}`.replaceAll(/\s+/g, ' ');
}

const metrics = async () => (await fetch(`http://127.0.0.1:${metricsPort}/metrics`)).text();
const untilNotified = (count: number) =>
  until('a notification', () => Promise.resolve(notifications.length >= count || 'none'), { timeoutMs: 60_000 });

beforeAll(async () => {
  world = await openWorld(parse('3 late-agents: lose-machine n2 n3'), stack);
  const { cluster } = world.scene;
  await world.supervisor.paused(async () => {
    for (const node of ['n2', 'n3']) {
      world.supervisor.stopped.add(node);
      await cluster.powerOff(node);
    }
  });
  await cluster.installAgents();
  await cluster.killAgent('n1');
  metricsPort = await freePort();
  await cluster.restartAgent('n1', { KUBECTL_ETCD_METRICS: `127.0.0.1:${metricsPort}` });
}, timeoutMs);

afterAll(() => stack.disposeAsync());

test('a recovery promises no fence for machines without an agent', async () => {
  const said = await plugin(`recover --dead n2,n3 ${yes}`, 0);
  expect(said).toMatch(/warning: no agent is known on n2, n3, so nothing will stop etcd/);
  expect(said).toMatch(/switch n2 on while any other left-out node stays off/);
  expect(said + (await plugin('status', 0)) + (await plugin('operation list', 0))).not.toContain('fenced');
});

test('the second cluster shows in doctor, status, the metrics and a notification', async () => {
  const webhook = createServer((request, response) => {
    void json(request).then((body) => {
      if (JSON.stringify(body).includes('former-member')) notifications.push(body);
      return response.end();
    });
  });
  await listenLocally(stack.use(webhook));
  const folder = join(world.scene.cluster.directory, 'backups');
  await mkdir(folder);
  await world.scene.plugin('store', 'add', 'disk', `node://${folder}`, '--no-encryption');
  await plugin(
    `schedule set main --store disk --every 24h --keep-last 1 --notify http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`,
    0,
  );
  world.supervisor.stopped.clear();
  await world.expect(({ clusters }) => clusters.length === 2);

  const alarm = /a second cluster runs on n[23], n[23]/;
  expect(await plugin('doctor', 1)).toMatch(alarm);
  expect(await plugin('status', 3)).toMatch(alarm);
  expect(await metrics()).toContain('former_members_running{node="n1"} 2');
  await untilNotified(1);
  expect(notifications).toMatchObject([{ event: 'former-member-running' }]);
  expect(await plugin(`member fence ${yes}`, 5)).toContain('in --ssh');
});

test('the alarm ends once the machines have agents, and stays off after a rejoin', async () => {
  for (const node of ['n2', 'n3']) await world.scene.cluster.installAgents(node);
  await untilNotified(2);
  await plugin(`member rejoin n2 ${yes}`, 0);
  expect(await plugin('doctor -o json', 1, 3)).not.toContain('former-member');
  expect(await metrics()).toContain('former_members_running{node="n1"} 0');
  expect(notifications).toMatchObject([{ event: 'former-member-running' }, { event: 'former-member-stopped' }]);
});

test('another etcd with the same name and address raises no alarm', async () => {
  const { scene, supervisor } = world;
  await supervisor.paused(async () => {
    await scene.cluster.powerOff('n3');
    await scene.cluster.loseData('n3');
    await scene.configure('n3', (command) => {
      const url = command.find((word) => word.startsWith('--listen-peer-urls'))?.split('=')[1] ?? '';
      return [...command.filter((word) => !word.startsWith('--initial-cluster')), `--initial-cluster=n3=${url}`];
    });
    await scene.start('n3');
  });
  await scene.cluster.untilEtcdHealthy('n3');
  expect(await plugin('member fence', 0)).toContain('No former member');
});
