/**
 * Lab recoveries under worse conditions than in recover.test.ts. Each case discards its lab, which is faster than healing it.
 */
import { afterEach, beforeEach, describe, expect } from '@jest/globals';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { testAll } from '../support/local/tier.ts';
import { crashingEtcd, discardLabOf, unplugged, untilEtcd } from './injuries.ts';
import { consent, recoverCaseMs as caseMs, Recovering } from './recovering.ts';
import { untilBegun } from './restoring.ts';
import type { Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { expectInTime } from '../support/local/time-limits.ts';

const dead = ['--dead', 'cp2', '--dead', 'cp3'];
const put = (stage: Stage, node: string, key: string) =>
  stage.lab.etcdctl(node, ['--command-timeout=2s', 'put', key, 'x']);
const keysOn = async (stage: Stage, node: string, prefix: string) =>
  done(await stage.lab.etcdctl(node, ['get', prefix, '--prefix', '--keys-only']))
    .stdout.split('\n')
    .filter(Boolean);

describe('recover', () => {
  let recovering: Recovering;
  let stage: Stage;

  beforeEach(async () => {
    recovering = await Recovering.open();
    ({ stage } = recovering);
  }, caseMs);
  afterEach(async () => {
    await stage.close();
    await discardLabOf(stage);
  }, caseMs);

  testAll(
    'stops a partitioned quorum that was declared dead when it reconnects, and reports its lost writes',
    async () => {
      await using cut = await unplugged(stage, 'cp1');
      await recovering.untilNoQuorum(() => recovering.on('cp1', 'status'));
      for (let at = 0; at < 20; at += 1) done(await put(stage, 'cp2', `/window/${at}`));
      done(await recovering.on('cp1', 'recover', ...dead, ...consent));
      // There are two clusters for as long as the partition lasts.
      done(await put(stage, 'cp1', '/kept/1'));
      done(await put(stage, 'cp2', '/window/last'));
      const begunMs = Date.now();
      await cut.undo();
      for (const node of ['cp2', 'cp3']) await untilEtcd(stage, node, 'gone');
      process.stderr.write(`    plugged in again: etcd of both stopped after ${Date.now() - begunMs} ms\n`);
      expectInTime(Date.now() - begunMs, 13_000);
      expect(await keysOn(stage, 'cp1', '/window')).toEqual([]);
      for (const node of ['cp2', 'cp3']) {
        await recovering.untilFenced(node);
        const refused = expectCode(await recovering.plugin('member', 'rejoin', node, ...consent), 5);
        expect(refused.stderr).toContain(`would lose the writes that only ${node} has`);
        done(await recovering.plugin('member', 'rejoin', node, '--allow-data-loss', ...consent));
      }
      await recovering.expectWhole();
      await expectWholeCluster({ lab: stage.lab, run: stage.plugin });
      expect(await keysOn(stage, 'cp3', '/kept')).toEqual(['/kept/1']);
    },
    caseMs,
  );

  testAll(
    '--method restore creates a new cluster with higher revisions from a crash-looping survivor, without the first node',
    async () => {
      done(await put(stage, 'cp2', '/kept/1'));
      const revision = async () =>
        (await stage.status(['--access', stage.accessFile])).document.members.find(({ node }) => node === 'cp2')
          ?.revision ?? NaN;
      const before = await revision();
      await stage.lab.happens('power-cut', 'cp1', 'cp3');
      await crashingEtcd(stage, 'cp2');
      const recover = ['recover', '--dead', 'cp1,cp3', '--method', 'restore'];
      const shown = done(await recovering.plugin(...recover, '--dry-run'));
      expect(shown.stdout).toMatch(/would save the data of cp2[^]*Nothing was saved/);
      await stage.shell('cp2', '! find /var/lib/etcd* -name snapshot-of-stopped | grep .');
      done(await recovering.plugin(...recover, ...consent));
      expect(await keysOn(stage, 'cp2', '/kept')).toEqual(['/kept/1']);
      expect(await revision()).toBeGreaterThan(before * 1.1);
    },
    caseMs,
  );

  testAll(
    'recovers from a crash-looping survivor that loses power twice, and drops a leftover learner',
    async () => {
      done(
        await stage.lab.etcdctl('cp1', ['member', 'add', '--learner', 'cp9', '--peer-urls=https://10.99.0.99:2380']),
      );
      done(await put(stage, 'cp1', '/kept/1'));
      await stage.lab.happens('power-cut', 'cp2', 'cp3');
      await recovering.untilNoQuorum();
      await crashingEtcd(stage, 'cp1');
      await rebootDuring('force-new-cluster.cp1.force-new-cluster', ['recover', ...dead, ...consent]);
      const listed = await recovering.plugin('operation', 'list', '-o', 'json');
      const { operations } = JSON.parse(listed.stdout) as { operations: { id: string; open: boolean }[] };
      const resume = ['operation', 'resume', operations.find(({ open }) => open)?.id ?? ''];
      await rebootDuring('check.cp1.check', resume);
      done(await recovering.plugin(...resume));
      expect(await keysOn(stage, 'cp1', '/kept')).toEqual(['/kept/1']);
      await recovering.keptIsThere();
      await recovering.expectNoFlag('cp1');
      const { stdout } = done(await stage.lab.etcdctl('cp1', ['member', 'list']));
      expect(stdout.trim().split('\n')).toHaveLength(1);
    },
    caseMs,
  );

  /** Cuts cp1's power, and boots it. Also kills the plugin, which would otherwise wait 40 s for the node. */
  async function rebootDuring(step: string, argv: readonly string[]): Promise<void> {
    const { signal, stderr } = await stage.plugin([...argv, '--access', stage.accessFile], {
      environment: pluginCoordinates,
      meanwhile: (child) =>
        void untilBegun(stage, step)
          .then(() => stage.lab.happens('power-cut', 'cp1'))
          .then(
            () => child.kill('SIGKILL'),
            () => child.kill('SIGTERM'),
          ),
    });
    if (signal !== 'SIGKILL') throw new Error(`the power was not cut during ${step}: ${stderr}`);
    await stage.lab.happens('boot', 'cp1');
    await stage.shell('cp1', "for i in $(seq 300); do ss -Hltn | grep -q ':2378 ' && exit 0; sleep 0.2; done; exit 1");
  }
});
