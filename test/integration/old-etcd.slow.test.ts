/** The main job on the oldest etcd that we support, as one story on one cluster. Other files cover etcd 3.5. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { consent, Scene } from './crash/scene.ts';
import { done } from '../support/local/expect-code.ts';

let scene: Scene;
beforeAll(async () => {
  scene = await Scene.open({ version: '3.4' });
  await scene.untilToolsAreKept();
}, 60_000);
afterAll(() => scene.close());

const revision = () =>
  (JSON.parse(scene.etcdctl('n1', 'get', '/kept', '-w', 'json')) as { header: { revision: number } }).header.revision;

test('saves, drills, restores, rejoins and recovers on etcd 3.4', async () => {
  const snapshot = await scene.saveBetween();
  expect(JSON.parse(done(await scene.plugin('drill', snapshot, '-o', 'json')).stdout)).toMatchObject({
    etcdVersion: expect.stringMatching(/^3\.4\./) as unknown,
    keys: 1,
  });

  done(await scene.plugin('restore', snapshot, ...consent));
  expect(scene.names.map((name) => scene.keysOn(name))).toEqual([['/kept'], ['/kept'], ['/kept']]);
  const restored = revision();
  expect(restored).toBeGreaterThan(1_000_000);

  await scene.cluster.loseData('n3');
  // n3 may have been the leader, so wait for an election.
  await scene.cluster.untilHealthy('n1', 'n2');
  done(await scene.plugin('member', 'rejoin', 'n3', ...consent));
  expect(await scene.members()).toEqual(['n1', 'n2', 'n3']);
  expect(scene.keysOn('n3')).toEqual(['/kept']);

  scene.etcdctl('n1', 'put', '/last', 'x');
  for (const name of ['n2', 'n3']) await scene.cluster.powerOff(name);
  done(await scene.plugin('recover', '--dead', 'n2,n3', ...consent));
  expect(scene.membersOn('n1')).toEqual(['n1']);
  expect(scene.keysOn('n1')).toEqual(['/kept', '/last']);
  expect(revision()).toBeGreaterThan(restored + 1_000_000);
}, 240_000);
