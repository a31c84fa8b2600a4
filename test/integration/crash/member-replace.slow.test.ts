/** Replaces a member with one on another node in local mode, killing the plugin at several steps. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Ran } from '../../support/local/run-plugin.ts';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { describeEach, testEach } from '../../support/local/tier.ts';

describeEach(['3.5', '3.4'], ['3.5'])('member replace --with, etcd %s', (version) => {
  let scene: Scene;

  beforeAll(async () => {
    scene = await Scene.open({ version, members: 4 });
    expectCode(await scene.plugin('member', 'remove', 'n4', ...consent), 0);
    strip('n4');
    scene.etcdctl('n1', 'put', '/key', 'value');
  }, 120_000);
  afterAll(() => scene.close());

  const strip = (name: string) => {
    for (const each of ['etcd.json', 'data']) rmSync(join(scene.folder(name), each), { recursive: true, force: true });
  };
  const replace = (old: string, by: string, ...more: string[]) => [
    'member',
    'replace',
    old,
    '--with',
    by,
    ...(scene.urls.get(by) ?? []),
    ...more,
    ...consent,
  ];

  /** Expects exactly these voting members, each holding the key that was written earlier. */
  async function expectMembers(ran: Ran, ...names: string[]): Promise<void> {
    expectCode(ran, 0);
    expect(await scene.members()).toEqual(names);
    for (const name of names) expect(scene.etcdctl(name, 'get', '/key', '--consistency=s')).toContain('value');
  }

  test('replaces a healthy leader by adding first, and an unreachable member only with --dead', async () => {
    expectCode(await scene.plugin('member', 'move-leader', 'n3'), 0);
    const shown = await scene.plugin(...replace('n3', 'n4').slice(0, -consent.length), '--dry-run');
    const phases = [...shown.stdout.matchAll(/^ {2}\d+ (\S+)/gm)].map(([, name]) => name);
    expect(phases.indexOf('promote')).toBeLessThan(phases.indexOf('remove'));
    await expectMembers(await scene.plugin(...replace('n3', 'n4')), 'n1', 'n2', 'n4');
    strip('n3');

    await scene.cluster.killAgent('n4');
    await scene.cluster.killEtcd('n4');
    const refused = await scene.plugin(...replace('n4', 'n3'));
    expect(refused).toMatchObject({ code: 5 });
    expect(refused.stderr).toContain('--dead n4');
    await expectMembers(await scene.plugin(...replace('n4', 'n3', '--dead', 'n4')), 'n1', 'n2', 'n3');
    await scene.cluster.restartAgent('n4');
    strip('n4');
  }, 360_000);

  let [member, spare] = ['n3', 'n4'];

  // On etcd 3.4, rejoin.test.ts interrupts the same changes of membership.
  testEach(version === '3.5' ? ['set-up', 'add', 'start-etcd', 'promote', 'stop-OLD', 'remove'] : [], [])(
    'resumes after the plugin is killed during the %s phase',
    async (phase) => {
      const id = await scene.killPluginAt(phase.replace('OLD', member), replace(member, spare));
      await expectMembers(await scene.plugin('operation', 'resume', id), 'n1', 'n2', spare);
      strip(member);
      [member, spare] = [spare, member];
    },
    240_000,
  );
});
