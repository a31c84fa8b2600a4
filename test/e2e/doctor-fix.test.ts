/**
 * `doctor --fix` and `config set` on one kubeadm node: first as a static pod, then as a systemd unit. The cases build
 * on each other.
 */
import { expect, jest } from '@jest/globals';
import type { ChildProcess } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { becomesUnit, variables } from './as-unit.ts';
import { expiredCertificate } from './expired-certificate.ts';
import { replaced } from './injuries.ts';
import { clusterName, type Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { useStageToSpoil } from './own-lab.ts';

jest.setTimeout(480_000);
const consent = ['--yes', '--cluster-name', clusterName];
const manifest = '/etc/kubernetes/manifests/etcd.yaml';
const mib = 1024 ** 2;
/**
 * A controller exits when it loses its lease. Whether `--fix` must then end its back-off would depend on how long
 * etcd was down in this case and in earlier ones. So one case covers that, and later ones turn leader election off.
 */
const disableLeaderElection = `cd /etc/kubernetes/manifests
  for file in kube-controller-manager.yaml kube-scheduler.yaml; do
    sed s/leader-elect=true/leader-elect=false/ $file > ../$file && mv ../$file .
  done
  until [ "$(pgrep -fc '^kube-.*leader-elect=false')" = 2 ]; do sleep 0.5; done`;
let stage: Stage;

useStageToSpoil({ count: 1 }, (ready) => (stage = ready));

const onNode = (line: string) => stage.shell('cp1', line);
const set = (...words: string[]) => stage.plugin(['config', 'set', ...words, ...consent]);
const kubeadmConfig = () => stage.kubectl('get', 'configmap', 'kubeadm-config', '-n', 'kube-system', '-o', 'yaml');

/** Runs `doctor --fix`, and checks that Kubernetes accepts a write afterwards. @returns the remedies that succeeded. */
async function fix(): Promise<string[]> {
  const ran = await stage.plugin(['doctor', '--fix', '-o', 'json', ...consent]);
  // Tolerate exit code 3, because the lab's slow disk produces a warning.
  if (ran.code !== 3) done(ran);
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
  await stage.kubectl('annotate', '--overwrite', 'namespace', 'default', `fixed=${Date.now()}`);
  const remedies = (JSON.parse(ran.stdout) as { ran: { args: string[]; failure?: string }[] }).ran;
  return remedies.flatMap(({ args, failure }) => (failure === undefined ? args.join(' ') : []));
}

/** Kills etcd whenever it starts with this text in its flags or variables, as if it rejected the setting. */
async function rejecting(text: string): Promise<AsyncDisposable> {
  const kill = `for pid in $(pidof etcd); do grep -qai ${text} /proc/$pid/cmdline /proc/$pid/environ && kill -9 $pid; done`;
  await onNode(`echo 'while sleep 0.1; do ${kill}; done' > /root/reject.sh`);
  await onNode('systemd-run --quiet --collect --unit=reject sh /root/reject.sh');
  return {
    [Symbol.asyncDispose]: async () => {
      await onNode('systemctl stop reject');
    },
  };
}

async function expectRollback(file: string): Promise<void> {
  const before = await onNode(`cat ${file}`);
  await using _ = await rejecting('log.level=debug');
  expect(expectCode(await set('log-level=debug'), 1).stderr).toContain('was rolled back');
  expect(await onNode(`cat ${file}`)).toBe(before);
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
  expect(await kubeadmConfig()).not.toContain('debug');
}

testAll(
  'doctor finds a secret that cannot be decrypted, and advises its key; del makes secrets listable again',
  async () => {
    const key = '/registry/secrets/default/orphan';
    done(await stage.lab.etcdctl('cp1', ['put', key, `k8s:enc:aescbc:v1:lost:${'x'.repeat(48)}`]));
    const list = () => stage.lab.kubectl(['get', 'secrets', '-A', '--request-timeout=10s']);
    await until('listing to fail', async () => (await list()).code !== 0 || 'it works', { timeoutMs: 60_000 });
    const { stdout } = await stage.plugin(['doctor']);
    expect(stdout).toMatch(new RegExp(`cannot list secrets.*${key}: .*key lost.*look for the old key`, 's'));
    // The API server has no encryption configuration, so it may have lost only a flag.
    expect(stdout).not.toContain('kubectl etcd del');
    done(await stage.plugin(['del', key, ...consent]));
    await until('listing to work', async () => (await list()).code === 0 || 'it fails', { timeoutMs: 90_000 });
  },
);

testAll("doctor works while the API server's certificate has expired", async () => {
  const file = { node: 'cp1', path: '/etc/kubernetes/pki/apiserver.crt' };
  await using expired = await replaced(stage, { ...file, content: await expiredCertificate(stage, file) });
  const isRejected = async () => (await stage.lab.kubectl(['version'])).stderr.includes('expired') || 'it works';
  await until('kubectl to reject it', isRejected, { timeoutMs: 90_000 });
  const { stdout, stderr } = await stage.plugin(['doctor']);
  expect(stderr).toContain('has an expired certificate or CA; reaching the agents directly');
  expect(stdout).toMatch(/apiserver\.crt.*kubectl etcd certs renew --all/s);
  await expired.undo();
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
});

testAll(
  'doctor --fix restarts an etcd that has hung until the controllers lost their leases, and they lead again',
  async () => {
    const controllers = ['kube-controller-manager', 'kube-scheduler'];
    const pids = (await onNode(`pidof ${controllers.join(' ')}`)).trim().split(' ');
    expect(pids).toHaveLength(2);
    await onNode('kill -STOP $(pidof etcd)');
    await onNode(`for pid in ${pids.join(' ')}; do while [ -e /proc/$pid ]; do sleep 0.5; done; done`);
    expect(await fix()).toContain('member start cp1');
    for (const name of controllers) {
      const renewedAt = () => stage.kubectl('get', 'lease', name, '-n', 'kube-system', '-o=jsonpath={.spec.renewTime}');
      const before = await renewedAt();
      await until(`${name} to renew its lease`, async () => (await renewedAt()) !== before || before, {
        timeoutMs: 90_000,
      });
    }
  },
);

testAll('config set edits the manifest and kubeadm-config', async () => {
  await onNode(`set -e; ${disableLeaderElection}`);
  done(await set('quota=16MiB', 'initial-cluster-state=existing'));
  expect(await onNode(`cat ${manifest}`)).toContain(`--quota-backend-bytes=${16 * mib}`);
  expect(await kubeadmConfig()).toMatch(/name: initial-cluster-state\s+value: "?existing/);
  await onNode(`kubectl --kubeconfig /etc/kubernetes/admin.conf get configmap kubeadm-config -n kube-system \\
      -o jsonpath='{.data.ClusterConfiguration}' > /root/kubeadm.yaml && kubeadm config validate --config /root/kubeadm.yaml`);
  expect(done(await stage.plugin(['config', 'get', 'quota'])).stdout).toContain('16.0 MiB');
});

testAll('doctor --fix raises the quota when live data fills the database', async () => {
  const stdinFile = join(stage.work, 'ballast');
  await writeFile(stdinFile, 'x'.repeat(300_000));
  const ran: string[] = [];
  // Repeat, because in the first rounds a defragmentation may free enough space.
  for (let at = 0; ran.length < 3 && !ran.some((remedy) => remedy.startsWith('config')); ran.push(...(await fix()))) {
    while ((await stage.lab.etcdctl('cp1', ['put', `/ballast/${at}`], { stdinFile })).code === 0) at += 1;
  }
  expect(ran.at(-1)).toMatch(/^config set quota-backend-bytes=3\dMiB$/);
  expect(await kubeadmConfig()).not.toContain(String(16 * mib));
});

testAll('config set rolls back if the pod does not come back', () => expectRollback(manifest));

testAll('doctor --fix starts a stopped systemd unit', async () => {
  await onNode(`${becomesUnit} && systemctl start etcd && systemctl stop etcd`);
  expect(await fix()).toEqual(['member start cp1']);
});

testAll("config set edits a unit's variables, and doctor --fix finishes it after Ctrl-C", async () => {
  let plugin: ChildProcess | undefined;
  const [interrupted] = await Promise.all([
    stage.plugin(['config', 'set', 'snapshot-count=5000', '--no-rollback', ...consent], {
      meanwhile: (child) => (plugin = child),
    }),
    onNode(`until grep -q 'COUNT.*5000' ${variables}; do sleep 0.1; done`).then(() => plugin?.kill('SIGINT')),
  ]);
  expect(interrupted.stderr).toContain('kubectl etcd operation resume');
  expect(await fix()).toEqual([expect.stringContaining('operation resume')]);
  expect(await onNode(`cat ${variables}`)).toMatch(/^ETCD_SNAPSHOT_COUNT="?5000/m);
});

testAll('config set rolls back if the unit does not come back', () => expectRollback(variables));

testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));
