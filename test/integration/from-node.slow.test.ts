import { chmodSync, copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import { createCertificateAuthority } from '../../core/cluster/access/certificates.ts';
import { connectByAccessFile, type NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { caBundleFingerprint } from '../../plugin/connect/kubeconfig/api-server.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import { expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { besidesWaits, onlyWaits } from '../support/local/only-waits.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/**
 * Runs the real plugin as root on a node, with no kubeconfig or access file. It reaches the local agent over its socket
 * and the others over mutual TLS.
 */
let work: string;
let home: string;
let cluster: LocalCluster;
const api = createCertificateAuthority({ clusterName: 'kubernetes' }).certificate;
const apiServer = { url: 'https://api.example:6443', caFingerprint: caBundleFingerprint([api]) };
useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  home = join(work, 'home');
  mkdirSync(home);
  // Record the cluster's API server, as install does.
  const signal = AbortSignal.timeout(10_000);
  const connection = await connectByAccessFile(cluster.socketAccessFile, signal);
  await enrollNodes({ connection, clusterName: 'prod', apiServer, signal });
});

const onNode = (name: string, more: NodeJS.ProcessEnv = {}) => ({
  ...process.env,
  HOME: home,
  KUBECONFIG: '',
  KUBECTL_ETCD_ACCESS: '',
  KUBECTL_ETCD_SOCKET: cluster.member(name).socketPath,
  ...more,
});
const plugin = (argv: readonly string[], environment: NodeJS.ProcessEnv = onNode('n2')) =>
  runPlugin(argv, { environment, cwd: work });
const said = 'No kubeconfig here; reaching the agents from this node, n2 (3 nodes)\n';

describe('without a kubeconfig or access file', () => {
  test('runs status, logs and snapshot save across the cluster, and says how it connected', async () => {
    const status = await plugin(['status']);
    expect(status).toMatchObject({ code: 0, stderr: besidesWaits(said) });
    // status leaves out the backups if the agents take more than a second to report them.
    expect(status.stdout.split('\n')[0]).toMatch(
      /^CLUSTER prod {3}MEMBERS 3 of 3 healthy {3}QUORUM 2, may lose 1( {3}NO BACKUP SCHEDULE)?$/,
    );
    expect((await plugin(['logs', 'n1', '--tail', '1'])).stdout).not.toBe('');
    expect(await plugin(['snapshot', 'save', 's.db', '--node', 'n3'])).toMatchObject({ code: 0 });
    expectCode(await plugin(['snapshot', 'verify', 's.db']), 0);
    // No extra certificate was registered.
    const list = await plugin(['access', 'list', '-o', 'json']);
    expect((JSON.parse(list.stdout) as { certificates: unknown[] }).certificates).toHaveLength(1);
  }, 30_000);

  test("issues a new access file that covers the cluster's API server", async () => {
    const saved = await plugin(['access', 'save', 'new.json', '--name', 'anna@laptop']);
    expect(saved).toMatchObject({ code: 0 });
    const file = join(work, 'new.json');
    expect(statSync(file).mode & 0o777).toBe(0o600);
    const access = JSON.parse(readFileSync(file, 'utf8')) as NetworkAccessFile;
    expect(access.cluster).toEqual({ name: 'prod', apiServers: [apiServer], uid: undefined });
    expectCode(await plugin(['status', '--access', file]), 0);
    const listed = await plugin(['access', 'list']);
    expect(listed.stdout).toMatch(/^anna@laptop +good/m);
    expectCode(await plugin(['access', 'revoke', 'anna@laptop']), 0);
    expectCode(await plugin(['status', '--access', file]), 1);
  }, 30_000);

  test('reports lost quorum and saves the survivor when two of three nodes are down', async () => {
    for (const name of ['n1', 'n3']) {
      await cluster.killAgent(name);
      await cluster.killEtcd(name);
    }
    try {
      const status = await plugin(['status']);
      expectCode(status, 4);
      expect(status.stdout).toContain('QUORUM LOST');
      expectInTime(status.tookMs, 5_000);
      expectCode(await plugin(['snapshot', 'save', 'survivor.db']), 3);
      expect(JSON.parse(readFileSync(join(work, 'survivor.db.json'), 'utf8'))).toMatchObject({
        node: 'n2',
        sizeBytes: statSync(join(work, 'survivor.db')).size,
      });
    } finally {
      for (const name of ['n1', 'n3']) await cluster.restartAgent(name);
      await Promise.all(['n1', 'n3'].map((name) => cluster.restartEtcd(name)));
    }
  }, 40_000);

  test("accepts the agent's socket as --access", async () => {
    const { socketPath } = cluster.member('n1');
    expect(await plugin(['status', '--access', socketPath])).toMatchObject({ code: 0, stderr: onlyWaits });
  });

  test('uninstall and access replace-ca need the API server, and install offers SSH instead', async () => {
    const advice = { install: 'kubectl etcd install --ssh root@NODE', uninstall: 'uninstall needs the API server' };
    for (const [command, expected] of Object.entries(advice)) {
      const ran = await plugin([command]);
      expect(ran).toMatchObject({ code: 2, stdout: '' });
      expect(ran.stderr).toContain(expected);
    }
    // replace-ca is refused here, because only this node would get the new CA.
    const ran = await plugin(['access', 'replace-ca', '--yes', '--cluster-name', 'prod']);
    expect(ran).toMatchObject({ code: 5, stdout: '' });
    expect(ran.stderr).toContain('the CA can only be replaced through the API server');
    expect(await plugin(['status'])).toMatchObject({ code: 0 });
  });

  test('tells a non-root user to use sudo', async () => {
    const shut = join(work, 'shut');
    mkdirSync(shut);
    chmodSync(shut, 0o700);
    const program = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'];
    const environment = onNode('n2', { KUBECTL_ETCD_SOCKET: join(shut, 'agent.sock') });
    const ran = await runPlugin(['status', '-v'], { environment, through: program });
    expect(ran).toMatchObject({ code: 2, stdout: '' });
    expect(ran.stderr).toMatch(
      /there is no kubeconfig[^]*only root can use[^]*sudo \/var\/lib\/kubectl-etcd\/program\/current\/kubectl-etcd/,
    );
  });

  test('treats a node without an agent like any other machine', async () => {
    const ran = await plugin(['status', '-v'], onNode('n2', { KUBECTL_ETCD_SOCKET: join(work, 'none.sock') }));
    expectCode(ran, 2);
    expect(ran.stderr).toContain('reason  no-kubeconfig');
    expect(ran.stderr).not.toContain('this node');
  });

  test('on a machine that is not a node, uses the access file in the default directory, unless there are several', async () => {
    const alone = (...argv: string[]) => plugin(argv, onNode('n2', { KUBECTL_ETCD_SOCKET: join(work, 'none.sock') }));
    const usual = join(home, '.kube/kubectl-etcd');
    expect((await alone('status')).stderr.replaceAll(/\n +/g, '\n')).toContain(
      `or put an access file in ${usual}\nto create one on a machine that has a kubeconfig:\nkubectl etcd access save`,
    );
    mkdirSync(usual, { recursive: true });
    copyFileSync(cluster.accessFile, join(usual, 'local.json'));
    const found = await alone('status');
    const named = 'No kubeconfig here; reaching the agents directly (access file local, 3 nodes)\n';
    expect(found).toMatchObject({ code: 0, stderr: besidesWaits(named) });
    expectCode(await alone('access', 'show'), 0);
    const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
    const other = { ...access, cluster: { ...access.cluster, name: 'other', uid: 'other' } };
    writeFileSync(join(usual, 'other.json'), JSON.stringify(other), { mode: 0o600 });
    const several = await alone('status');
    rmSync(usual, { recursive: true });
    expect(several).toMatchObject({ code: 2, stdout: '' });
    expect(several.stderr).toContain(`--access ${usual}/local.json, --access ${usual}/other.json`);
  });

  test('suggests systemctl status when the local agent is dead', async () => {
    await cluster.killAgent('n2');
    expect(existsSync(cluster.member('n2').socketPath)).toBe(true);
    const ran = await plugin(['status', '-v']);
    await cluster.restartAgent('n2');
    expectCode(ran, 2);
    expect(ran.stderr).toContain('systemctl status kubectl-etcd-agent');
  });

  test('reaches only the local node if it is not enrolled', async () => {
    await using agent = await LoneAgent.start({}, 'cp9');
    const ran = await plugin(['status'], onNode('n2', { KUBECTL_ETCD_SOCKET: join(agent.directory, 'agent.sock') }));
    expect(ran.stderr).toContain('from this node, cp9 (only this node: it is not enrolled)');
  });
});

describe('with a kubeconfig whose API server is down', () => {
  test.each<[string, () => { server: string; certificate: string }]>([
    ['the API server that the agents know', () => ({ server: apiServer.url, certificate: api })],
    ['on this node, as kubeadm configures it', () => ({ server: 'https://127.0.0.1:1', certificate: api })],
  ])("uses the local agent if the kubeconfig's server is %s", async (_, of) => {
    const { server, certificate } = of();
    const ran = await plugin(['status'], onNode('n2', { KUBECONFIG: kubeconfig(server, certificate) }));
    expect(ran).toMatchObject({
      code: 0,
      stderr: besidesWaits(`API server ${server} does not answer; reaching the agents from this node, n2 (3 nodes)\n`),
    });
  });

  test("uses the local agent if the access file has this node's old address", async () => {
    const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
    const server = { ...apiServer, url: 'https://127.0.0.1:1' };
    const nodes = access.nodes.map((node) => ({ ...node, addresses: ['127.9.9.9'], port: 1 }));
    const outdated = { ...access, nodes, cluster: { name: 'prod', apiServers: [server] } };
    await writeAccessFile(join(work, 'moved/.kube/kubectl-etcd/prod.json'), outdated, 'always');
    const more = { HOME: join(work, 'moved'), KUBECONFIG: kubeconfig(server.url, api) };
    const { stderr } = expectCode(await plugin(['status'], onNode('n2', more)), 0);
    expect(stderr).toContain('reaching the agents from this node, n2 (3 nodes)');
  });

  test('uses the local agent if the access file is from an earlier installation, and can issue a new one', async () => {
    const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
    const earlier = createCertificateAuthority({ clusterName: 'prod' });
    const stale = { ...access, authority: earlier.certificate, cluster: { name: 'prod', apiServers: [apiServer] } };
    const file = join(work, 'earlier/.kube/kubectl-etcd/prod.json');
    await writeAccessFile(file, stale, 'always');
    const more = { HOME: join(work, 'earlier'), KUBECONFIG: kubeconfig(apiServer.url, api) };
    const saved = await plugin(['access', 'save', '--overwrite'], onNode('n2', more));
    expect(saved.stderr).toMatch(/cannot use \S*prod\.json: .*; reaching the agents from this node, n2 \(3 nodes\)/);
    expectCode(saved, 0);
    expectCode(await plugin(['status', '--access', file]), 0);
  }, 30_000);

  test.each<[string, () => { server: string; certificate: string }]>([
    ['from another cluster', () => ({ server: 'https://127.0.0.1:1', certificate: other })],
    ['on another machine with the same CA', () => ({ server: 'https://127.9.9.9:1', certificate: api })],
  ])("suggests --access instead of using the local agent if the kubeconfig's server is %s", async (_, of) => {
    const { server, certificate } = of();
    const ran = await plugin(['status'], onNode('n2', { KUBECONFIG: kubeconfig(server, certificate) }));
    expect(ran).toMatchObject({ code: 1, stdout: '' });
    expect(ran.stderr).toContain(`to use it anyway: --access ${cluster.member('n2').socketPath}`);
  });
});

const other = createCertificateAuthority({ clusterName: 'kubernetes' }).certificate;

function kubeconfig(server: string, certificate: string): string {
  const path = join(work, 'kubeconfig');
  const data = { server, 'certificate-authority-data': Buffer.from(certificate).toString('base64') };
  writeFileSync(
    path,
    JSON.stringify({
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name: 'c', cluster: data }],
      users: [{ name: 'u', user: { token: 'none' } }],
      contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
      'current-context': 'x',
    }),
  );
  return path;
}
