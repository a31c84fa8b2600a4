/** Faults that etcd itself doesn't report. */
import { expect, jest } from '@jest/globals';
import { injuries } from '../faults/disasters/generator/injuries.ts';
import { parse } from '../faults/disasters/generator/scenario.ts';
import { openWorld } from '../faults/disasters/generator/world.ts';
import type { Scene } from '../faults/disasters/scene.ts';
import { callEtcd } from '../support/local/call-etcd.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(120_000);

async function injuredScene(text: string, stack: AsyncDisposableStack): Promise<Scene> {
  const scenario = parse(text);
  const world = await openWorld(scenario, stack);
  for (const { injury, nodes } of scenario.rounds.flat()) {
    await world.supervisor.paused(() => injuries[injury](world, nodes));
  }
  await world.settle();
  await world.scene.cluster.installAgents();
  return world.scene;
}

testAll('status reports a member that drops every write', async () => {
  await using stack = new AsyncDisposableStack();
  const scene = await injuredScene('1 late-agents: delete-log n1', stack);
  expect(await scene.plugin('status')).toMatchObject({ code: 3, stdout: expect.stringContaining('drops every write') });
});

testAll('restore refuses peer URLs where etcd does not listen', async () => {
  await using stack = new AsyncDisposableStack();
  const scene = await injuredScene('3 late-agents: move-peer-port n1 n2 n3', stack);
  expect(await scene.plugin('restore', scene.ownSnapshot, '--dry-run')).toMatchObject({
    code: 5,
    stderr: expect.stringContaining('set --initial-advertise-peer-urls to'),
  });
});

testAll('member rejoin refuses a cluster that the new member could not find', async () => {
  await using stack = new AsyncDisposableStack();
  const scene = await injuredScene('3 late-agents: restore-with-wrong-flags n1 n2 n3', stack);
  expect(await scene.plugin('member', 'rejoin', 'n2', '--wiped', 'n3', '--dry-run')).toMatchObject({
    code: 5,
    stderr: expect.stringContaining('kubectl etcd readdress'),
  });
});

testAll('doctor --fix cures a corrupt leader beside a member that is down', async () => {
  await using stack = new AsyncDisposableStack();
  const scene = await injuredScene('3 late-agents: change-value n1 + zero-meta-pages n3', stack);
  type Status = { readonly header: { readonly member_id: string }; readonly leader: string };
  const { header, leader } = await callEtcd<Status>(scene.cluster.member('n1'), 'maintenance/status', {});
  if (leader !== header.member_id) {
    await callEtcd(scene.cluster.member('n2'), 'maintenance/transfer-leadership', { targetID: header.member_id });
  }
  expect((await scene.plugin('doctor')).stdout).toContain('kubectl etcd member move-leader n2');
  const { stdout } = await scene.plugin('doctor', '--fix', '-o', 'json', '--yes', '--cluster-name', 'local');
  expect(JSON.parse(stdout)).toMatchObject({
    critical: 0,
    ran: ['move-leader n2', 'rejoin n3', 'rejoin n1'].map((words) => ({ args: ['member', ...words.split(' ')] })),
  });
  const hashOn = async (node: string) =>
    (await callEtcd<{ readonly hash: number }>(scene.cluster.member(node), 'maintenance/hashkv', {})).hash;
  const [soundHash, ...hashes] = await Promise.all(['n2', 'n1', 'n3'].map(hashOn));
  expect(hashes).toEqual([soundHash ?? NaN, soundHash]);
});
