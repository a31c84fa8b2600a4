/**
 * The only test of the built program in the fastest test tier. It uses three real etcd members and agents, and doesn't
 * need root.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { consent, Scene } from '../crash/scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';

let scene: Scene;
beforeAll(async () => {
  scene = await Scene.open();
}, 60_000);
afterAll(() => scene.close());

test('saves a snapshot, is killed while restoring it, and resumes', async () => {
  const snapshot = await scene.saveBetween();
  expectCode(await scene.plugin('snapshot', 'verify', snapshot), 0);

  const id = await scene.killPluginAt('exchange', ['restore', snapshot, ...consent]);
  expect(await scene.openOperations()).toMatchObject([{ id }]);

  const { stderr } = expectCode(await scene.plugin('operation', 'resume', id), 0);
  expect(stderr).toMatch(/Restored, and the cluster is whole: all 3 members vote\.\n$/);
  for (const name of scene.names) expect(scene.keysOn(name)).toEqual(['/kept']);
  expect(await scene.members()).toEqual(scene.names);
  expect(await scene.openOperations()).toEqual([]);
}, 120_000);
