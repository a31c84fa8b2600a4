/**
 * Gives the lab's machines new addresses, and then their old ones again. Works with one or three control-plane nodes.
 * The cases build on each other.
 */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { onLab } from '../faults/disasters/on-lab.ts';
import { until } from '../lab/command.ts';
import { done } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { discardLabOf } from './injuries.ts';
import { renumber } from './outages.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { consent, openWorkerStage, storyTimeoutMs, type WorkerStage } from './with-worker.ts';

let stage: WorkerStage;
let isSingle: boolean;
const addresses = new Map<string, string>();
beforeAll(async () => {
  stage = await openWorkerStage();
  isSingle = stage.lab.nodes.length === 1;
  for (const { name, address } of stage.machines) addresses.set(name, address);
  await kubectl('create configmap kept --from-literal=word=swordfish');
  // The lab uses the name cp1 here. Replace it with the address, as kubeadm would write it without a
  // controlPlaneEndpoint.
  await stage.shell('worker1', `sed -i s#//cp1:#//${addresses.get('cp1')}:# /etc/kubernetes/kubelet.conf`);
  await kubectl(
    `-n kube-system get cm kube-proxy -o yaml | sed s#//cp1:#//${addresses.get('cp1')}:# | ${admin} replace -f -`,
  );
}, storyTimeoutMs);
afterAll(async () => {
  await discardLabOf(stage);
  await stage.close();
}, storyTimeoutMs);

const admin = 'kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=20s';
const kubectl = (line: string) => stage.shell('cp1', `${admin} ${line}`);

async function move(...names: readonly string[]): Promise<void> {
  await Promise.all(
    names.map(async (name) => addresses.set(name, await renumber(stage, name, addresses.get(name) ?? ''))),
  );
}

async function expectMoved(): Promise<void> {
  const { nodes } = stage.lab;
  expect(await kubectl('get configmap kept -o jsonpath={.data.word}')).toBe('swordfish');
  for (const [query, machines] of [
    [`nodes -o 'jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}'`, stage.machines],
    [`endpoints kubernetes -o 'jsonpath={.subsets[*].addresses[*].ip}'`, nodes],
  ] as const) {
    const wanted = machines.map(({ name }) => addresses.get(name) ?? '').toSorted();
    const look = async () => {
      const found = await kubectl(`get ${query}`);
      return found.split(' ').toSorted().join() === wanted.join() || found;
    };
    await until(query, look, { timeoutMs: 90_000, intervalMs: 1_500 });
  }
  expect(await kubectl('-n kube-system get cm kube-proxy -o yaml')).toContain(`//${addresses.get('cp1')}:6443`);
  await stage.untilWorkloadsWork();
  expect((await stage.plugin(['status', '--access', stage.accessFile])).stdout).toContain(
    `${nodes.length} of ${nodes.length} healthy`,
  );
  // The user's own kubeconfig is left to the user. This is the command that doctor advises.
  await stage.kubectl('config', 'set-cluster', 'kubernetes', '--server', `https://${addresses.get('cp1')}:6443`);
}

testAll(
  `${onLab.allMoved.symptom}: doctor --fix cures it, even if it is killed halfway`,
  async () => {
    await move(...addresses.keys());
    if (!isSingle) {
      // A rollback must return to the crashing members, and must not prevent the next attempt.
      await stage.killIn('force-new-cluster', ['readdress', ...consent]);
      const [id = ''] = /\bn-\w{5}\b/.exec((await stage.overSsh(['doctor'])).stdout) ?? [];
      done(await stage.overSsh(['operation', 'rollback', id, ...consent]));
    }
    await stage.cure(isSingle ? 'update-member-cp1' : 'catch-up-');
    await expectMoved();
  },
  storyTimeoutMs,
);

testAll(
  `${onLab.firstNodeMoved.symptom}: doctor --fix cures it, even if it is killed halfway`,
  async () => {
    await move('cp1');
    await stage.cure('start-cp1');
    await expectMoved();
  },
  storyTimeoutMs,
);

testAll(
  'readdress moves the remaining nodes, even without a quorum',
  async () => {
    await move(...[...addresses.keys()].filter((name) => name !== 'cp1'));
    await stage.shell('worker1', 'systemctl stop kubelet');
    expect(done(await stage.overSsh(['readdress', '--dry-run'])).stdout).toContain("worker1: its kubelet's --node-ip");
    done(await stage.overSsh(['readdress', ...consent]));
    await expectMoved();
  },
  storyTimeoutMs,
);

testEndsWhole(() => ({ lab: stage.lab, run: stage.overSsh, cannotReboot: 'a boot brings the old addresses back' }));
