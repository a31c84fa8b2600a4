/** One control-plane node, and etcd on three machines of its own. The lab is recreated before and after. */
import { afterAll, beforeAll, describe, expect } from '@jest/globals';
import { down } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { externalSetups, possibleMachinesOf } from '../lab/machines.ts';
import { currentState } from '../lab/state.ts';
import { up } from '../lab/up.ts';
import { expectCode } from '../local/expect-code.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs, clusterName, openStage, testAll, type Stage } from './stage.ts';

const isWanted = process.env['KUBECTL_ETCD_TEST_ALL'] === 'yes';
const consent = ['--yes', '--cluster-name', clusterName];

describe.each(externalSetups)('external etcd (%s)', (externalEtcd) => {
  let stage: Stage;
  let ssh: SshToNodes;
  let before: LabShape;
  beforeAll(async () => {
    if (!isWanted) return;
    before = await currentState();
    if (before.externalEtcd !== externalEtcd) {
      await down();
      await up({ ...before, count: 1, probes: 'health', externalEtcd });
    }
    stage = await openStage({ installed: false });
    ssh = await sshToNodes({ ...stage, lab: { ...stage.lab, nodes: possibleMachinesOf(stage.lab.shape) } });
  }, 2 * caseTimeoutMs);
  afterAll(async () => {
    if (!isWanted) return;
    await ssh[Symbol.asyncDispose]();
    await stage.close();
    await down();
    await up(before);
  }, 2 * caseTimeoutMs);

  const story = (title: string, play: () => Promise<void>) => testAll(title, play, caseTimeoutMs);
  const run = async (...argv: string[]) => {
    const ran = await stage.plugin(argv, { environment: { PATH: ssh.PATH } });
    expectCode(ran, 0);
    return ran.stdout + ran.stderr;
  };
  const etcdServers = () =>
    stage.shell('cp1', 'grep -o "etcd-servers=.*" /etc/kubernetes/manifests/kube-apiserver.yaml');
  const configMaps = () => stage.kubectl('get', 'configmaps', '-o', 'name');
  const expectMembers = async (...nodes: string[]) => {
    const { document } = await stage.status();
    expect(document.members.map(({ node, status }) => `${node} ${status}`)).toEqual(
      nodes.map((node) => `${node} healthy`),
    );
    expect(document.nodesWithoutMember).not.toContain('cp1');
  };

  story('install names the etcd machines, and backups work without them', async () => {
    expect(await run('install', '--name', clusterName)).toMatch(/install --ssh '?root@10.99.0.21,root@10.99.0.22/);
    await stage.kubectl('create', 'configmap', 'saved');
    await run('snapshot', 'save', 'before.db');
    await run('store', 'add', 'disk', 'node:///var/backups/etcd');
    await run('schedule', 'set', 'main', '--store', 'disk', '--every', '1m', '--jitter', '1s');
    const stored = 'for i in $(seq 90); do ls /var/backups/etcd/*.json 2> /dev/null && exit; sleep 1; done; exit 1';
    expect(await stage.shell('cp1', stored)).toContain('demo-main-');
    await run('schedule', 'remove', 'main');
    const refused = await stage.plugin(['restore', 'before.db', '--dry-run']);
    expect(refused).toMatchObject({ code: 5, stderr: expect.stringContaining('install --ssh') });
  });

  story('the etcd machines join the installation, and stay in it', async () => {
    await run('install', '--ssh', 'root@etcd1,root@etcd2,root@etcd3');
    await run('install');
    await expectMembers('etcd1', 'etcd2', 'etcd3');
    expect(await run('snapshot', 'save', 'second.db')).toMatch(/from etcd\d/);
  });

  story('doctor, certs and defrag accept a node without etcd', async () => {
    const doctor = await stage.plugin(['doctor']);
    expect(doctor.stdout).not.toMatch(/CRITICAL|cp1/);
    expect(await run('certs', 'check')).toContain('30 certificates are fine');
    await run('defrag', ...consent);
  });

  story('restore stops and starts the API server', async () => {
    await stage.kubectl('create', 'configmap', 'later');
    const pid = await stage.shell('cp1', 'pidof kube-apiserver');
    await run('restore', 'before.db', ...consent);
    expect(await stage.shell('cp1', 'pidof kube-apiserver')).not.toBe(pid);
    expect(await configMaps()).toContain('saved');
    expect(await configMaps()).not.toContain('later');
    await expectMembers('etcd1', 'etcd2', 'etcd3');
  });

  story('recover continues from one survivor, and points the API server at it', async () => {
    await stage.kubectl('create', 'configmap', 'last');
    await stage.lab.happens('power-cut', 'etcd2', 'etcd3');
    await run('recover', '--from', 'etcd1', '--dead', 'etcd2,etcd3', ...consent);
    expect(await configMaps()).toContain('last');
    expect(await etcdServers()).toBe('etcd-servers=https://10.99.0.21:2379\n');
    await stage.lab.happens('boot', 'etcd2');
    const fenced =
      'for i in $(seq 60); do kubectl-etcd status 2>&1 | grep -q "etcd2.*fenced" && exit; sleep 1; done; exit 1';
    await stage.shell('etcd2', fenced);
    await run('member', 'rejoin', 'etcd2', ...consent);
    expect(await etcdServers()).toContain('10.99.0.22');
  });

  /** As kubeadm's guide says, the administrator gives a new machine its standalone kubelet. */
  const emptyMachine = async (node: string) => {
    await stage.lab.happens('wipe', node);
    if (externalEtcd !== 'static-pod') return;
    const files = await stage.shell('etcd1', 'tar -cC / etc/systemd/system/kubelet.service.d | base64');
    const start = 'mkdir -p /etc/kubernetes/manifests && systemctl daemon-reload && systemctl restart kubelet';
    await stage.shell(node, `echo '${files}' | base64 -d | tar -xC / && ${start}`);
  };

  story('member add --ssh sets up an empty machine', async () => {
    await emptyMachine('etcd4');
    await run('member', 'add', 'etcd4', '--ssh', 'root@etcd4', ...consent);
    expect(await etcdServers()).toContain('10.99.0.24');
    await expectMembers('etcd1', 'etcd2', 'etcd4');
  });

  story('member replace --ssh replaces a reinstalled machine', async () => {
    await emptyMachine('etcd2');
    await run('member', 'replace', 'etcd2', '--ssh', 'root@etcd2', ...consent);
    await expectMembers('etcd1', 'etcd2', 'etcd4');
    expect(await configMaps()).toContain('last');
  });
});
