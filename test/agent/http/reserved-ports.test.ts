import { once } from 'node:events';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { createAccessServices } from '../../../agent/access/open-access.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { choosePort } from '../../../agent/metrics/open-metrics.ts';
import { ReservedPorts } from '../../../agent/setups/reserved-ports.ts';
import { listEtcdsAndInstallers, type NodeEtcdInventory } from '../../../agent/setups/detect.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { service } from '../setups/setups.ts';

const kubeadm = {
  '/etc/kubernetes/manifests/etcd.yaml': JSON.stringify({
    kind: 'Pod',
    metadata: { name: 'etcd', namespace: 'kube-system' },
    spec: { containers: [{ name: 'etcd', command: ['etcd', '--listen-metrics-urls=http://127.0.0.1:2381'] }] },
  }),
};
const events = service('ExecStart=/usr/bin/etcd --listen-peer-urls=https://[fd00::7]:2382,https://127.0.0.1:2388/');

async function surveyOf(files: Readonly<Record<string, string>>): Promise<NodeEtcdInventory> {
  await using scratch = await scratchRoot(files);
  return await listEtcdsAndInstallers({ root: scratch.root, node: 'n7' });
}

/** Starts a watch and ends it after the first reading. */
async function readOnce(reserved: ReservedPorts): Promise<void> {
  const ended = new AbortController();
  await reserved.watch(ended.signal);
  ended.abort();
}

test.each<[string, Record<string, string>, number[]]>([
  ['a node without etcd', {}, [2379, 2380]],
  ['kubeadm', kubeadm, [2379, 2380, 2381]],
  [
    'a stopped second etcd beside a static pod',
    { ...kubeadm, '/etc/systemd/system/etcd-events.service': events },
    [2379, 2380, 2381, 2382, 2388],
  ],
  [
    'RKE2 before its first start',
    { '/usr/local/lib/systemd/system/rke2-server.service': service('ExecStart=/usr/local/bin/rke2 server') },
    [2379, 2380, 2381, 2382, 9345],
  ],
  ['k3s without systemd or data', { '/var/lib/rancher/k3s/server/token': 'x' }, [2379, 2380, 2381, 2382]],
])('reserves the ports of %s', async (_, files, ports) => {
  const reserved = new ReservedPorts({ listInventory: () => surveyOf(files) });
  await readOnce(reserved);
  expect([2378, 2379, 2380, 2381, 2382, 2388, 9345].filter((port) => reserved.ownerOf(port))).toEqual(ports);
});

test("keeps a port reserved while etcd's manifest is moved away, or the node can't be read", async () => {
  const surveys = [() => surveyOf(kubeadm), () => surveyOf({}), () => Promise.reject(new Error('EIO'))];
  const listInventory = jest.fn<() => Promise<NodeEtcdInventory>>();
  const reserved = new ReservedPorts({ listInventory });
  for (const next of surveys) {
    listInventory.mockImplementation(next);
    await readOnce(reserved);
    expect(reserved.ownerOf(2381)).toBe('the etcd of /etc/kubernetes/manifests/etcd.yaml');
  }
});

test('calls a listener only once the ports are known, even if it is added later', async () => {
  const reserved = new ReservedPorts({ listInventory: () => surveyOf(kubeadm) });
  const wasReserved: boolean[] = [];
  const listener = () => void wasReserved.push(reserved.ownerOf(2381) !== undefined);
  reserved.onRead(listener);
  await readOnce(reserved);
  reserved.onRead(listener);
  expect(wasReserved).toEqual([true, true]);
});

test('an agent leaves its own port free if a stopped etcd is configured to use it', async () => {
  const [host, port, state] = ['127.0.0.1', await freePort(), temporaryFolder()];
  await using scratch = await scratchRoot({
    '/etc/systemd/system/etcd.service': service(`ExecStart=/usr/bin/etcd --listen-client-urls=http://${host}:${port}`),
  });
  const identity = new AgentIdentity({ node: 'n7', store: new AccessStateStore(join(state, 'access')) });
  await identity.adopt({ ...createCertificateAuthority({ clusterName: 'prod' }), register: emptyRegistry });
  const configuration = readConfiguration({
    NODE_NAME: 'n7',
    KUBECTL_ETCD_HOST_ROOT: scratch.folder,
    KUBECTL_ETCD_STATE: state,
    KUBECTL_ETCD_LISTEN: host,
    KUBECTL_ETCD_PORT: String(port),
  });
  const log = jest.fn();
  const services = await createAccessServices(configuration, log, () => []);
  await using _agent = { [Symbol.asyncDispose]: services.close };
  await using etcd = createServer().listen({ host, port });
  await once(etcd, 'listening');
  expect(log).toHaveBeenCalledWith(expect.stringContaining('etcd.service needs that port'));
});

test.each<[string, number, number[], number | undefined, RegExp]>([
  ['127.0.0.1', 2382, [], 2382, /^$/],
  ['127.0.0.1', 2382, [2382], 2388, /^$/],
  ['::', 2382, [2382], 2388, /^metrics are on port 2388, because k3s needs 2382.*--metrics :2388$/],
  ['::', 2382, [2382, 2388], undefined, /^no metrics: k3s needs port 2382/],
  ['::', 2381, [2381], undefined, /^no metrics: k3s needs port 2381/],
])('metrics at %s port %d, with %j reserved, get port %s', (host, port, taken, expected, warning) => {
  const chosen = choosePort({ host, port }, { ownerOf: (each) => (taken.includes(each) ? 'k3s' : undefined) });
  expect(chosen.port).toBe(expected);
  expect(chosen.warning ?? '').toMatch(warning);
});
