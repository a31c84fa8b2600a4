/**
 * Follows the outage guide with nothing installed, while two of three nodes are off. The cases build on each other.
 */
import { expect, jest, test } from '@jest/globals';
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import { nodeNumber } from '../lab/where.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { confirmed, storyMs, type Stranger } from './stranger.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { useOwnLab } from './own-lab.ts';

jest.setTimeout(storyMs);

const lostNodes = ['cp2', 'cp3'];
const fix = ['doctor', '--fix', '--allow-data-loss', ...confirmed];
let user: Stranger;
/** Logins to the lost nodes time out. */
let ssh: SshToNodes;

const withAllNodes = (...argv: string[]) =>
  user.onLaptop([...argv, '--ssh', 'deploy@ssh-cp1,deploy@ssh-cp2,deploy@ssh-cp3'], { PATH: ssh.PATH });
const isServing = async () => (await apiServerAilment(nodeNumber(1), 1_000)) === undefined;
const readKeptWord = () => user.kubectlOnNode('get configmap kept -o jsonpath={.data.word}');

useOwnLab(
  (usual) => ({ ...usual, count: 3 }),
  async (ready, cleanup) => {
    user = ready;
    ssh = cleanup.use(await sshToNodes({ lab: user.lab, work: await mkdtemp(join(user.work, 'ssh-')) }));
    await user.lab.happens('power-cut', ...lostNodes);
    for (const node of lostNodes) ssh.freeze(node);
    await until('the outage', async () => !(await isServing()) || 'cp1 still serves', { timeoutMs: 60_000 });
  },
);

test('doctor --fix recovers once the nodes are declared dead', async () => {
  expect(expectCode(await withAllNodes('doctor'), 4).stdout).toContain('doctor --fix --dead cp2,cp3');
  expectCode(await withAllNodes(...fix, '--dead', 'cp2,cp3'), 0);
  expect(await readKeptWord()).toBe('swordfish');
});

test('the same --ssh still works afterwards, except to repair workers', async () => {
  const [doctor, workers] = await Promise.all([withAllNodes('doctor'), withAllNodes('certs', 'workers')]);
  expect(expectCode(doctor, 0).stderr).toContain('cannot reach deploy@ssh-cp3');
  expect(doctor.stdout).toMatch(/not checked[^]*deploy@ssh-cp3/i);
  expect(expectCode(workers, 1).stderr).toContain('leave it out of --ssh');
  // The lost machines still have Nodes, but they aren't workers.
  const { stdout } = await user.onLaptop(['certs', 'workers', '--ssh', 'deploy@ssh-cp1']);
  expect(stdout).toContain('Workers that report');
  expect(stdout).not.toContain('cp3 has not reported');
});

testAll('the survivor outlives a reboot, and a lost node rejoins when it is switched on', async () => {
  await user.lab.happens('power-cut', 'cp1');
  await user.lab.happens('boot', 'cp1', 'cp2');
  await until('the API server', async () => (await isServing()) || 'not ready', { timeoutMs: 150_000 });
  const { stdout } = await user.onLaptop([...fix, '--ssh', 'deploy@ssh-cp1,deploy@ssh-cp2']);
  expect(stdout).toContain('Ran: kubectl etcd member rejoin cp2');
  expect((await user.onLaptop(['status', '--ssh', 'deploy@ssh-cp1,deploy@ssh-cp2'])).stdout).toContain(
    '2 of 2 healthy',
  );
  expect(await readKeptWord()).toBe('swordfish');
  await user.lab.happens('boot', 'cp3');
  await user.rescue(fix);
  await expectWholeCluster({ lab: user.lab, run: user.rescue });
});
