/**
 * Components that a real kubelet, the kernel or systemd keeps restarting. Each story follows doctor's advice. The cases
 * build on each other.
 */
import { expect } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { edit, kill } from '../faults/disasters/control-plane.ts';
import { until } from '../lab/command.ts';
import { testAll } from '../support/local/tier.ts';
import { prepare } from './arrival.ts';
import { expectKubectlWorks, fix, type, untilNamed } from './bad-night.ts';
import { useOwnLab } from './own-lab.ts';
import { storyMs, type Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';

const etcd = '/etc/kubernetes/manifests/etcd.yaml';
const apiServer = '/etc/kubernetes/manifests/kube-apiserver.yaml';
const scheduler = '/etc/kubernetes/manifests/kube-scheduler.yaml';
const containerd = '/etc/containerd/config.toml';
const useless = /etcd (?:recover|restore|member start)/;

let user: Stranger;
const shell = (script: string) => user.shell('cp1', script);

useOwnLab(
  (shape) => ({ ...shape, count: 1 }),
  (ready) => (user = ready),
);

/** Waits longer than the shortened probes of these stories allow. */
async function expectStaysUp(): Promise<void> {
  await untilNamed(user, /^exit code 0$/m);
  const pids = await shell('pidof etcd kube-apiserver');
  await sleep(10_000);
  expect(await shell('pidof etcd kube-apiserver')).toBe(pids);
  await expectKubectlWorks(user);
}

testAll(
  'names different cgroup drivers, with nothing installed',
  async () => {
    const runc = 'plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc';
    await shell(
      `printf '[${runc}]\\nruntime_type = "io.containerd.runc.v2"\\n[${runc}.options]\\nSystemdCgroup = true\\n' >> ${containerd}`,
    );
    await user.lab.happens('power-cut', 'cp1');
    await user.lab.happens('boot', 'cp1');
    const said = await untilNamed(user, /cgroupfs cgroup driver, but containerd uses systemd/).finally(() =>
      shell(`sed -i '/SystemdCgroup/s/true/false/' ${containerd}; systemctl restart containerd kubelet`),
    );
    expect(said).toMatch(/SystemdCgroup = false[^]*systemctl restart containerd kubelet/);
    expect(said).not.toMatch(useless);
    await expectStaysUp();
  },
  storyMs,
);

testAll(
  'does not remember --anonymous-auth=false as working, and undoes it',
  async () => {
    await prepare(user, 'before');
    await shell(edit(apiServer, 's|^    - kube-apiserver$|&\\n    - --anonymous-auth=false|'));
    await untilNamed(user, /HTTP 401/);
    // An agent that starts saves every healthy component that is over 15 s old.
    await shell('sleep 15; systemctl restart kubectl-etcd-agent; sleep 3');
    expect(await untilNamed(user, /HTTP 401/)).toContain('+ --anonymous-auth=false');
    expect(await fix(user)).toContain('config repair cp1 kube-apiserver');
    expect(await shell(`cat ${apiServer}`)).not.toContain('anonymous-auth');
    await expectStaysUp();
  },
  storyMs,
);

testAll(
  'a chmod of the manifest is no edit, but a copy with an old date is',
  async () => {
    const plan = () => type(user, 'config', 'repair', 'cp1', 'kubelet', '--dry-run');
    await shell(`systemctl stop kubelet; chmod 600 ${etcd}; cp -p ${etcd} /root/same`);
    try {
      expect(await plan()).toContain('exit code 0');
      for (const change of ['s|path: /var/lib/etcd|path: /var/tmp|', 's|snapshot-count=|&1|', 's|image: .*|&1|']) {
        await shell(`sed '${change}' /root/same > ${etcd}; touch -r /root/same ${etcd}`);
        expect(await plan()).toContain('exit code 5');
      }
    } finally {
      await shell(`cp -p /root/same ${etcd}; systemctl start kubelet`);
    }
    // A kubelet that found the next story's edit as it starts would run both etcds, and the old one would pass the probe.
    await expectStaysUp();
  },
  storyMs,
);

testAll(
  'gives a slow etcd the time that its startup probe denies',
  async () => {
    // Holds each new etcd server once for 12 s, in place of a large database.
    await shell(`cat > /root/hold <<'END'
seen=$(pidof etcd)
while sleep 0.03; do
  for pid in $(pidof etcd); do
    case " $seen " in *" $pid "*) continue;; esac
    grep -q data-dir /proc/$pid/cmdline || continue
    seen="$seen $pid"; kill -STOP $pid; { sleep 12; kill -CONT $pid; } &
  done
done
END
systemd-run --unit hold sh /root/hold`);
    const impatient =
      's/Threshold: 24/Threshold: 2\\n      terminationGracePeriodSeconds: 1/; s/DelaySeconds: 10/DelaySeconds: 0/; s/periodSeconds: 10/periodSeconds: 2/; s/timeoutSeconds: 15/timeoutSeconds: 1/';
    await shell(edit(etcd, `/startupProbe:/,/timeoutSeconds/{${impatient}}`));
    try {
      // An API server that hangs can delay the new pod by a minute.
      await shell(`sleep 1; ${kill('kube-apiserver')}`);
      const hasLooped = async () =>
        (await shell('ls /var/log/pods/kube-system_etcd-*/etcd')).includes('2.log') || 'no second restart';
      await until('etcd to be killed twice', hasLooped, { timeoutMs: 180_000, intervalMs: 1_000 });
      expect(await untilNamed(user, /before it has finished starting, when its startup probe/)).not.toMatch(useless);
      expect(await fix(user)).toMatch(/\+ failureThreshold: 8640[^]*Applied the repair/);
    } finally {
      await shell('systemctl stop hold; kill -CONT $(pidof etcd) || true');
    }
    await expectStaysUp();
  },
  storyMs,
);

testAll(
  'names a probe on the wrong port, and status is not healthy between the kills',
  async () => {
    const wrong =
      's/port: .*/port: 2399/; s/Threshold: 8/Threshold: 7/; s/DelaySeconds: 10/DelaySeconds: 0/; s/periodSeconds: 10/periodSeconds: 1/';
    await shell(`cp ${etcd} /root/right; ${edit(etcd, `/livenessProbe:/,/timeoutSeconds/{${wrong}}`)}`);
    try {
      expect(await untilNamed(user, /liveness probe fails: \S+:2399\S+ the connection is refused/)).not.toMatch(
        useless,
      );
      await untilNamed({ rescue: () => user.rescue(['status']) }, /keeps restarting[^]*exit code 3/);
    } finally {
      // The kubelet takes a moment to stop the pod with the wrong probe.
      await shell(`old=$(pidof -s etcd); mv /root/right ${etcd}; while kill -0 $old; do sleep 0.2; done`);
    }
    // An API server that has crashed meanwhile would wait out the kubelet's back-off, which can take minutes.
    expect(await fix(user)).not.toMatch(/etcd (?:rebuild|recover|restore)/);
    await expectStaysUp();
  },
  storyMs,
);

testAll(
  'names a memory limit, and a kubelet that keeps being killed',
  async () => {
    await prepare(user, 'before');
    await shell(edit(scheduler, 's|^    resources:$|&\\n      limits: {memory: 8Mi}|'));
    await untilNamed(user, /out of memory, with a limit of 8Mi/);
    expect(await fix(user)).toContain('config repair cp1 kube-scheduler');
    await shell(`for _ in 1 2 3; do ${kill('kubelet')}; sleep 1; until pidof kubelet; do sleep 0.5; done; done`);
    expect(await untilNamed(user, /the kubelet on cp1 keeps being stopped/)).toContain('systemctl restart kubelet');
    await shell('systemctl restart kubelet');
    await expectStaysUp();
  },
  storyMs,
);

testEndsWhole(() => ({ lab: user.lab, run: user.rescue }));
