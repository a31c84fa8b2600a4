/** One node goes through a restore, a real `kubeadm upgrade apply` and a reboot. None of it may alarm `doctor`. */
import { expect } from '@jest/globals';
import { until } from '../lab/command.ts';
import { prepareUpgrade } from '../lab/upgrade.ts';
import { done } from '../local/expect-code.ts';
import { testAll } from '../local/tier.ts';
import { expectKubectlWorks, fix, type } from './bad-night.ts';
import { useOwnLab } from './own-lab.ts';
import { confirmed, storyMs, type Stranger } from './stranger.ts';

const noWarning = /no problems found[^]*exit code 0/;
let user: Stranger;
let upgrade: string[];

useOwnLab(
  ({ probes }) => ({ count: 1, kubernetes: '1.33', etcd: '3.5', probes }),
  async (ready) => {
    user = ready;
    upgrade = await prepareUpgrade(user.lab, '1.34');
  },
);

testAll(
  'doctor raises no warning after a restore',
  async () => {
    done(await user.plugin(['install', '--name', 'kubernetes', '--backup-to', 'node:///var/backups', ...confirmed]));
    expect(await type(user, 'snapshot', 'save', 'before-upgrade.db')).toContain('exit code 0');
    expect(await type(user, 'restore', 'before-upgrade.db', ...confirmed)).toContain('exit code 0');
    expect(await type(user, 'doctor')).toMatch(noWarning);
  },
  storyMs,
);

testAll(
  'nothing is critical, and nothing is repaired, while kubeadm replaces etcd',
  async () => {
    const etcdPid = () => user.shell('cp1', 'pidof etcd || true');
    const before = await etcdPid();
    const meanwhile = async () => {
      await until('etcd to stop', async () => (await etcdPid()) !== before || 'it runs', { timeoutMs: 180_000 });
      const reports = await Promise.all([type(user, 'doctor'), fix(user)]);
      return { reports, restore: await type(user, 'restore', 'before-upgrade.db', ...confirmed) };
    };
    const [{ reports, restore }] = await Promise.all([
      meanwhile(),
      user.lab.on('cp1', upgrade, { timeoutMs: storyMs }).then(done),
    ]);
    for (const report of reports) {
      expect(report).toMatch(/: 1 warning[^]*kubeadm upgrade apply has been running on cp1[^]*exit code 3/);
      expect(report).not.toMatch(/CRITICAL|Remedy|--fix can run/);
    }
    expect(restore).toMatch(/kubeadm upgrade apply is running[^]*exit code 5/);
  },
  storyMs,
);

testAll(
  'doctor raises no warning after the upgrade',
  async () => {
    expect(await user.kubectlOnNode('version')).toContain('Server Version: v1.34');
    expect(await type(user, 'snapshot', 'save', 'after-upgrade.db')).toContain('exit code 0');
    expect(await type(user, 'doctor')).toMatch(noWarning);
  },
  storyMs,
);

testAll(
  'doctor raises no warning after a reboot',
  async () => {
    await user.lab.happens('power-cut', 'cp1');
    await user.lab.happens('boot', 'cp1');
    await user.lab.untilHealthy({ timeoutMs: 150_000 });
    expect(await type(user, 'doctor')).toMatch(noWarning);
  },
  storyMs,
);

testAll(
  'the snapshot from before the upgrade can still be restored',
  async () => {
    expect(await type(user, 'restore', 'before-upgrade.db', ...confirmed)).toContain('exit code 0');
    await expectKubectlWorks(user);
  },
  storyMs,
);
