/**
 * Tests `salvage` after all three members of a cluster with a backup lose power. Their logs only go back to a restore,
 * so a log alone can't rebuild a database. The cases build on each other.
 */
import { expect, jest } from '@jest/globals';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Scene, keyOf, prefix } from '../faults/disasters/scene.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(300_000);
const consent = ['--yes', '--cluster-name', 'local'];
let work: string;
let cluster: LocalCluster;
let scene: Scene;

const keysIn = (text: string) => text.split('\n').filter((line) => line.startsWith(prefix));

useLocalCluster({ members: 3, tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  scene = new Scene(cluster, ready.etcdDirectory);
  await scene.write(60);
  done(await scene.plugin('snapshot', 'save', 'first.db'));
  done(await scene.plugin('restore', 'first.db', ...consent));
  await scene.write(10);
  done(await scene.plugin('store', 'add', 'main', `node://${work}/backups`, '--no-encryption'));
  done(await scene.plugin('snapshot', 'save', 'main', '--node', 'n1'));
  await scene.write(10);
  for (const node of scene.nodes) await scene.flushed(node);
});

testAll('refuses to read a running member, or to restore over a cluster that has quorum', async () => {
  expect(expectCode(await scene.plugin('salvage', '--dry-run'), 5).stderr).toContain('snapshot save --node');
  await scene.powerCut('n3');
  const { stderr } = expectCode(await scene.plugin('salvage', '--node', 'n3', '--restore', ...consent), 5);
  expect(stderr).toContain('kubectl etcd member rejoin n3');
  await scene.powerCut('n1', 'n2');
});

testAll("fills a gap from the other members' databases", async () => {
  await scene.spoil(scene.database('n1'), keyOf(30), 'page');
  expect((await scene.plugin('salvage', scene.path('n1', 'data'), '--dry-run')).stdout).toContain(
    'an unknown number lost',
  );
  const { stdout } = done(await scene.plugin('salvage', '--node', 'n1', '--dry-run'));
  expect(stdout).toMatch(/all \d+ keys are exact[^]*the database of n2 was used/);
  expect(stdout).not.toContain('backup');
});

testAll('without any database, recover replays a log on top of the older backup', async () => {
  for (const node of scene.nodes) rmSync(scene.database(node));
  expectCode(await scene.plugin('snapshot', 'save', '--stopped', 'disk.db'), 5);
  expect(existsSync(join(cluster.directory, 'disk.db'))).toBe(false);
  expect((await scene.plugin('doctor')).stdout).toContain('kubectl etcd salvage --restore');
  const { stdout } = done(await scene.plugin('recover', ...consent));
  expect(stdout).toMatch(/all \d+ keys are exact[^]*the backup \S+ in main was used/);
  expect(keysIn(await scene.etcdctl('n2', ['get', prefix, '--prefix', '--keys-only']))).toHaveLength(80);
});
