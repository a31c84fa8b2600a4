/** Plays test/faults/disasters/control-plane.ts on one kubeadm node. */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { addFlag, edit, kill, killApiServer, mishaps, type Mishap } from '../faults/disasters/control-plane.ts';
import { discardLab } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { nightly, testAll } from '../support/local/tier.ts';
import { prepare, type Arrival } from './arrival.ts';
import { expectKubectlWorks, fix, type, untilNamed } from './bad-night.ts';
import { confirmed, meetStranger, storyMs, type Stranger } from './stranger.ts';
import { expectWholeCluster } from './whole-cluster.ts';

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
    `systemctl stop kubelet; ${edit(etcdManifest, 's|^    - etcd$|&\\n    - --log-level=warn|')}`,
    /the kubelet would restart or stop the running etcd/,
    `${edit(etcdManifest, '/log-level/d')}; ${kill('etcd kube-apiserver')}`,
  ],
];

let shape: LabShape;
let shared: { readonly user: Stranger; readonly arrival: Arrival } | undefined;

beforeAll(async () => {
  shape = await currentState();
});
afterAll(async () => {
  await leaveLab();
  await discardLab(shape);
}, storyMs);

async function leaveLab(): Promise<void> {
  await shared?.user[Symbol.asyncDispose]();
  shared = undefined;
}

/** Stories with the same arrival share a lab until one of them fails. */
function story(title: string, arrival: Arrival, play: (user: Stranger) => Promise<void>): void {
  testAll(
    title,
    async () => {
      if (shared?.arrival !== arrival) await leaveLab();
      const { user } = (shared ??= { user: await meetStranger({ ...shape, count: 1 }), arrival });
      try {
        await prepare(user, arrival);
        await play(user);
      } catch (error) {
        await leaveLab();
        throw error;
      }
    },
    storyMs,
  );
}

const expectWhole = ({ lab, rescue }: Stranger) => expectWholeCluster({ lab, run: rescue });

/** Other stories put back these edits: two in this file, and one in restart-loops.test.ts. */
const undoneElsewhere: readonly Mishap[] = [mishaps.auditPolicy, mishaps.tab, mishaps.schedulerFlag];

/** Only the nightly job plays both arrivals of a mishap whose cure is the same for both. */
function isPlayed(mishap: Mishap, arrival: Arrival): boolean {
  if (arrival === 'afterwards') return nightly || mishap.change === undefined || mishap.isUnsafeToUndo !== true;
  if (nightly) return mishap.needsLateAgents !== true;
  return mishap.change !== undefined && !undoneElsewhere.includes(mishap);
}

function mishapStory(mishap: Mishap, arrival: Arrival): void {
  const { symptom, injure, named, change, byHand, isUnsafeToUndo } = mishap;
  const knowsChange = arrival === 'before' && change !== undefined;
  story(`${symptom} (agent installed ${arrival})`, arrival, async (user) => {
    await user.shell('cp1', injure);
    const said = await untilNamed(user, named);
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
  });
}

story('config repair checks its input, and finishes after Ctrl-C', 'before', async (user) => {
  const repair = ['config', 'repair', 'cp1'];
  await user.shell('cp1', mishaps.auditPolicy.injure);
  expect(await type(user, ...repair, 'coredns')).toMatch(/no component "coredns"[^]*exit code 2/);
  expect(await type(user, 'logs', 'cp1', 'kubelet', '--tail', '2')).toMatch(/\.go:\d+[^]*exit code 0/);
  expect(await untilNamed(user, mishaps.auditPolicy.named)).toMatch(mishaps.auditPolicy.change);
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
});

story(
  'doctor --fix undoes a bad edit that was made right after our own edit of the same file',
  'before',
  async (user) => {
    expect(await type(user, 'snapshot', 'save', 'now.db')).toContain('exit code 0');
    expect(await type(user, 'restore', 'now.db', ...confirmed)).toContain('exit code 0');
    await user.shell('cp1', `sleep 2; ${mishaps.tab.injure}`);
    const said = await untilNamed(user, mishaps.tab.named);
    expect(said).toMatch(mishaps.tab.change);
    expect(said).not.toContain('does not go back');
    expect(await fix(user)).not.toContain('CRITICAL');
    await expectKubectlWorks(user);
  },
);

for (const mishap of Object.values<Mishap>(mishaps)) if (isPlayed(mishap, 'before')) mishapStory(mishap, 'before');

story('ends up healthy with agents, even after a reboot', 'before', expectWhole);

story('doctor --fix leaves the kubelet stopped while starting it could harm etcd', 'afterwards', async (user) => {
  for (const [create, refusal, end] of hazards) {
    await prepare(user, 'afterwards');
    await user.shell('cp1', create);
    await untilNamed(user, refusal);
    expect(await type(user, 'config', 'repair', 'cp1', 'kubelet', ...confirmed)).toContain('exit code 5');
    expect(await fix(user)).not.toContain('exit code 0');
    expect(await user.shell('cp1', 'systemctl is-active kubelet || true')).toContain('inactive');
    await user.shell('cp1', end);
    expect(await fix(user)).not.toContain('CRITICAL');
    await expectKubectlWorks(user);
  }
});

story(
  'doctor --fix writes the manifest anew if its --force-new-cluster could harm etcd',
  'afterwards',
  async (user) => {
    await user.shell('cp1', `${stopAll}; ${edit(etcdManifest, 's|^    - etcd$|&\\n    - --force-new-cluster|')}`);
    await untilNamed(user, /it has --force-new-cluster/);
    expect(await type(user, 'config', 'repair', 'cp1', 'kubelet', ...confirmed)).toContain('exit code 5');
    expect(await user.shell('cp1', 'systemctl is-active kubelet || true')).toContain('inactive');
    expect(await fix(user)).toMatch(/Loses: +nothing[^]*Ran: kubectl etcd rebuild --in-place\nexit code 0/);
    expect(await user.shell('cp1', `cat ${etcdManifest}`)).not.toContain('force-new-cluster');
    await expectKubectlWorks(user);
    // The other stories edit the manifests as kubeadm writes them.
    await leaveLab();
  },
);

story('doctor names an API server that serves an empty cluster under another prefix', 'afterwards', async (user) => {
  await user.shell('cp1', addFlag('kube-apiserver', '--etcd-prefix=/other'));
  await user.shell('cp1', killApiServer);
  expect(await untilNamed(user, /serves an empty cluster/)).toMatch(/CRITICAL[^]*remove --etcd-prefix/);
  await user.shell('cp1', edit('/etc/kubernetes/manifests/kube-apiserver.yaml', '/etcd-prefix/d'));
  await user.shell('cp1', killApiServer);
  expect(await fix(user)).not.toContain('CRITICAL');
  await expectKubectlWorks(user);
});

for (const mishap of Object.values<Mishap>(mishaps)) {
  if (isPlayed(mishap, 'afterwards')) mishapStory(mishap, 'afterwards');
}

story('ends up healthy without agents, even after a reboot', 'afterwards', expectWhole);
