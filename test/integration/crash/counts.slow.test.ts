/**
 * Restores clusters of one and five members in local mode, also with the plugin killed midway and then resumed or
 * rolled back.
 */
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { describeEach, testAll } from '../../support/local/tier.ts';

jest.setTimeout(120_000);

describeEach(['1', '5'], ['1'])('a %s-member cluster', (count) => {
  const members = Number(count);
  const last = `exchange.n${members}.exchange`;
  let scene: Scene;
  let restore: string[];

  beforeEach(async () => {
    scene = await Scene.open({ members });
    restore = ['restore', await scene.saveBetween(), ...consent];
  }, 60_000);
  afterEach(() => scene.close());

  test('restores exactly the snapshot on every member', async () => {
    expectCode(await scene.plugin(...restore), 0);
    await expectKeys('/kept');
  });

  testAll("resumes after the plugin is killed while the last member's data is being replaced", async () => {
    const id = await scene.killPluginAt(last, restore);
    expectCode(await scene.plugin('operation', 'resume', id), 0);
    await expectKeys('/kept');
  });

  testAll("rolls back after the plugin is killed while the last member's data is being replaced", async () => {
    const id = await scene.killPluginAt(last, restore);
    expectCode(await scene.plugin('operation', 'rollback', id, ...consent), 0);
    await expectKeys('/kept', '/later');
  });

  async function expectKeys(...keys: string[]): Promise<void> {
    await scene.untilWell();
    for (const name of scene.names) expect(scene.keysOn(name)).toEqual(keys);
    expect((await scene.plugin('status')).stdout).toMatch(new RegExp(`MEMBERS ${members} of ${members} healthy`));
  }
});
