import { afterAll, beforeAll, beforeEach, describe, expect, test, afterEach } from '@jest/globals';
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { testAll } from '../support/local/tier.ts';
import { encrypts } from './encrypts.ts';
import {
  pausedEtcd,
  poweredOff,
  withoutApiServers,
  withoutKubelet,
  type Injury,
  movedAside,
  untilEtcd,
} from './injuries.ts';
import { caseTimeoutMs, type Stage, roles } from './stage.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { expectCode, done } from '../support/local/expect-code.ts';
import { eventually } from '../support/local/until.ts';
import { useStageToSpoil } from './own-lab.ts';

let stage: Stage;
useStageToSpoil({}, (ready) => (stage = ready));

const around = /^API server https:\S+ does not answer; reaching the agents directly \(access file demo, 3 nodes\)$/m;

/** Checks what must hold no matter how the other nodes were lost. */
async function expectQuorumLost(): Promise<void> {
  const { document, tookMs, stderr } = expectCode(await stage.status(), 4);
  expect(stderr).toMatch(
    /^API server https:\S+ (does not answer|answers, but its etcd does not); reaching the agents directly/m,
  );
  expectInTime(tookMs, 5_000);
  expect(document.health).toBe('quorum-lost');
  const row = document.members.find(({ node }) => node === 'cp1');
  expect(row).toMatchObject({ status: 'running, cannot commit' });
  expect(document.problems[0]?.next).toBe('kubectl etcd snapshot save --node cp1');
  const saved = await stage.plugin(['snapshot', 'save', 'survivor.db', '--overwrite', '--node', 'cp1']);
  expectCode(saved, 3);
  expectCode(await stage.plugin(['snapshot', 'verify', 'survivor.db']), 0);
}

describe('a member that does not answer', () => {
  afterEach(() => stage.lab.untilHealthy({ timeoutMs: 150_000 }), caseTimeoutMs);

  test(
    'status marks a paused member and exits 3, and save uses another member',
    async () => {
      const { follower, leader } = await roles(stage);
      await using _ = await pausedEtcd(stage, follower);
      const { document, tookMs } = expectCode(await stage.status(), 3);
      expectInTime(tookMs, 3_000);
      expect(document.quorum).toMatchObject({ members: 3, needed: 2, healthy: 2, canLose: 0 });
      const row = document.members.find(({ node }) => node === follower);
      expect(row).toMatchObject({ healthy: false, name: follower, version: null, revision: null });
      expect(row?.status).toMatch(/does not answer/);
      expect(document.members.filter(({ healthy }) => healthy)).toHaveLength(2);
      expect((await stage.plugin(['status'])).stdout).toContain(`kubectl etcd logs ${follower}`);

      const saved = await stage.plugin(['snapshot', 'save', 'one-paused.db', '-o', 'json']);
      expectCode(saved, 0);
      const { node } = JSON.parse(saved.stdout) as { node: string };
      expect([follower, leader]).not.toContain(node);
      const refused = await stage.plugin(['snapshot', 'save', 'from-paused.db', '--node', follower]);
      expectCode(refused, 1);
      expect(refused.stderr).toMatch(
        new RegExp(`^error: etcd does not answer\n {2}node {2}${follower}\n {2}why {3}.*\n {2}next `, 'm'),
      );
    },
    caseTimeoutMs,
  );

  test(
    "status reports a missing manifest, and logs can still read etcd's log",
    async () => {
      const { follower } = await roles(stage);
      await using _ = await movedAside(stage, follower, '/etc/kubernetes/manifests/etcd.yaml');
      await untilEtcd(stage, follower, 'gone');
      const logs = await stage.plugin(['logs', follower, '--tail', '100']);
      // Once a minute, the kubelet garbage-collects the remains of removed pods.
      if (logs.code !== 0) expect(logs.stderr).toMatch(/(?:there is no log|cannot find etcd.s log)[^]*node {2}/);
      else expect(logs.stdout).toMatch(/closed etcd server|received terminated signal/);
      const { document } = expectCode(await stage.status(), 3);
      const row = document.members.find(({ node }) => node === follower);
      expect(row?.healthy).toBe(false);
      expect(row?.status).toMatch(/manifest/);
    },
    caseTimeoutMs,
  );
});

describe('with the API servers running', () => {
  // A kubelet that has just started refuses exec for a moment.
  const viaExec = () =>
    stage.plugin(['logs', 'cp2', '--tail', '1'], { environment: { HOME: join(stage.work, 'nobody') } });
  beforeEach(() => eventually(async () => done(await viaExec())), caseTimeoutMs);

  test(
    'reaches the agent directly when a stopped kubelet prevents exec',
    async () => {
      await using _ = await withoutKubelet(stage, 'cp2');
      const saved = await stage.plugin(['snapshot', 'save', 'no-kubelet.db', '--node', 'cp2']);
      expectCode(saved, 0);
      const logs = await stage.plugin(['logs', 'cp2']);
      expectCode(logs, 0);
      expect(logs.stderr).toContain('cp2: not reachable through the API server; reaching the agent directly');
      expectCode(await stage.status(), 0);
    },
    caseTimeoutMs,
  );

  testAll(
    'reaches the agent directly when its kubelet hangs',
    async () => {
      await using cleanup = new AsyncDisposableStack();
      await stage.shell('cp2', 'systemctl kill --signal=STOP kubelet');
      cleanup.defer(async () => {
        await stage.shell('cp2', 'systemctl kill --signal=CONT kubelet');
      });
      expect((await stage.plugin(['doctor'])).stdout).not.toContain('agent does not answer');
      const { stderr } = done(await stage.plugin(['version']));
      expect(stderr).toContain('cp2: not reachable through the API server; reaching the agent directly');
      expectCode(await stage.plugin(['logs', 'cp2']), 0);
    },
    caseTimeoutMs,
  );

  testAll(
    'names the one API server that lacks an encryption key',
    async () => {
      await using cleanup = new AsyncDisposableStack();
      const manifest = '/etc/kubernetes/manifests/kube-apiserver.yaml';
      const kubectl =
        'kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes';
      await stage.shell(
        'cp1',
        `cp ${manifest} /root/plain.yaml && ${encrypts(Buffer.alloc(32, 1).toString('base64'))}`,
      );
      cleanup.defer(async () => {
        await stage.shell('cp1', `${kubectl} delete secret only-cp1; mv /root/plain.yaml ${manifest}`);
      });
      const create = `pgrep -f 'encryption-provide[r]' && ${kubectl} create secret generic only-cp1`;
      await stage.shell('cp1', `timeout 90 sh -c "until ${create}; do sleep 1; done"`);
      expect((await stage.plugin(['doctor', '-o', 'wide'])).stdout).toContain(
        'API server on cp2 has no --encryption-provider-config',
      );
    },
    caseTimeoutMs,
  );

  testAll(
    'reports two paused members and saves from the survivor, or explains that this needs an access file',
    async () => {
      await using _two = await pausedEtcd(stage, 'cp2');
      await using _three = await pausedEtcd(stage, 'cp3');
      await expectQuorumLost();
      const commands = [['status'], ['snapshot', 'save', 'no-quorum.db'], ['logs', 'cp1']];
      const environment = { HOME: join(stage.work, 'nobody') };
      for (const ran of await Promise.all(commands.map((argv) => stage.plugin(argv, { environment })))) {
        expect(expectCode(ran, 1).stdout).toBe('');
        expect(ran.stderr).toMatch(/error: API server https:\S+ answers, but its etcd does not/);
        expect(ran.stderr).toMatch(/next [^]*no access file/);
        expectInTime(ran.tookMs, 10_000);
      }
    },
    caseTimeoutMs,
  );
});

describe('with all API servers stopped', () => {
  let injury: Injury;
  beforeAll(async () => (injury = await withoutApiServers(stage)), caseTimeoutMs);
  afterAll(async () => {
    await injury.undo();
    await stage.lab.untilHealthy({ timeoutMs: 150_000 });
  }, caseTimeoutMs);

  test('commands connect to the agents directly and say so', async () => {
    const status = await stage.status();
    expectCode(status, 0);
    expect(status.stderr).toMatch(around);
    expectInTime(status.tookMs, 5_000);
    expect(status.document.access.agents?.map(({ node, reached }) => [node, reached])).toEqual([
      ['cp1', true],
      ['cp2', true],
      ['cp3', true],
    ]);
    for (const argv of [
      ['snapshot', 'save', 'around.db'],
      ['logs', 'cp3', '--tail', '1'],
      ['version'],
      ['access', 'list'],
    ]) {
      const ran = await stage.plugin(argv);
      expectCode(ran, 0);
      expect(ran.stderr).toMatch(around);
    }
    expectCode(await stage.plugin(['snapshot', 'verify', 'around.db']), 0);
    expectCode(await stage.plugin(['access', 'show']), 0);
  }, 60_000);

  test('the agents keep running when all their pods are killed', async () => {
    // Containers that have already exited have no task.
    const kill =
      'for id in $(ctr -n k8s.io containers ls -q "labels.\\"io.kubernetes.pod.namespace\\"==kubectl-etcd"); do ' +
      'ctr -n k8s.io tasks kill -s 9 $id && echo killed; done; true';
    for (const { name } of stage.lab.nodes) expect(await stage.shell(name, kill)).toContain('killed');
    const show = await stage.plugin(['access', 'show']);
    expectCode(show, 0);
    expectCode(await stage.plugin(['snapshot', 'save', 'no-pods.db']), 0);
  }, 60_000);

  test('root on a node can run commands and issue a new access file', async () => {
    const status = await stage.there('cp2', ['status', '-o', 'json']);
    expectCode(status, 0);
    expect(status.stderr).toBe('No kubeconfig here; reaching the agents from this node, cp2 (3 nodes)\n');
    const kubeadms = await stage.lab.on('cp2', [
      'env',
      'KUBECONFIG=/etc/kubernetes/admin.conf',
      '/usr/local/bin/kubectl-etcd',
      'status',
    ]);
    expectCode(kubeadms, 0);
    expect(kubeadms.stderr).toMatch(/^API server https:\S+ does not answer; reaching the agents from this node, cp2/);

    expectCode(await stage.there('cp2', ['access', 'save', '/run/anna.json', '--name', 'anna@new']), 0);
    const file = join(stage.work, 'anna.json');
    writeFileSync(file, await stage.shell('cp2', 'cat /run/anna.json && rm /run/anna.json'), { mode: 0o600 });
    expectCode(await stage.plugin(['status', '--access', file]), 0);
    // The new file covers the same API server as the original, so the plugin finds it in the default directory.
    const home = join(stage.work, 'anna');
    mkdirSync(join(home, '.kube/kubectl-etcd'), { recursive: true });
    copyFileSync(file, join(home, '.kube/kubectl-etcd/demo.json'));
    const found = await stage.plugin(['status'], { environment: { HOME: home } });
    expectCode(found, 0);
    expect(found.stderr).toMatch(around);
    expectCode(await stage.plugin(['access', 'revoke', 'anna@new']), 0);
    expectCode(await stage.plugin(['status', '--access', file]), 1);
  }, 60_000);

  test(
    'the agent responds after a reboot, without its pod',
    async () => {
      await (await poweredOff(stage, 'cp3')).undo();
      const begunMs = performance.now();
      for (;;) {
        const { document } = await stage.status();
        if (document.access.agents?.find(({ node }) => node === 'cp3')?.reached === true) break;
        expect(performance.now() - begunMs).toBeLessThan(40_000);
      }
      expectCode(await stage.plugin(['logs', 'cp3', '--tail', '1']), 0);
    },
    caseTimeoutMs,
  );
});

// After the cases that expect a quiet status, because a second exit of one etcd may look like a restart loop.
test(
  'after a crash, logs shows the new container and logs --previous the dead one',
  async () => {
    const { follower } = await roles(stage);
    const before = await stage.plugin(['logs', follower, '--tail', '5']);
    expect(done(before).stdout.trimEnd().split('\n')).toHaveLength(5);
    expectCode(await stage.plugin(['logs', follower, '--tail', 'some']), 2);
    const pid = (await stage.shell(follower, 'pidof etcd')).trim();
    await stage.shell(follower, `kill -9 ${pid}; while [ -e /proc/${pid} ]; do sleep 0.1; done`);
    await untilEtcd(stage, follower, 'there');
    await stage.lab.untilHealthy({ timeoutMs: 60_000 });
    const previous = await stage.plugin(['logs', follower, '--previous']);
    expectCode(previous, 0);
    // The last line before the crash is only in the dead container's log.
    const lastLine = before.stdout.trimEnd().split('\n').at(-1) ?? '';
    expect(previous.stdout).toContain(lastLine);
    const now = await stage.plugin(['logs', follower]);
    expect(now.stdout).not.toContain(lastLine);
    // 3.4 writes plain lines.
    expect(now.stdout).toMatch(/"msg":|\w \| etcdserver: /);
  },
  caseTimeoutMs,
);

// The survivor's API server accepts connections and then hangs, which takes longer to detect than a refusal.
describe('with quorum lost', () => {
  test(
    'reports two powered-off nodes within 5 s and saves from the survivor, remotely and locally',
    async () => {
      await stage.lab.happens('power-cut', 'cp2', 'cp3');
      await expectQuorumLost();
      const begunMs = performance.now();
      expectCode(await stage.there('cp1', ['status']), 4);
      expectInTime(performance.now() - begunMs, 5_000);
      expectCode(await stage.there('cp1', ['snapshot', 'save', '/run/survivor.db']), 3);
    },
    caseTimeoutMs,
  );
});
