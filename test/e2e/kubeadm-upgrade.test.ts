/**
 * One node with a backup schedule goes through a restore, a real `kubeadm upgrade apply` and a reboot, none of which
 * may alarm `doctor`. Then it goes back to a backup from before the upgrade. The cases build on each other.
 */
import { expect } from '@jest/globals';
import { until } from '../lab/command.ts';
import { labUpgradeFlags, prepareUpgrade } from '../lab/upgrade.ts';
import { done } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { expectKubectlWorks, fix, type } from './bad-night.ts';
import { useOwnLab } from './own-lab.ts';
import { confirmed, storyMs, type Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';

const noWarning = /no problems found[^]*exit code 0/;
let user: Stranger;
let upgrade: string[];
let oldBackup: string;
const olderKubernetes = /warning: the snapshot is from an older Kubernetes, v1\.33\.\d+, .* stays at v1\.34/;

/** Runs a command on the machine that has the key of the backups. */
const asAdmin = (...words: string[]) =>
  type({ rescue: (argv) => user.plugin(argv).then((ran) => ({ ...ran, code: ran.code ?? -1 })) }, ...words);

async function newestBackup(): Promise<string> {
  const ran = await user.plugin(['snapshot', 'list', '-o', 'name']);
  done(ran);
  return /^snapshot\/(.*)/.exec(ran.stdout)?.[1] ?? '';
}

async function untilScheduledBackup(): Promise<void> {
  const last = await newestBackup();
  await until('a scheduled backup', async () => (await newestBackup()) > last || `the newest is ${last}`, {
    timeoutMs: 90_000,
    intervalMs: 3_000,
  });
}

/** Backs up first, because a backup that was due while etcd was down is a valid reason for a warning. */
async function expectBackupAndNoWarning(): Promise<void> {
  const backsUp = async () => {
    const said = await type(user, 'schedule', 'run', 'main');
    return said.includes('exit code 0') || said;
  };
  // A scheduled backup may be running.
  await until('a backup', backsUp, { timeoutMs: 15_000, intervalMs: 2_000 });
  expect(await type(user, 'doctor')).toMatch(noWarning);
}

useOwnLab(
  ({ probes, containerd2 }) => ({ count: 1, kubernetes: '1.33', etcd: '3.5', probes, containerd2 }),
  async (ready) => {
    user = ready;
    upgrade = await prepareUpgrade(user.lab, '1.34');
  },
);

testAll(
  'doctor raises no warning after a restore',
  async () => {
    const backups = ['--backup-to', 'node:///var/backups', '--backup-key', user.accessFile.replace(/json$/, 'agekey')];
    done(await user.plugin(['install', '--name', 'kubernetes', ...backups, ...confirmed]));
    const everyMinute = ['--cron', '* * * * *', '--jitter', '1s', '--keep-last', '60'];
    expect(await asAdmin('schedule', 'set', 'main', ...everyMinute)).toContain('exit code 0');
    oldBackup = await newestBackup();
    expect(await type(user, 'snapshot', 'save', 'before-upgrade.db')).toContain('exit code 0');
    expect(await type(user, 'restore', 'before-upgrade.db', ...confirmed)).toContain('exit code 0');
    await expectBackupAndNoWarning();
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
  'the schedule still backs up after the upgrade, and doctor raises no warning',
  async () => {
    expect(await user.kubectlOnNode('version')).toContain('Server Version: v1.34');
    await untilScheduledBackup();
    const plan = await asAdmin('restore', 'latest', '--dry-run');
    expect(plan).toContain('exit code 0');
    expect(plan).not.toMatch(/(older|newer) Kubernetes/);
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
    await expectBackupAndNoWarning();
  },
  storyMs,
);

testAll(
  'the plan names the older Kubernetes of a bare snapshot while etcd does not answer',
  async () => {
    await user.shell('cp1', 'cp /root/before-upgrade.db /root/bare.db && kill -STOP $(pidof etcd)');
    const plan = await type(user, 'restore', 'bare.db', '--dry-run');
    await user.shell('cp1', 'kill -CONT $(pidof etcd)');
    await user.lab.untilHealthy({ timeoutMs: 150_000 });
    expect(plan).toContain('the running etcd cannot be read');
    expect(plan).toMatch(olderKubernetes);
  },
  storyMs,
);

testAll(
  'a backup from before the upgrade is restored, and the advice brings the cluster up to date',
  async () => {
    const configuration = () => user.kubectlOnNode('-n kube-system get configmap kubeadm-config -o yaml');
    const said = await asAdmin('restore', oldBackup, '--store', 'main', ...confirmed);
    expect(said).toContain('exit code 0');
    expect(said).toMatch(olderKubernetes);
    expect(await configuration()).toContain('kubernetesVersion: v1.33');

    const advised = /^Still to do: .* on cp1: (kubeadm .*)$/m.exec(said)?.[1] ?? '';
    done(await user.lab.on('cp1', [...advised.split(' '), ...labUpgradeFlags], { timeoutMs: storyMs }));
    expect(await configuration()).toContain('kubernetesVersion: v1.34');
    await expectKubectlWorks(user);
    await expectBackupAndNoWarning();

    // The roles and service accounts of 1.34 need no advice, because Kubernetes brings them back.
    expect(said).not.toMatch(/in force again|created since the snapshot/);
    expect(await user.kubectlOnNode('get clusterrole system:node -o yaml')).toContain('resourceclaims');
    const account = ['-n', 'kube-system', 'get', 'serviceaccount', 'resource-claim-controller'];
    await until('the service account', async () => (await user.lab.kubectl(account)).code === 0 || 'it is missing', {
      timeoutMs: 60_000,
      intervalMs: 2_000,
    });
  },
  storyMs,
);

testEndsWhole(() => ({ lab: user.lab, run: user.rescue }));
