/** Tests that `doctor` finds a better copy of a real etcd's data, and only then. The cases build on each other. */
import { expect, jest, test } from '@jest/globals';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Scene } from '../faults/disasters/scene.ts';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(180_000);
const confirmed = ['--yes', '--cluster-name', 'local'];
const fix = ['doctor', '--fix', ...confirmed];
let cluster: LocalCluster;
let scene: Scene;

const call = (method: string, body: object) =>
  callEtcd<{ header: { revision: string }; count?: string }>(cluster.member('n1'), method, body);
const under = (folder: string) => ({ key: base64(`/registry/${folder}/`), range_end: base64(`/registry/${folder}0`) });
const count = async (folder: string) => Number((await call('kv/range', under(folder))).count ?? 0);
const remove = async (folder: string) => Number((await call('kv/deleterange', under(folder))).header.revision);

async function put(...names: readonly string[]): Promise<void> {
  for (const name of names) await call('kv/put', { key: base64(`/registry/${name}`), value: base64('{}') });
}

async function compact(): Promise<void> {
  await call('kv/compaction', { revision: (await call('kv/range', under('none'))).header.revision });
}

/** Replaces the secrets and their history. The 200 in kube-system come after the other 5,000. */
async function putManySecrets(): Promise<void> {
  await remove('secrets');
  for (let batch = 0; batch < 52; batch += 1) {
    const folder = `/registry/secrets/${batch < 50 ? 'apps' : 'kube-system'}`;
    const success = Array.from({ length: 100 }, (_, index) => ({
      request_put: { key: base64(`${folder}/${batch}-${index}`), value: base64('{}') },
    }));
    await call('kv/txn', { success });
  }
  await compact();
}

async function dataFindings(): Promise<string[]> {
  const { stdout } = await scene.plugin('doctor', '-o', 'json');
  const { findings } = JSON.parse(stdout) as { findings: { severity: string; rule: string; what: string }[] };
  return findings
    .filter(({ severity, rule }) => severity !== 'info' && /^(data|keys|cluster)-/.test(rule))
    .map(({ what }) => what);
}

useLocalCluster({ members: 1, tls: true }, async (ready) => {
  cluster = ready.cluster;
  scene = new Scene(cluster, ready.etcdDirectory);
  await scene.write(5);
  await put('secrets/kube-system/a', 'secrets/shop/b', 'secrets/shop/c', 'events/shop/a', 'events/shop/b');
  await put('configmaps/shop/a', 'configmaps/shop/b', 'minions/a', 'minions/b');
});

test('ignores purged events, an emptied namespace, and objects that were deleted one by one', async () => {
  await remove('events');
  await remove('configmaps/shop');
  for (const name of ['a', 'b']) await call('kv/deleterange', { key: base64(`/registry/minions/${name}`) });
  expect(await dataFindings()).toEqual([]);
});

test('names a mass deletion, even after objects of that kind were created again', async () => {
  // Otherwise the emptied namespace would count as the first batch.
  await compact();
  const revision = await remove('secrets');
  await put('secrets/kube-system/new');
  expect(await dataFindings()).toEqual([`all secrets were deleted directly in etcd, at revision ${revision}`]);
});

testAll('refuses a revision that the history lacks', async () => {
  expect(expectCode(await scene.plugin('salvage', '--revision', '2'), 1).stderr).toContain('no longer holds');
  expect(expectCode(await scene.plugin('salvage', '--revision', '9999'), 1).stderr).toContain('does not have');
});

testAll('goes back to just before the deletion, but only with consent', async () => {
  expect((await scene.plugin(...fix)).stderr).toContain('--allow-data-loss');
  expect(await count('secrets')).toBe(1);
  await scene.plugin(...fix, '--allow-data-loss');
  expect([await count('secrets'), await count('events')]).toEqual([3, 0]);
  // The old data that the restore has kept raises no alarm.
  expect(await dataFindings()).toEqual([]);
});

testAll('brings back the writes in the folder that etcd used before it went back to a stale one', async () => {
  const [stale, moved, description] = [
    scene.path('n1', 'data'),
    scene.path('n1', 'srv/etcd'),
    scene.path('n1', 'etcd.json'),
  ];
  const original = readFileSync(description, 'utf8');
  const restartIn = async (folder: string, meanwhile?: () => void) => {
    await cluster.killEtcd('n1');
    meanwhile?.();
    writeFileSync(description, original.replaceAll(stale, folder));
    await cluster.launchDescribed('n1');
    await cluster.untilHealthy('n1');
  };
  await restartIn(moved, () => cpSync(stale, moved, { recursive: true }));
  await put(...Array.from({ length: 20 }, (_, index) => `configmaps/shop/${index}`));
  // etcd commits to its database every 100 ms.
  await sleep(500);
  // The stale folder is older than the served one.
  expect((await dataFindings()).join()).not.toContain('is back on');
  await restartIn(stale);
  expect(await dataFindings()).toEqual([expect.stringContaining(`lacks the writes in ${moved}`)]);
  await scene.plugin(...fix, '--allow-data-loss');
  expect(await count('configmaps/shop')).toBe(20);
  expect(await dataFindings()).toEqual([]);
});

testAll('undoes all batches of a deletion', async () => {
  await putManySecrets();
  done(await scene.plugin('del', '/registry/secrets/', '--prefix', '--allow-dangerous', ...confirmed));
  expect(await dataFindings()).toEqual([expect.stringContaining('secrets were deleted directly in etcd, in batches')]);
  await scene.plugin(...fix, '--allow-data-loss');
  expect(await count('secrets')).toBe(5_200);
});

testAll('names the backup that has the batches from before the last compaction', async () => {
  await putManySecrets();
  await scene.backUp();
  await remove('secrets/apps');
  await put('leases/kube-system/a');
  await compact();
  await remove('secrets');
  const { stdout } = expectCode(await scene.plugin(...fix, '--allow-data-loss'), 1);
  expect(stdout).toMatch(/about (499\d|5000) keys were already missing .* the backup \S+ in disk has them/);
  expect(await count('secrets')).toBe(0);
  const [, restore = ''] = /kubectl etcd (restore .*)/.exec(stdout) ?? [];
  done(await scene.plugin(...restore.split(' '), ...confirmed));
  expect(await count('secrets')).toBe(5_200);
});
