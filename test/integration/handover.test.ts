/**
 * A real etcd on a node laid out like RKE2's. Read-only commands work, and commands that would edit RKE2's files print
 * instructions instead. The cases build on each other.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { spawn, spawnSync } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const dataDir = '/var/lib/rancher/rke2/server/db/etcd';
const snapshots = '/var/lib/rancher/rke2/server/db/snapshots';
const manifest = '/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml';

const work = temporaryFolder();
let root: string;
let etcd: ChildProcess;
let agent: LoneAgent;
beforeAll(async () => {
  root = join(work, 'root');
  const [client, peer] = [await freePort(), await freePort()];
  const bin = await directoryOfEtcd();
  const [clientUrl, peerUrl] = [`http://127.0.0.1:${client}`, `http://127.0.0.1:${peer}`];
  writeNode({ clientUrl, peerUrl });
  etcd = spawn(
    join(bin, 'etcd'),
    [
      '--name=cp1-1a2b3c4d',
      `--data-dir=${join(root, dataDir)}`,
      `--initial-cluster=cp1-1a2b3c4d=${peerUrl}`,
      `--listen-client-urls=${clientUrl}`,
      `--advertise-client-urls=${clientUrl}`,
      `--listen-peer-urls=${peerUrl}`,
      `--initial-advertise-peer-urls=${peerUrl}`,
    ],
    { stdio: 'ignore' },
  );
  // RKE2's bootstrap data is encrypted with the server token, and its key is derived from the token.
  const hash = createHash('sha256').update('secret').digest('hex').slice(0, 12);
  for (const key of [`/bootstrap/${hash}`, '/registry/configmaps/default/colour']) {
    // etcd may still be starting.
    while (spawnSync(join(bin, 'etcdctl'), [`--endpoints=${clientUrl}`, 'put', key, 'x']).status !== 0) {
      if (etcd.exitCode !== null) throw new Error('etcd has ended');
    }
  }
  agent = await LoneAgent.start({ KUBECTL_ETCD_PROCESS_DIR: undefined, KUBECTL_ETCD_HOST_ROOT: root });
}, 60_000);
afterAll(async () => {
  await agent[Symbol.asyncDispose]();
  etcd.kill('SIGKILL');
});

function writeNode({ clientUrl, peerUrl }: { readonly clientUrl: string; readonly peerUrl: string }): void {
  const files = {
    // The agent reads this to find processes that lock a file.
    '/proc/locks': '',
    '/var/lib/rancher/rke2/server/token': 'K10abc::server:secret\n',
    '/var/lib/rancher/rke2/agent/etc/kubelet.conf.d/00-rke2-defaults.conf': `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: ${dirname(manifest)}
`,
    '/usr/local/lib/systemd/system/rke2-server.service': '[Service]\nExecStart=/usr/local/bin/rke2 server\n',
    [`${dataDir}/config`]: `advertise-client-urls: ${clientUrl}
data-dir: ${dataDir}
initial-advertise-peer-urls: ${peerUrl}
initial-cluster: cp1-1a2b3c4d=${peerUrl}
initial-cluster-state: new
listen-client-urls: ${clientUrl}
listen-peer-urls: ${peerUrl}
name: cp1-1a2b3c4d
`,
    [manifest]: `apiVersion: v1
kind: Pod
metadata:
  annotations: { etcd.k3s.io/initial: '{}' }
  labels: { component: etcd, tier: control-plane }
  name: etcd
  namespace: kube-system
spec:
  containers:
  - args: [--config-file=${dataDir}/config]
    command: [etcd]
    image: rancher/hardened-etcd:v3.5.21-k3s1
    name: etcd
    volumeMounts: [{ mountPath: ${dataDir}, name: dir0 }]
  hostNetwork: true
  volumes: [{ hostPath: { path: ${dataDir}, type: DirectoryOrCreate }, name: dir0 }]
`,
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true, mode: 0o700 });
    writeFileSync(join(root, path), text);
  }
}

const plugin = (...argv: string[]) =>
  runPlugin(argv, {
    cwd: work,
    environment: { ...process.env, KUBECONFIG: '', KUBECTL_ETCD_ACCESS: join(agent.directory, 'sockets.json') },
  });

/** Returns the content of every file that belongs to RKE2. */
function itsFiles(): Record<string, string> {
  const all = readdirSync(root, { recursive: true, withFileTypes: true });
  const own = all.filter(
    (dirent) => dirent.isFile() && !/\/member\/|\/snapshots$/.test(`${dirent.parentPath}/`.replace(/\/$/, '')),
  );
  return Object.fromEntries(
    own.map(({ parentPath, name }) => [join(parentPath, name), readFileSync(join(parentPath, name), 'utf8')]),
  );
}

test('status, doctor and snapshot save work, without kubeadm-specific advice', async () => {
  expect((await plugin('status')).stdout).toContain('MEMBERS 1 of 1 healthy');
  expect((await plugin('doctor')).stdout).not.toMatch(/kubeadm|manifest/);
  expect(await plugin('snapshot', 'save', 'prod.db')).toMatchObject({ code: 0 });
});

test("restore stops nothing, uploads the snapshot for RKE2, and prints RKE2's commands", async () => {
  const before = itsFiles();
  const path = `${snapshots}/prod.db`;
  const dry = await plugin('restore', 'prod.db', '--dry-run');
  expect(dry).toMatchObject({ code: 5 });
  expect(dry.stdout).toContain(`would be put on cp1: ${path}`);
  expect(itsFiles()).toEqual(before);

  const ran = await plugin('restore', 'prod.db');
  expectCode(ran, 5);
  expect(ran.stderr).toContain('error: RKE2 manages this etcd itself: nothing was stopped or changed');
  expect(ran.stdout).toContain(`ready on cp1: ${path}`);
  expect(ran.stdout).toContain(`rke2 server --cluster-reset --etcd-s3=false --cluster-reset-restore-path=${path}\n`);
  expect(ran.stdout).not.toContain('Needed first');
  const delivered = join(root, path);
  expect(readFileSync(delivered).equals(readFileSync(join(work, 'prod.db')))).toBe(true);
  expect(statSync(delivered)).toMatchObject({ mode: 0o100600, uid: process.getuid?.() });
  expect(readdirSync(dirname(delivered))).toEqual(['prod.db']);
  expect(itsFiles()).toEqual(before);
  expect(etcd.exitCode).toBeNull();

  const json = await plugin('restore', 'prod.db', '-o', 'json');
  expect(JSON.parse(json.stdout)).toMatchObject({
    cluster: 'local',
    installer: 'RKE2',
    request: 'restore',
    missing: [],
    snapshot: { name: 'prod.db', node: 'cp1', path, delivered: true },
  });
});

test('warns first if the snapshot needs a different server token', async () => {
  const token = join(root, 'var/lib/rancher/rke2/server/token');
  const before = readFileSync(token);
  writeFileSync(token, 'K10abc::server:rotated\n');
  const { stdout } = await plugin('restore', 'prod.db');
  writeFileSync(token, before);
  expect(stdout).toMatch(
    /Needed first\n {2}- the server token from when the snapshot was taken: the token on cp1 is different/,
  );
});

test("member and certs commands print RKE2's commands", async () => {
  const commands: readonly (readonly [string[], string])[] = [
    [['certs', 'renew'], 'rke2 certificate rotate --service etcd'],
    [['member', 'rejoin', 'cp1'], 'kubectl delete node cp1'],
    [['member', 'add', 'cp2'], 'systemctl enable --now rke2-server'],
    [['member', 'remove', 'cp1'], 'systemctl disable rke2-server'],
    [['member', 'replace', 'cp1', '--with', 'cp2'], 'systemctl enable --now rke2-server'],
  ];
  const before = itsFiles();
  const ran = await Promise.all(commands.map(async ([argv, command]) => ({ command, ...(await plugin(...argv)) })));
  for (const { code, stdout, command } of ran) {
    expect({ code, stdout }).toEqual({ code: 5, stdout: expect.stringContaining(command) });
  }
  expect(itsFiles()).toEqual(before);
  expect(etcd.exitCode ?? etcd.signalCode).toBeNull();
});

test('prints no instructions for recover while quorum exists, or for an unknown node', async () => {
  const recover = await plugin('recover');
  expect({ code: recover.code, stdout: recover.stdout }).toEqual({ code: 5, stdout: '' });
  expect(recover.stderr).toContain('quorum is not lost');
  expect(await plugin('member', 'rejoin', 'cp9')).toMatchObject({ code: 2, stdout: '' });
});
