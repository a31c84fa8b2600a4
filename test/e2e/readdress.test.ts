/** Gives every machine of the lab a new address, and moves the cluster there. Works with any number of nodes. */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { done } from '../local/expect-code.ts';
import { killInPhase } from '../local/kill-in-phase.ts';
import { makeLabAnew } from './injuries.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { openStage, testAll, type Stage } from './stage.ts';

let stage: Stage;
let ssh: SshToNodes;
beforeAll(async () => {
  stage = await openStage();
  ssh = await sshToNodes(stage);
}, caseMs);
afterAll(async () => {
  await ssh[Symbol.asyncDispose]();
  await stage.close();
  await makeLabAnew(stage);
}, caseMs);

const newAddress = (old: string) => old.replace(/\.1(\d)$/, '.2$1');
/**
 * Simulates a reboot with a new DHCP lease: the address changes, and etcd restarts. Deleting the address also deletes
 * the route.
 */
const renumber = (old: string) =>
  `gateway=$(ip route | awk '$1 == "default" { print $3 }') && ip address del ${old}/24 dev eth0 && ` +
  `ip address add ${newAddress(old)}/24 dev eth0 && ip route replace default via $gateway && kill -9 $(pidof etcd kube-apiserver)`;

testAll(
  'doctor notices the new addresses, and readdress moves the cluster there',
  async () => {
    const { nodes } = stage.lab;
    await stage.kubectl('create', 'configmap', 'kept', '--from-literal=word=swordfish');
    await Promise.all(nodes.map(({ name, address }) => stage.shell(name, renumber(address))));
    const machines = ['--ssh', nodes.map(({ name }) => `root@${name}`).join()];
    const plugin = (...argv: string[]) => stage.plugin([...argv, ...machines], { environment: { PATH: ssh.PATH } });
    expect((await plugin('doctor')).stdout).toContain('cp1=10.99.0.21');
    const environment = { ...process.env, PATH: ssh.PATH, HOME: join(stage.work, 'home') };
    await killInPhase(
      nodes.length === 1 ? 'update-member-cp1' : 'force-new-cluster',
      ['readdress', ...machines, ...consent],
      environment,
    );
    done(await plugin('readdress', ...consent));

    const kubectl = (line: string) => stage.shell('cp1', `kubectl --kubeconfig /etc/kubernetes/admin.conf ${line}`);
    expect(await kubectl('get configmap kept -o jsonpath={.data.word}')).toBe('swordfish');
    const wanted = nodes.map(({ address }) => newAddress(address)).join(' ');
    for (const query of [
      `nodes -o 'jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}'`,
      `endpoints kubernetes -o 'jsonpath={.subsets[*].addresses[*].ip}'`,
    ]) {
      const look = async () => {
        const found = await kubectl(`get ${query}`);
        return found === wanted || found;
      };
      await until(query, look, { timeoutMs: 60_000 });
    }
    expect(await kubectl('--server https://10.99.0.21:6443 -n kube-system logs etcd-cp1')).toContain('10.99.0.21');
    expect((await stage.plugin(['status', '--access', stage.accessFile])).stdout).toContain(
      `${nodes.length} of ${nodes.length} healthy`,
    );
  },
  2 * caseMs,
);
