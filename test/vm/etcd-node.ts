/** A virtual node that runs only etcd, with TLS under systemd, and the agent. */
import { copyFile, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { run, until } from '../lab/command.ts';
import { directoryOfDebianEtcd } from '../lab/etcd-packages.ts';
import type { Parts } from '../lab/parts.ts';
import { makeEtcdPki } from '../support/local/etcd-pki.ts';
import { done } from '../support/local/expect-code.ts';
import { addFile, addUnit, maskUnit, nodeAddress, nodeName, program } from './disk-image.ts';
import { VirtualNode } from './virtual-node.ts';

export const clusterName = 'virtual';
export const storeFolder = '/var/backups/etcd';
export const pki = '/etc/etcd/ssl';

const etcdUnit = `[Unit]
After=network.target

[Service]
Type=notify
User=etcd
EnvironmentFile=/etc/etcd/etcd.env
ExecStart=/usr/local/bin/etcd
Restart=always
RestartSec=2
`;

const etcdEnvironment = `ETCD_NAME=${nodeName}
ETCD_DATA_DIR=/var/lib/etcd
ETCD_LISTEN_CLIENT_URLS=https://${nodeAddress}:2379,https://127.0.0.1:2379
ETCD_ADVERTISE_CLIENT_URLS=https://${nodeAddress}:2379
ETCD_LISTEN_PEER_URLS=https://${nodeAddress}:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://${nodeAddress}:2380
ETCD_INITIAL_CLUSTER=${nodeName}=https://${nodeAddress}:2380
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_CLIENT_CERT_AUTH=true
ETCD_TRUSTED_CA_FILE=${pki}/ca.crt
ETCD_CERT_FILE=${pki}/server.crt
ETCD_KEY_FILE=${pki}/server.key
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_TRUSTED_CA_FILE=${pki}/ca.crt
ETCD_PEER_CERT_FILE=${pki}/peer.crt
ETCD_PEER_KEY_FILE=${pki}/peer.key
`;

async function addEtcd(root: string, made: Parts): Promise<void> {
  for (const unit of ['containerd.service', 'kubelet.service']) await maskUnit(root, unit);
  // Without a kubelet, the agent goes by the host name.
  await addFile(root, 'etc/hostname', `${nodeName}\n`);
  for (const binary of made.etcd.binaries) await copyFile(binary, join(root, 'usr/local/bin', basename(binary)));
  await addUnit(root, 'etcd.service', etcdUnit);
  await addFile(root, 'etc/etcd/etcd.env', etcdEnvironment);
  makeEtcdPki([join(root, pki)], ['127.0.0.1', nodeAddress]);
  const own = `useradd --system etcd && chown -R etcd: ${pki} && install -d -o etcd -g etcd -m 700 /var/lib/etcd`;
  await run(['chroot', root, 'sh', '-c', own]);
  await copyFile(join(import.meta.dirname, 'slow-timers.cjs'), join(root, 'root/slow-timers.cjs'));
  // Every round copies the disk.
  await run(['sh', '-c', 'rm -r usr/local/bin/kube* usr/bin/containerd* usr/bin/ctr opt/lab'], { cwd: root });
}

/** Returns a node that runs as a container, with an agent, and with the store `disk`. */
export async function startEtcdNode(): Promise<VirtualNode> {
  const node = await VirtualNode.create({ customize: addEtcd });
  try {
    await node.bootAsContainer();
    await node.shell(
      `systemctl start etcd; NODE_OPTIONS='--require /root/slow-timers.cjs' ${program}/kubectl-etcd install --name ${clusterName}`,
    );
    const files = {
      'access.json': `/root/.kube/kubectl-etcd/${clusterName}.json`,
      'ca.crt': `${pki}/ca.crt`,
      'client.crt': `${pki}/peer.crt`,
      'client.key': `${pki}/peer.key`,
    };
    for (const [name, path] of Object.entries(files)) {
      await writeFile(join(node.directory, name), await node.shell(`cat ${path}`), { mode: 0o600 });
    }
    done(await node.plugin(['store', 'add', 'disk', `node://${storeFolder}`, '--no-encryption']));
    await node.shell(`rm -r ${program}`);
    return node;
  } catch (error) {
    await node.remove();
    throw error;
  }
}

/** Runs etcdctl on the host. It waits for an etcd that is still starting. */
export async function etcdctl(node: VirtualNode, ...argv: readonly string[]): Promise<string> {
  const flags = `--endpoints=https://${nodeAddress}:2379 --cacert=ca.crt --cert=client.crt --key=client.key --command-timeout=60s`;
  return done(await node.onHost([join(await directoryOfDebianEtcd('3.5'), 'etcdctl'), ...flags.split(' '), ...argv]))
    .stdout;
}

/** The agent listens before it has found etcd, and emulated it may then be too busy to answer in time. */
export async function untilSucceeds(node: VirtualNode, argv: readonly string[]): Promise<string> {
  await node.untilListening(2378);
  let output = '';
  const succeeds = async () => {
    const { code, stdout, stderr } = await node.plugin(argv);
    output = stdout;
    return code === 0 || stdout + stderr;
  };
  await until(argv.join(' '), succeeds, { timeoutMs: 120_000, intervalMs: 2_000 });
  return output;
}
