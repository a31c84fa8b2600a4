/**
 * Tests a lab with one control-plane node and etcd on three separate machines. If the current lab has another layout,
 * it is replaced and then recreated afterwards. The tests build on each other.
 */
import { describe, expect } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { externalSetups, possibleMachinesOf } from '../lab/machines.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs, clusterName, type Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { useStageToSpoil } from './own-lab.ts';

const consent = ['--yes', '--cluster-name', clusterName];

describe.each(externalSetups)('external etcd (%s)', (externalEtcd) => {
  let stage: Stage;
  let ssh: SshToNodes;
  useStageToSpoil({ count: 1, probes: 'health', externalEtcd, withoutAgents: true }, async (ready, cleanup) => {
    stage = ready;
    ssh = cleanup.use(
      await sshToNodes({ ...stage, lab: { ...stage.lab, nodes: possibleMachinesOf(stage.lab.shape) } }),
    );
  });

  const story = (title: string, play: () => Promise<void>) => testAll(title, play, 2 * caseTimeoutMs);
  /** For stories that don't depend on how etcd is started. */
  const storyOnce: typeof story = (title, play) => {
    if (externalEtcd === 'systemd') story(title, play);
  };
  const plugin = (...argv: string[]) => stage.plugin(argv, { environment: { PATH: ssh.PATH } });
  const run = async (...argv: string[]) => {
    const ran = await plugin(...argv);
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

  const scheduledBackup = async (name: string, ...nodes: string[]) => {
    await run('store', 'add', name, `node:///var/backups/${name}`, '--no-encryption');
    await run('schedule', 'set', name, '--store', name, '--cron', '* * * * *', '--jitter', '1s');
    const isStored = async (node: string) =>
      (await stage.shell(node, `ls /var/backups/${name} || :`)).includes('.json');
    const endMs = Date.now() + 120_000;
    while (!(await Promise.all(nodes.map(isStored))).includes(true)) {
      if (Date.now() > endMs) throw new Error(await run('schedule', 'status'));
      await sleep(2_000);
    }
    await run('schedule', 'remove', name);
  };

  story('install names the etcd machines, and backups work without them', async () => {
    expect(await run('install', '--name', clusterName)).toMatch(/install --ssh '?root@10.99.0.21,root@10.99.0.22/);
    await stage.kubectl('create', 'configmap', 'saved');
    await run('snapshot', 'save', 'before.db');
    const refused = await stage.plugin(['restore', 'before.db', '--dry-run']);
    expect(expectCode(refused, 5).stderr).toContain('install --ssh');
  });

  storyOnce('the control plane takes the scheduled backups until then', () => scheduledBackup('alone', 'cp1'));

  story('the etcd machines join the installation, and stay in it', async () => {
    await run('install', '--ssh', 'deploy@ssh-etcd1,deploy@ssh-etcd2,deploy@ssh-etcd3');
    await run('install');
    await expectMembers('etcd1', 'etcd2', 'etcd3');
    expect(await run('snapshot', 'save', 'second.db')).toMatch(/from etcd\d/);
  });

  story("certs renew covers the API server's client certificate, and leaves the CA's key where it is", async () => {
    const folder = externalEtcd === 'systemd' ? '/etc/etcd/ssl' : '/etc/kubernetes/pki/etcd';
    const read = () =>
      Promise.all([
        stage.shell('cp1', 'cat /etc/kubernetes/pki/apiserver-etcd-client.crt'),
        stage.shell('etcd2', `cat ${folder}/peer.crt`),
      ]);
    const old = await read();
    await run('certs', 'renew', ...consent);
    for (const certificate of await read()) expect(old).not.toContain(certificate);
    await stage.shell('etcd2', `test ! -e ${folder}/ca.key`);
    expect(await run('certs', 'check', '-o', 'wide')).toMatch(/cp1 +apiserver-etcd-client/);
    expect(await configMaps()).toContain('saved');
  });

  storyOnce('a closed port is noticed, and SSH is used instead', async () => {
    const rule = 'to 10.99.0.1 ipproto tcp sport 2378 blackhole';
    await stage.shell('etcd2', `ip rule add ${rule}`);
    try {
      const { stderr } = await plugin('install');
      expect(stderr).toMatch(/port 2378 of etcd2 does not answer from this machine/);
      expect(await run('install', '--ssh', 'deploy@ssh-etcd2')).toContain('through SSH to etcd2');
      expect(await run('member', 'list')).not.toContain('does not answer');
      await run('restore', 'before.db', '--dry-run');
    } finally {
      await stage.shell('etcd2', `ip rule del ${rule}`);
    }
  });

  storyOnce('replace-ca reaches the etcd machines through SSH', async () => {
    const readAuthorities = () =>
      Promise.all(
        ['cp1', 'etcd1', 'etcd2', 'etcd3'].map((node) => stage.shell(node, 'cat /var/lib/kubectl-etcd/access/ca.crt')),
      );
    const old = await readAuthorities();
    const refused = await plugin('access', 'replace-ca', ...consent);
    expect(expectCode(refused, 5).stderr).toContain('replace-ca --ssh root@10.99.0.21');
    expect(await readAuthorities()).toEqual(old);
    const replaced = await run(
      'access',
      'replace-ca',
      '--ssh',
      'deploy@ssh-etcd1,deploy@ssh-etcd2,deploy@ssh-etcd3',
      ...consent,
    );
    expect(replaced).toContain('Replaced the CA on cp1, etcd1, etcd2, etcd3');
    for (const authority of await readAuthorities()) expect(old).not.toContain(authority);
    await expectMembers('etcd1', 'etcd2', 'etcd3');
  });

  storyOnce('the etcd machines take the scheduled backups', () => scheduledBackup('joined', 'etcd1', 'etcd2', 'etcd3'));

  story('doctor and defrag accept a node without etcd', async () => {
    const doctor = await stage.plugin(['doctor']);
    expect(doctor.stdout).not.toMatch(/CRITICAL|cp1/);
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
    await run('recover', '--node', 'etcd1', '--dead', 'etcd2,etcd3', ...consent);
    expect(await configMaps()).toContain('last');
    expect(await etcdServers()).toBe('etcd-servers=https://10.99.0.21:2379\n');
    await stage.lab.happens('boot', 'etcd2');
    const fenced =
      'for i in $(seq 60); do kubectl-etcd status 2>&1 | grep -q "etcd2.*fenced" && exit; sleep 1; done; exit 1';
    await stage.shell('etcd2', fenced);
    await run('member', 'rejoin', 'etcd2', '--allow-data-loss', ...consent);
    // The API server is restarted only for the third member.
    expect(await etcdServers()).toBe('etcd-servers=https://10.99.0.21:2379\n');
  });

  /**
   * Wipes a machine. If etcd is a static pod, also sets up a standalone kubelet, as kubeadm's guide tells
   * administrators to.
   */
  const emptyMachine = async (node: string) => {
    await stage.lab.happens('wipe', node);
    if (externalEtcd !== 'static-pod') return;
    const files = await stage.shell('etcd1', 'tar -cC / etc/systemd/system/kubelet.service.d | base64');
    const start = 'mkdir -p /etc/kubernetes/manifests && systemctl daemon-reload && systemctl restart kubelet';
    await stage.shell(node, `echo '${files}' | base64 -d | tar -xC / && ${start}`);
  };

  story('member add --ssh sets up an empty machine', async () => {
    await emptyMachine('etcd4');
    await run('member', 'add', 'etcd4', '--ssh', 'deploy@ssh-etcd4', ...consent);
    expect(await etcdServers()).toContain('10.99.0.24');
    expect(await stage.shell('etcd4', "find /etc/etcd /etc/kubernetes -name 'ca.*' 2> /dev/null || :")).toMatch(
      /^\S+ca.crt\n$/,
    );
    await expectMembers('etcd1', 'etcd2', 'etcd4');
  });

  story('member replace --ssh replaces a reinstalled machine', async () => {
    await emptyMachine('etcd2');
    await run('member', 'replace', 'etcd2', '--ssh', 'deploy@ssh-etcd2', ...consent);
    await expectMembers('etcd1', 'etcd2', 'etcd4');
    expect(await configMaps()).toContain('last');
    // etcd3 has been off since the recovery. Follow doctor's advice for a machine that is gone for good.
    expect(expectCode(await plugin('doctor'), 3).stdout).toMatch(/etcd3 has no member[^]*kubectl etcd install\n/);
    await run('install');
    const machines = possibleMachinesOf(stage.lab.shape).filter(({ name }) => /^(?:cp1|etcd[124])$/.test(name));
    await expectWholeCluster({ lab: stage.lab, run: (argv) => plugin(...argv), machines });
  });

  storyOnce('behind a load balancer, the real members are found, and a plan says what to change in it', async () => {
    const proxy = '/lib/systemd/systemd-socket-proxyd 10.99.0.21:2379';
    await stage.shell('etcd1', `systemd-run --unit balancer --socket-property ListenStream=12379 ${proxy}`);
    const edit = 's|etcd-servers=.*|etcd-servers=https://10.99.0.21:12379|';
    await stage.shell(
      'cp1',
      `cd /etc/kubernetes; sed '${edit}' manifests/kube-apiserver.yaml > new; mv new manifests/kube-apiserver.yaml`,
    );
    await stage.shell('cp1', 'until grep -qas 1237[9] /proc/$(pidof -s kube-apiserver)/cmdline; do sleep 1; done');
    while ((await stage.lab.kubectl(['get', '--raw', '/readyz'])).code !== 0) await sleep(1_000);
    await expectMembers('etcd1', 'etcd2', 'etcd4');
    const plan = await run('member', 'remove', 'etcd4', '--dry-run');
    expect(plan).toContain('if that is a load balancer or DNS name, update its targets: remove 10.99.0.24:2379');
  });

  story('uninstall names the etcd machines, and removes their agents through SSH', async () => {
    expect(await plugin('uninstall', ...consent)).toMatchObject({
      code: 3,
      stderr: expect.stringContaining('uninstall --ssh root@10.99.0.21'),
    });
    await run('uninstall', '--ssh', 'deploy@ssh-etcd1,deploy@ssh-etcd2', ...consent);
    for (const node of ['cp1', 'etcd1', 'etcd2']) await stage.shell(node, 'test ! -e /var/lib/kubectl-etcd/access');
  });
});
