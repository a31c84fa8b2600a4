/** Every node has several faults at once, and only `rebuild --in-place` is left. The cases build on each other. */
import { expect } from '@jest/globals';
import { kill } from '../faults/disasters/control-plane.ts';
import { testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import { expectKubectlWorks, fix, type } from './bad-night.ts';
import { useOwnLab } from './own-lab.ts';
import { confirmed, storyMs, type Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';

const sharedKeys = 'cd /etc/kubernetes/pki && sha256sum *ca.key sa.key etcd/ca.key';
const everything = 'find /etc/kubernetes /var/lib/etcd* -type f -exec sha256sum {} + | sort';
let user: Stranger;
let keysBefore = '';

useOwnLab(
  (shape) => ({ ...shape, count: 3 }),
  (ready) => (user = ready),
);

testAll(
  'doctor ends with one command, whose dry run rehearses and changes nothing',
  async () => {
    keysBefore = await user.shell('cp1', sharedKeys);
    // A database whose last write came within 15 s of its creation looks like a copy, and the lab has only just made it.
    const age = 'echo $(($(date +%s) - $(stat -c %W /var/lib/etcd/member/snap/db)))';
    await eventually(async () => expect(Number(await user.shell('cp1', age))).toBeGreaterThan(35));
    const stop = `systemctl stop kubelet; ${kill('etcd kube-apiserver kube-controller-manager kube-scheduler')}`;
    await Promise.all(user.names.map((node) => user.shell(node, stop)));
    await user.shell('cp1', 'rm -r /etc/kubernetes; mv /var/lib/etcd /var/lib/etcd.bak; systemctl start kubelet');
    await user.shell(
      'cp2',
      'mv /etc/kubernetes /root/kubernetes.old; echo [ >/var/lib/kubelet/config.yaml; systemctl start kubelet',
    );
    await user.shell(
      'cp3',
      'rm -r /etc/kubernetes/manifests /etc/kubernetes/pki /var/lib/etcd; systemctl start kubelet',
    );
    expect(await type(user, 'doctor')).toContain('rebuild --in-place');
    const before = await user.shell('cp1', `${everything} || true`);
    expect(await type(user, 'rebuild', '--in-place', '--dry-run')).toMatch(
      /rehearsed: [^]*Loses: +nothing[^]*exit code 0/,
    );
    expect(await user.shell('cp1', `${everything} || true`)).toBe(before);
  },
  storyMs,
);

testAll(
  '--fix brings the cluster back with its data and its keys',
  async () => {
    const said = await fix(user);
    expect(said).toMatch(/Remedy: kubectl etcd rebuild --in-place[^]*exit code 0/);
    expect(said).not.toContain('PRIVATE KEY');
    for (const node of user.names) expect(await user.shell(node, sharedKeys)).toBe(keysBefore);
    await expectKubectlWorks(user);
  },
  storyMs,
);

testAll(
  'without a terminal, it refuses to replace a control plane that serves',
  async () => {
    expect(await type(user, 'rebuild', '--in-place', ...confirmed)).toMatch(
      /would lose every write from now[^]*exit code 5/,
    );
  },
  storyMs,
);

testEndsWhole(() => ({ lab: user.lab, run: user.rescue }));
