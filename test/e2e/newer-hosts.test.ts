/** Tests a snapshot with a newer kubeadm's certificate, and then on machines with containerd 2 and a firewall. */
import { expect } from '@jest/globals';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { runOnNode } from '../lab/machine.ts';
import { spareOf, wipeSpare } from '../lab/spare.ts';
import { nodeNumber } from '../lab/where.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { consent, restoreCaseMs } from './restoring.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import type { Stage } from './stage.ts';
import { useStageToSpoil } from './own-lab.ts';

const [first, spare] = [nodeNumber(1), spareOf({ count: 1 })];
let stage: Stage;
let ssh: SshToNodes;
const shell = (script: string, node = first) => runOnNode(node, ['sh', '-ec', script]);
const plugin = (line: string, ...more: string[]) =>
  stage.plugin([...line.split(' '), ...more], { environment: { PATH: ssh.PATH } });
const rebuild = (machines: string, ...more: string[]) =>
  plugin(`rebuild --snapshot old.db --pki pki.tar --ssh ${machines}`, ...more);

useStageToSpoil({ count: 1, containerd2: true }, async (ready, cleanup) => {
  stage = ready;
  ssh = cleanup.use(await sshToNodes({ work: stage.work, lab: { ...stage.lab, nodes: [first, spare] } }));
  await stage.kubectl('delete', 'clusterrolebinding', 'kubeadm:apiserver-kubelet-client', '--ignore-not-found');
  done(await plugin('snapshot save old.db'));
  await shell('tar -cf /root/pki.tar /etc/kubernetes/pki');
  await copyFile(join(first.root, 'root/pki.tar'), join(stage.work, 'pki.tar'));
});

testAll(
  'restore and doctor print the binding that a certificate without a group needs',
  async () => {
    await shell(`cd /etc/kubernetes/pki; name=apiserver-kubelet-client
    openssl req -new -key $name.key -subj /CN=kube-$name -addext extendedKeyUsage=clientAuth |
      openssl x509 -req -CA ca.crt -CAkey ca.key -days 300 -copy_extensions copy -out $name.crt`);
    const create = /kubectl --kubeconfig .* create clusterrolebinding .*/;
    const { stderr } = done(await plugin('restore old.db', ...consent));
    expect(stderr).toContain('warning: the snapshot lacks the ClusterRoleBinding');
    const [command = 'false'] = create.exec(stderr) ?? [];
    const readLog = () => stage.kubectl('-n', 'kube-system', 'logs', 'etcd-cp1', '--tail=1');
    await expect(readLog()).rejects.toThrow('Forbidden');
    const { stdout } = await plugin('doctor');
    expect(stdout).toContain(command);
    expect(stdout).not.toContain('--kubelet-*');

    await shell(`${command}; systemctl restart kubelet; until ss -ltn | grep -q :10250; do sleep 0.2; done`);
    await stage.kubectl('get', '--raw', '/api/v1/nodes/cp1/proxy/pods');
    done(await plugin('snapshot save new.db'));
    expect(done(await plugin('restore new.db --dry-run')).stdout).not.toMatch(create);
  },
  restoreCaseMs,
);

testAll(
  'rebuild names the missing pause image and the closed ports, until they are opened',
  async () => {
    await Promise.all([stage.lab.happens('wipe', 'cp1'), wipeSpare()]);
    const allowOwn = 'iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m state --state ESTABLISHED -j ACCEPT';
    await shell(`${allowOwn}; iptables -A INPUT -j REJECT
    sed -i 's#".*/pause:.*"#"localhost/pause:9"#' /etc/containerd/config.toml; systemctl restart containerd`);
    const { stdout } = done(await rebuild('deploy@ssh-cp1', '--dry-run'));
    expect(stdout).toContain('has to pull localhost/pause:9');
    expect(stdout).toMatch(/warning: iptables on deploy@ssh-cp1 has no rule for .*6443/);

    const { stderr } = expectCode(await rebuild('deploy@ssh-cp1,deploy@ssh-cp2', ...consent), 5);
    expect(stderr).toMatch(/cp2 cannot connect to 10\.99\.0\.11 .*2380/);
    expect(await shell('find /etc /var/lib -maxdepth 2 -name "kubectl-etcd*"; ss -Hltn sport 2380')).toBe('');
    await shell(/iptables -I .*/.exec(stderr)?.[0] ?? 'false');
    for (const machines of ['deploy@ssh-cp1', 'deploy@ssh-cp1,deploy@ssh-cp2']) {
      expect(done(await rebuild(machines, '--dry-run')).stdout).not.toMatch(/warning.* port/);
    }
  },
  restoreCaseMs,
);
