/**
 * Converts the lab's etcd static pods into systemd units with the same data, an environment file and a host binary. The
 * lab is recreated afterwards.
 */
import { describe, expect } from '@jest/globals';
import { basename, join } from 'node:path';
import { run, until } from '../lab/command.ts';
import { testAll } from '../support/local/tier.ts';
import { becomesUnit, variables } from './as-unit.ts';
import { expectStopped } from './injuries.ts';
import { consent, kills, restoreCaseMs as caseMs, Restoring, say } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import type { Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { useStageToSpoil } from './own-lab.ts';

describe('etcd under systemd', () => {
  let restoring: Restoring;
  let stage: Stage;
  const onAll = (line: string) => Promise.all(restoring.nodes.map((node) => stage.shell(node, line)));

  useStageToSpoil({}, async (ready) => {
    stage = ready;
    restoring = await Restoring.open(stage);
    await onAll(becomesUnit);
    await stage.lab.untilHealthy({ timeoutMs: 120_000 });
  });

  const stateIn = async (node: string) =>
    /^ETCD_INITIAL_CLUSTER_STATE="?([a-z]*)"?$/m.exec(await stage.shell(node, `cat ${variables}`))?.[1];
  const unitIs = async (node: string) => (await stage.shell(node, 'systemctl is-active etcd || true')).trim();
  const expectWell = async () => {
    await stage.lab.untilHealthy({ timeoutMs: 120_000 });
    expectCode(await stage.plugin(['status', '--access', stage.accessFile]), 0);
    for (const node of restoring.nodes) {
      expect(await unitIs(node)).toBe('active');
      expect(await stage.shell(node, 'ls /etc/systemd/system/etcd.service.d 2> /dev/null || true')).toBe('');
      expect(await restoring.manifestsOn(node)).toBe(
        'kube-apiserver.yaml kube-controller-manager.yaml kube-scheduler.yaml',
      );
    }
    expect(await restoring.openOperation()).toBe('');
  };

  testAll(
    'restore restarts the units and writes `existing` and all members to their environment files',
    async () => {
      expect(await stateIn('cp2')).toBe('new');
      await restoring.writeLater();
      const ran = await restoring.restore('-o', 'json');
      done(ran);
      say('systemd', ran);
      await restoring.expectServed();
      await expectWell();
      for (const node of restoring.nodes) expect(await stateIn(node)).toBe('existing');
      const text = await stage.shell('cp2', `cat ${variables}`);
      expect(text).toMatch(
        /^ETCD_INITIAL_CLUSTER="member-cp1=https:\/\/\S+,member-cp2=https:\/\/\S+,member-cp3=https:\/\/\S+"$/m,
      );
      expect((await stage.plugin(['kept', 'list'])).stdout).toMatch(
        /^cp2 +r-\w+ +old configuration of etcd\.service .*\/etc\/etcd\/kubectl-etcd\/r-\w+\/etcd\.conf/m,
      );
    },
    caseMs,
  );

  testAll(
    "restores an older tool's archive after two members lose their data, and keeps a unit stopped across a reboot",
    async () => {
      const archive = join(stage.work, `prod-backup-etcd-${stage.lab.etcdVersion}-20261124030000.db.tar.gz`);
      await run(['tar', '-czf', archive, '-C', stage.work, basename(restoring.snapshot)]);
      restoring.snapshot = archive;
      await restoring.writeLater();
      const lost = 'systemctl stop etcd && rm -rf /var/lib/etcd/member';
      await Promise.all(['cp1', 'cp3'].map((node) => stage.shell(node, lost)));
      await restoring.whenBegun('exchange.cp2.exchange', kills);
      await stage.lab.happens('power-cut', 'cp2');
      await stage.lab.happens('boot', 'cp2');
      await expectStopped(stage, 'cp2', ['etcd'], 20);
      expect([await unitIs('cp2'), (await stage.shell('cp2', 'systemctl is-enabled etcd')).trim()]).toEqual([
        'inactive',
        'enabled',
      ]);
      const ran = await restoring.resumed();
      done(ran);
      await restoring.expectServed();
      await expectWell();
    },
    caseMs,
  );

  testAll(
    'rollback restores the old environment file and the old data',
    async () => {
      await restoring.writeLater();
      const before = await stage.shell('cp3', `cat ${variables}`);
      await restoring.whenBegun('check.cp1.check', kills);
      done(await stage.plugin(['operation', 'rollback', await restoring.openOperation(), ...consent]));
      await expectWell();
      expect(await stage.shell('cp3', `cat ${variables}`)).toBe(before);
      expect(await restoring.laterIsThere()).toBe(true);
    },
    caseMs,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));

  // Last, because it leaves cp3 without Kubernetes.
  testAll(
    'replaces a reinstalled member, including its systemd setup, after being killed halfway',
    async () => {
      await using ssh = await sshToNodes(stage);
      const replace = ['member', 'replace', 'cp3', '--ssh', 'deploy@ssh-cp3', ...consent];
      const environment = { PATH: ssh.PATH };
      await stage.lab.happens('wipe', 'cp3');
      // Kill the plugin while it copies the programs, before it asks for confirmation.
      const copying = "copying etcd's programs";
      const killed = await stage.plugin(replace, {
        environment,
        meanwhile: (child, output) =>
          child.stderr?.on('data', () => output.stderr.includes(copying) && child.kill('SIGKILL')),
      });
      expect(killed).toMatchObject({ signal: 'SIGKILL', stderr: expect.stringContaining(copying) });
      done(await stage.plugin(replace, { environment }));
      const { document } = await stage.status();
      expect(document.members.map(({ status }) => status)).toEqual(['healthy', 'healthy', 'healthy']);
      const text = await stage.shell('cp3', `cat ${variables}; systemctl is-enabled etcd; stat -c %a /var/lib/etcd`);
      for (const line of [
        /^ETCD_NAME="member-cp3"$/m,
        /^ETCD_INITIAL_CLUSTER_STATE="?existing"?$/m,
        /^enabled\n700$/m,
      ]) {
        expect(text).toMatch(line);
      }
      await stage.lab.happens('power-cut', 'cp3');
      await stage.lab.happens('boot', 'cp3');
      await until(
        'all three members to be healthy after the reboot of cp3',
        async () => {
          const { code, stderr } = await stage.lab.etcdctl('cp1', ['endpoint', 'health', '--cluster']);
          return code === 0 || stderr;
        },
        { timeoutMs: 60_000 },
      );
    },
    caseMs,
  );
});
