/** Scales a cluster from five members down to one and back up, in local mode. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { describeEach } from '../../support/local/tier.ts';

const written = Array.from({ length: 9 }, (_, at) => `/key/${at}`);

describeEach(['3.5', '3.4'], [])('scaling between one, three and five members, etcd %s', (version) => {
  let scene: Scene;

  beforeAll(async () => {
    scene = await Scene.open({ version, members: 5 });
  }, 120_000);
  afterAll(() => scene.close());

  const change = async (way: 'add' | 'remove', ...names: string[]) => {
    for (const name of names) {
      scene.etcdctl('n1', 'put', written[scene.keysOn('n1').length] ?? '', 'x');
      expectCode(await scene.plugin('member', way, name, ...consent), 0);
    }
  };

  /**
   * Expects exactly these voting members, each with all writes. With three or more, also checks each member's
   * --initial-cluster.
   */
  async function expectMembers(...names: string[]): Promise<void> {
    expect(await scene.members()).toEqual(names);
    expect(await scene.openOperations()).toEqual([]);
    for (const name of names) {
      expect(scene.keysOn(name)).toEqual(written.slice(0, scene.keysOn('n1').length));
      if (names.length < 3) continue;
      const listed = scene
        .flagOf(name, 'initial-cluster')
        ?.replaceAll(/=[^,]+/g, '')
        .split(',');
      expect(listed?.sort()).toEqual(names);
      expect(scene.flagOf(name, 'initial-cluster-state')).toBe('existing');
    }
  }

  test('scales down to one member, starting with the leader, and back up by adding learners', async () => {
    expectCode(await scene.plugin('member', 'move-leader', 'n5'), 0);
    await change('remove', 'n5', 'n4');
    await expectMembers('n1', 'n2', 'n3');
    await change('remove', 'n3', 'n2');
    await expectMembers('n1');

    const shown = await scene.plugin('member', 'add', 'n2', '--dry-run');
    expect(shown.stdout).toContain('n2 joins as a non-voting learner');
    await change('add', 'n2', 'n3');
    await expectMembers('n1', 'n2', 'n3');
    await change('add', 'n4', 'n5');
    await expectMembers('n1', 'n2', 'n3', 'n4', 'n5');
  }, 480_000);
});
