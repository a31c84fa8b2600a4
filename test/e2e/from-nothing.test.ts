/** Rescues clusters that were already down when their owner downloaded the archive. Nothing is installed beforehand. */
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { onLab } from '../faults/disasters/on-lab.ts';
import { until, type CommandResult } from '../lab/command.ts';
import { discardLab } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { nodeNumber } from '../lab/where.ts';
import { untilWorkloadsWork } from '../lab/worker/workloads.ts';
import { testAll } from '../support/local/tier.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { damageDatabases, expireAndReboot, renumber } from './outages.ts';
import { expireKeptProgram } from './kept-program.ts';
import { confirmed, meetStranger, storyMs, type Stranger } from './stranger.ts';
import { expectWholeCluster } from './whole-cluster.ts';

const fix = ['doctor', '--fix', ...confirmed];
let shape: LabShape;
beforeAll(async () => {
  shape = await currentState();
});
afterAll(() => discardLab(shape), storyMs);

const movedAway = { cannotReboot: 'a boot brings the old addresses back' };
const withNodes = (count: number) => meetStranger({ ...shape, count });

function expectExit({ code, stdout, stderr }: CommandResult, expected: number): string {
  const said = `${stderr}${stdout}`;
  expect({ code, said }).toEqual({ code: expected, said });
  return said;
}

/** Doesn't wait: kubectl must work as soon as the command has ended. */
async function expectWorking({ kubectlOnNode }: Stranger): Promise<void> {
  expect(await kubectlOnNode('get configmap kept -o jsonpath={.data.word}')).toBe('swordfish');
  await kubectlOnNode('create configmap afterwards');
}

async function expectNothingLeft({ names, shell }: Stranger): Promise<void> {
  const ours =
    '/var/lib/kubectl-etcd* /tmp/kubectl-etcd* /run/kubectl-etcd* /etc/systemd/system/kubectl-etcd* /root/.kube/kubectl-etcd';
  for (const node of names) {
    await expireKeptProgram({ shell }, node);
    expect(await shell(node, `ls -d ${ours} 2> /dev/null; pgrep -af '[k]ubectl-etcd-agent'; true`)).toBe('');
  }
}

/** Has an entry for each disaster that the catalogue runs on the lab. */
const injuries: Record<keyof typeof onLab, (user: Stranger) => Promise<unknown>> = {
  offFor14Months: (user) => expireAndReboot(user, user.names, ({ ca }) => !ca),
  allButKubeletsExpired: (user) =>
    expireAndReboot(user, user.names, ({ ca, subject }) => !ca && !subject.includes('system:node')),
  authoritiesExpired: (user) => expireAndReboot(user, user.names, () => true),
  allMoved: (user) => Promise.all(user.machines.map(({ name, address }) => renumber(user, name, address))),
  firstNodeMoved: (user) => renumber(user, 'cp1', nodeNumber(1).address),
};

testAll(
  'one node: only a diagnosis goes past a kubeconfig with another CA, or a refusal of the named context',
  async () => {
    await using user = await withNodes(1);
    await user.shell(
      'cp1',
      `cd /etc/kubernetes && KUBECONFIG=admin.conf kubeadm kubeconfig user --client-name nobody > /root/limited && cp admin.conf /root/other &&
      kubectl --kubeconfig /root/other config set-cluster kubernetes --embed-certs --certificate-authority pki/etcd/ca.crt`,
    );
    for (const [file, argv, code, message] of [
      ['/root/other', ['defrag', ...confirmed], 5, 'if you mean the cluster of this node'],
      ['/root/limited', ['snapshot', 'save', 'x.db'], 1, 'you may not'],
    ] as const) {
      expect(expectExit(await user.onNode([...argv, '--kubeconfig', file]), code)).toContain(message);
      expect((await user.onNode(['doctor', '--kubeconfig', file])).stderr).toContain('using this node');
    }
    await expectNothingLeft(user);
  },
  storyMs,
);

test(
  'one node: reads without leaving a trace, then repairs a damaged database with one command',
  async () => {
    await using user = await withNodes(1);
    await damageDatabases(user, ['cp1']);
    expect(expectExit(await user.onNode(['doctor']), 4)).toContain('doctor --fix can run: kubectl etcd salvage');
    expect(expectExit(await user.onNode(['logs', 'cp1']), 0)).toContain('invalid database');
    expect(expectExit(await user.onNode(['doctor', '--fix']), 5)).toContain('--yes --cluster-name kubernetes');
    await expectNothingLeft(user);

    const begunMs = performance.now();
    expect(expectExit(await user.onNode(fix), 0)).toContain('the agent is installed on cp1');
    const tookMs = performance.now() - begunMs;
    expectInTime(tookMs, 60_000);
    await expectWorking(user);
    // The API server is back, and knows nothing of the agent.
    const status = await user.onNode(['status', '--kubeconfig', '/etc/kubernetes/admin.conf']);
    expect(expectExit(status, 0)).toContain('1 of 1 healthy');
    expect(status.stderr).not.toContain('temporary');
    await expectWholeCluster({ lab: user.lab, run: user.rescue });
  },
  storyMs,
);

describe.each([1, 3])('with %i node(s)', (count) => {
  testAll(
    'doctor --fix regains quorum',
    async () => {
      await using user = await withNodes(count);
      if (count === 3) await damageDatabases(user, ['cp2', 'cp3']);
      // A join that announced a voter, and then failed.
      else await user.lab.etcdctl('cp1', ['member', 'add', 'cp2', '--peer-urls=https://10.99.0.12:2380']);
      expectExit(await user.rescue([...fix, '--allow-data-loss']), 0);
      await expectWorking(user);
      await expectWholeCluster({ lab: user.lab, run: user.rescue });
    },
    storyMs,
  );
});

for (const disaster of ['offFor14Months', 'allButKubeletsExpired', 'allMoved'] as const) {
  testAll(
    `with three nodes, doctor --fix cures this: ${onLab[disaster].symptom}`,
    async () => {
      await using user = await withNodes(3);
      await injuries[disaster](user);
      expectExit(await user.rescue(['certs', 'check']), disaster === 'allMoved' ? 0 : 1);
      if (disaster === 'allButKubeletsExpired') {
        expect(expectExit(await user.rescue(['certs', 'renew', '--dry-run']), 0)).toMatch(
          /not renewed by this command: apiserver expired .*\n?.*certs renew --all/,
        );
      }
      await expectNothingLeft(user);
      expectExit(await user.rescue([...fix, '--allow-data-loss']), 0);
      await expectWorking(user);
      await expectWholeCluster({ lab: user.lab, run: user.rescue, ...(disaster.endsWith('Moved') && movedAway) });
    },
    storyMs,
  );
}

testAll(
  "restores a snapshot of etcdctl's over SSH, with an image that has only etcd",
  async () => {
    await using user = await meetStranger({ ...shape, count: 1, onlyEtcd: true });
    expectExit(await user.lab.etcdctl('cp1', ['snapshot', 'save', '/root/old.db']), 0);
    await copyFile(join(nodeNumber(1).root, 'root/old.db'), join(user.work, 'laptop/old.db'));
    await damageDatabases(user, user.names);
    const restore = ['restore', 'old.db', '--ssh', 'deploy@ssh-cp1'];
    expectExit(await user.onLaptop([...restore, '--dry-run']), 0);
    await expectNothingLeft(user);
    expectExit(await user.onLaptop([...restore, ...confirmed]), 0);
    await expectWorking(user);
    await expectWholeCluster({ lab: user.lab, run: user.rescue });
  },
  storyMs,
);

for (const disaster of Object.keys(injuries) as (keyof typeof onLab)[]) {
  testAll(
    `with a worker, doctor --fix cures this: ${onLab[disaster].symptom}`,
    async () => {
      await using user = await meetStranger({ ...shape, count: 1, worker: true });
      // kubeadm init tells its users to make this copy.
      await user.shell('cp1', 'mkdir -p /root/.kube && cp /etc/kubernetes/admin.conf /root/.kube/config');
      await injuries[disaster](user);
      // SSH is needed only if the worker has to be repaired too.
      const isOnNode = disaster === 'allButKubeletsExpired';
      expectExit(await (isOnNode ? user.onNode : user.rescue)([...fix, '--allow-data-loss']), 0);
      await expectWorking(user);
      if (isOnNode) expect(await user.shell('cp1', 'kubectl get configmaps')).toContain('kept');
      await untilWorkloadsWork((argv, options) =>
        user.lab.on('cp1', ['kubectl', '--kubeconfig=/etc/kubernetes/admin.conf', ...argv], options),
      );
      await expectWholeCluster({ lab: user.lab, run: user.rescue, ...(disaster.endsWith('Moved') && movedAway) });
    },
    storyMs,
  );
}

testAll(
  'three nodes: one node alone is not repaired into a second cluster, and all three are repaired over SSH',
  async () => {
    await using user = await withNodes(3);
    await damageDatabases(user, user.names);
    const alone = await user.onNode([...fix, '--allow-data-loss']);
    expect(alone.code).not.toBe(0);
    expect(alone.stderr + alone.stdout).toMatch(/--ssh root@vm11,root@10\.99\.0\.1[23],root@10\.99\.0\.1[23]/);
    await expectNothingLeft(user);

    // Naming one node is enough where SSH reaches the others.
    expect(expectExit(await user.onLaptop([...fix, '--ssh', 'deploy@ssh-cp1']), 0)).toMatch(
      /installed on cp1, cp., cp./,
    );
    await expectWorking(user);
    const status = await user.onLaptop(['status'], { KUBECONFIG: user.lab.kubeconfig });
    expect(expectExit(status, 0)).toContain('3 of 3 healthy');
    await expectWholeCluster({ lab: user.lab, run: user.rescue });
  },
  storyMs,
);

testAll(
  'install works on a node whose API server is down, and a later install adopts the agent',
  async () => {
    await using user = await withNodes(1);
    await user.shell('cp1', 'mv /etc/kubernetes/manifests/kube-apiserver.yaml /root; pkill -9 -x kube-apiserver');
    expectExit(await user.onNode(['snapshot', 'save', 'now.db']), 0);
    await expectNothingLeft(user);
    expect(expectExit(await user.onNode(['install']), 0)).toContain('1 of 1 agents answer');
    await user.shell('cp1', 'mv /root/kube-apiserver.yaml /etc/kubernetes/manifests');
    await user.lab.untilHealthy({ timeoutMs: 150_000 });
    const adopt = () => user.onNode(['install', '--kubeconfig', '/etc/kubernetes/admin.conf']);
    await until('install', async () => (await adopt()).stdout.includes('kubernetes: 1 of 1') || 'not yet', {
      timeoutMs: 200_000,
    });
  },
  storyMs,
);
