/** Plays test/disasters/control-plane.ts on one kubeadm node. */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { addFlag, edit, kill, mishaps, type Mishap } from '../disasters/control-plane.ts';
import { discardLab } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { describeEach, everything, testAll } from '../local/tier.ts';
import { arrivals, prepare, type Arrival } from './arrival.ts';
import { expectKubectlWorks, fix, type, untilNamed } from './bad-night.ts';
import { confirmed, meetStranger, storyMs, type Stranger } from './stranger.ts';

const etcdManifest = '/etc/kubernetes/manifests/etcd.yaml';
const stopAll = mishaps.kubeletStopped.injure;
/** Reasons not to start a stopped kubelet: a script that creates the hazard, the refusal, and a script that ends it. */
const hazards: readonly (readonly [create: string, refusal: RegExp, end: string])[] = [
  [
    `${stopAll}; mv /var/lib/etcd/member /root/; echo '/dev/sdz /var/lib/etcd ext4 nofail 0 2' >> /etc/fstab`,
    /nothing is mounted at \/var\/lib\/etcd/,
    'mv /root/member /var/lib/etcd/; sed -i /sdz/d /etc/fstab',
  ],
  [
    `${stopAll}; ${edit(etcdManifest, 's|^    - etcd$|&\\n    - --force-new-cluster|')}`,
    /it has --force-new-cluster/,
    edit(etcdManifest, '/force-new-cluster/d'),
  ],
  [
    `systemctl stop kubelet; ${edit(etcdManifest, 's|^    - etcd$|&\\n    - --log-level=warn|')}`,
    /the kubelet would restart or stop the running etcd/,
    `${edit(etcdManifest, '/log-level/d')}; ${kill('etcd kube-apiserver')}`,
  ],
];

let shape: LabShape;

beforeAll(async () => {
  shape = await currentState();
});
afterAll(async () => {
  if (!everything) return;
  await discardLab(shape);
}, storyMs);

describeEach(arrivals, [])('with agents installed %s', (arrival) => {
  let user: Stranger | undefined;
  afterAll(async () => user?.[Symbol.asyncDispose]());

  if (arrival === 'before')
    testAll(
      'config repair checks its input, and finishes after Ctrl-C',
      async () => {
        user ??= await meetStranger({ ...shape, count: 1 });
        const repair = ['config', 'repair', 'cp1'];
        await prepare(user, arrival);
        await user.shell('cp1', mishaps.auditPolicy.injure);
        expect(await type(user, ...repair, 'coredns')).toMatch(/no component "coredns"[^]*exit code 2/);
        expect(await type(user, 'logs', 'cp1', 'kubelet', '--tail', '2')).toMatch(/\.go:\d+[^]*exit code 0/);
        await untilNamed(user, mishaps.auditPolicy.named);
        expect(await type(user, 'status')).toMatch(/^CLUSTER .* NO API SERVER$/m);
        expect(await type(user, 'logs', 'cp1', 'apiserver', '--tail', '2')).toContain('audit.yaml');
        expect(await type(user, ...repair)).toMatch(/--yes[^]*exit code [25]/);
        expect(JSON.parse((await user.onNode([...repair, '--dry-run', '-o', 'json'])).stdout)).toMatchObject({
          kind: 'config-repair',
        });
        const interrupted = await user.shell(
          'cp1',
          `timeout 120 kubectl-etcd ${[...repair, ...confirmed].join(' ')} 2>&1 &
      while grep -q audit-policy /etc/kubernetes/manifests/kube-apiserver.yaml; do sleep 0.1; done; kill -INT $!; wait $!; echo exit code $?`,
        );
        expect(interrupted).toMatch(/exit code (?:6|130)/);
        await fix(user);
        await expectKubectlWorks(user);
        expect(await type(user, 'kept', 'list')).toContain('edited configuration of kube-apiserver');
      },
      storyMs,
    );

  if (arrival === 'before')
    testAll(
      'doctor --fix undoes a bad edit that was made right after our own edit of the same file',
      async () => {
        user ??= await meetStranger({ ...shape, count: 1 });
        await prepare(user, arrival);
        expect(await type(user, 'snapshot', 'save', 'now.db')).toContain('exit code 0');
        expect(await type(user, 'restore', 'now.db', ...confirmed)).toContain('exit code 0');
        await user.shell('cp1', `sleep 2; ${mishaps.tab.injure}`);
        expect(await untilNamed(user, mishaps.tab.named)).not.toContain('does not go back');
        expect(await fix(user)).not.toContain('CRITICAL');
        await expectKubectlWorks(user);
      },
      storyMs,
    );

  testAll(
    'doctor --fix leaves the kubelet stopped while starting it could harm etcd',
    async () => {
      user ??= await meetStranger({ ...shape, count: 1 });
      for (const [create, refusal, end] of hazards) {
        await prepare(user, arrival);
        await user.shell('cp1', create);
        await untilNamed(user, refusal);
        expect(await type(user, 'config', 'repair', 'cp1', 'kubelet', ...confirmed)).toContain('exit code 5');
        expect(await fix(user)).not.toContain('exit code 0');
        expect(await user.shell('cp1', 'systemctl is-active kubelet || true')).toContain('inactive');
        await user.shell('cp1', end);
        expect(await fix(user)).not.toContain('CRITICAL');
        await expectKubectlWorks(user);
      }
    },
    storyMs,
  );

  testAll(
    'doctor names an API server that serves an empty cluster under another prefix',
    async () => {
      user ??= await meetStranger({ ...shape, count: 1 });
      await prepare(user, arrival);
      await user.shell('cp1', addFlag('kube-apiserver', '--etcd-prefix=/other'));
      expect(await untilNamed(user, /serves an empty cluster/)).toMatch(/CRITICAL[^]*remove --etcd-prefix/);
      await user.shell('cp1', edit('/etc/kubernetes/manifests/kube-apiserver.yaml', '/etcd-prefix/d'));
      await expectKubectlWorks(user);
    },
    storyMs,
  );

  for (const mishap of Object.values<Mishap>(mishaps))
    if (arrival === 'afterwards' || mishap.needsLateAgents !== true)
      testAll(
        mishap.symptom,
        async () => {
          user ??= await meetStranger({ ...shape, count: 1 });
          try {
            await play(mishap, arrival, user);
          } catch (thrown) {
            // Give the next story a new lab.
            await user[Symbol.asyncDispose]();
            user = undefined;
            throw thrown;
          }
        },
        storyMs,
      );
});

async function play(
  { injure, named, change, byHand, isUnsafeToUndo }: Mishap,
  arrival: Arrival,
  user: Stranger,
): Promise<void> {
  await prepare(user, arrival);
  await user.shell('cp1', injure);
  const said = await untilNamed(user, named);
  const knowsChange = arrival === 'before' && change !== undefined;
  if (knowsChange) expect(said).toMatch(change);
  if (byHand !== undefined && (!knowsChange || isUnsafeToUndo)) {
    const [advice, script] = byHand;
    expect(said).toMatch(advice);
    if (knowsChange) expect(await type(user, 'config', 'repair', 'cp1', '--dry-run')).toContain('exit code 5');
    await user.shell('cp1', script);
  }
  expect(await fix(user)).not.toMatch(/CRITICAL|keeps exiting\n {10}/);
  await expectKubectlWorks(user);
  await user.shell('cp1', 'rm -f /etc/kubernetes/etcd.yaml /root/*.bak');
}
