/**
 * Tries to restore one damaged node of three, with an agent that arrived after the damage and knows no other node. The
 * other two members keep serving, so every restore would make a second cluster.
 */
import { mkdtemp, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { reachByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { enrol } from '../../plugin/deliver/enroll/enroll.ts';
import { Scene } from '../disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../local/expect-code.ts';
import { startLocalCluster } from '../local/local-cluster.ts';

const caseMs = 120_000;
const stack = new AsyncDisposableStack();
let scene: Scene;

beforeAll(async () => {
  const directory = stack.adopt(await mkdtemp('/tmp/ksc-'), async (made) => rm(made, { recursive: true, force: true }));
  const etcdDirectory = await directoryOfEtcd();
  const cluster = stack.use(await startLocalCluster({ directory, etcdDirectory }));
  scene = new Scene(cluster, etcdDirectory);
  await scene.write(3);
  await scene.flushed('n1');
  await scene.etcdctl('n1', ['snapshot', 'save', join(directory, 'backup.db')]);
  for (const node of scene.nodes) await cluster.killAgent(node);
  await scene.powerCut('n1');
  await truncate(scene.database('n1'), 8192);
  // On kubeadm's first node, --initial-cluster lists only that node.
  await scene.configure('n1', (command) => command.map((word) => word.replace(/^(--initial-cluster=[^,]+).*/, '$1')));
  await rm(scene.path('n1', 'state'), { recursive: true, force: true });
  await cluster.restartAgent('n1');
  const nodes = [{ name: 'n1', socket: 'n1/agent.sock' }];
  await writeFile(cluster.accessFile, JSON.stringify({ formatVersion: 1, cluster: { name: 'local' }, nodes }));
  const signal = AbortSignal.timeout(caseMs);
  const connection = await reachByAccessFile(cluster.accessFile, signal);
  const { failures } = await enrol({ reach: connection, clusterName: 'local', apiServer: undefined, signal });
  for (const failure of failures.values()) throw failure;
}, caseMs);
afterAll(async () => stack.disposeAsync());

const restore = (...more: string[]) => scene.plugin('restore', 'backup.db', '--yes', '--cluster-name=local', ...more);

test(
  'refuses because the log names the other members',
  async () => {
    const { stderr } = expectCode(await restore(), 5);
    expect(stderr).toContain('n2, n3 would be left out, and could continue as the old cluster');
    expect(stderr).toMatch(/member n2 \(\w+\) is on none of the nodes to be restored/);
  },
  caseMs,
);

test(
  'refuses because the snapshot names the other members, if the data is gone',
  async () => {
    await scene.cluster.loseData('n1');
    const { stderr } = expectCode(await restore(), 5);
    expect(stderr).toContain("according to the snapshot, 2 of the old cluster's 3 members are enough for a quorum");
    expect(stderr).toContain('--dead n2,n3');
  },
  caseMs,
);

test(
  'restores once the other members are off and declared dead',
  async () => {
    await scene.powerCut('n2', 'n3');
    done(await restore('--dead', 'n2,n3'));
    expect((await scene.etcdctl('n1', ['member', 'list'])).trim().split('\n')).toHaveLength(1);
    for (const key of scene.written) expect(await scene.etcdctl('n1', ['get', key, '--keys-only'])).toContain(key);
  },
  caseMs,
);
