/** Tests the step that updates the nodes and addresses recorded in Kubernetes, against a small fake API server. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { createStepKubernetesClient, restartKubeProxy } from '../../../../agent/operation/steps/cluster-records.ts';
import { replaceNodes } from '../../../../agent/operation/steps/publish-control-plane.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { updateClusterObjectsStep } from '../../../../agent/operation/steps/update-records.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { httpStatusOf } from '../../../../core/data/kubernetes/api-status.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const nodes = '/api/v1/nodes';
const kubeadm = '/api/v1/namespaces/kube-system/configmaps/kubeadm-config';
const proxy = '/api/v1/namespaces/kube-system/configmaps/kube-proxy';
const endpoints = '/api/v1/namespaces/default/endpoints/kubernetes';
const before = {
  [`${nodes}/cp1`]: { metadata: { name: 'cp1' } },
  [`${nodes}/new1`]: { metadata: { name: 'new1' } },
  [kubeadm]: {
    data: {
      ClusterConfiguration:
        'apiVersion: kubeadm.k8s.io/v1beta2\ncontrolPlaneEndpoint: old:6443\nkind: ClusterConfiguration\n',
      ClusterStatus:
        'apiEndpoints:\n  cp1:\n    advertiseAddress: 10.0.0.1\n    bindPort: 6443\napiVersion: v1\nkind: ClusterStatus\n',
    },
  },
  [proxy]: { data: { 'kubeconfig.conf': 'server: https://old:6443\n', 'config.conf': 'mode: ipvs' } },
  [endpoints]: { subsets: [{ addresses: [{ ip: '10.1.0.1' }] }] },
};
const objects = new Map<string, object>();
/** Paths whose objects disappear just before they are patched. */
const deletedBeforePatch = new Set<string>();
let server: Server;

beforeAll(async () => {
  const pair = issueKeyPair({
    authority: createCertificateAuthority({ clusterName: 'kubernetes' }),
    profile: memberProfile('cp1', ['127.0.0.1']),
  });
  server = createServer({ key: pair.key, cert: pair.certificate }, (request, response) => {
    void text(request).then((body) => {
      const { url = '', method } = request;
      if (method === 'PATCH' && deletedBeforePatch.delete(url)) objects.delete(url);
      const found = objects.get(url);
      if (found === undefined) return response.writeHead(404).end('{}');
      if (method === 'DELETE') objects.delete(url);
      // A shallow merge is enough for these patches.
      if (method === 'PATCH') objects.set(url, { ...found, ...(JSON.parse(body) as object) });
      return response.writeHead(200).end(JSON.stringify(objects.get(url) ?? {}));
    });
  });
  await listenLocally(server);
});
afterAll(() => void server.close());

async function apply(change: Partial<Parameters<typeof updateClusterObjectsStep.apply>[0]> = {}): Promise<unknown> {
  await using host = await scratchRoot({});
  const apiServer = { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}` };
  const context = { root: host.root, node: 'new1', progress: () => undefined, signal: AbortSignal.timeout(20_000) };
  return await updateClusterObjectsStep.apply(
    {
      kind: 'update-records',
      apiServer,
      nodes: [{ name: 'new1', address: '10.1.0.1', port: 6443 }],
      joined: ['new1'],
      labels: { 'node-role.kubernetes.io/control-plane': '' },
      gone: ['cp1', 'cp2'],
      taints: [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' }],
      endpoint: { from: 'old:6443', to: 'new:6443' },
      ...change,
    },
    context as Partial<StepContext> as StepContext,
  );
}

test('deletes old nodes, marks new ones as control-plane nodes and updates every address, idempotently', async () => {
  for (const [path, object] of Object.entries(before)) objects.set(path, object);
  expect(await apply()).toBeUndefined();
  const after = Object.fromEntries(objects);
  expect(after).toEqual({
    [`${nodes}/new1`]: {
      metadata: { labels: { 'node-role.kubernetes.io/control-plane': '' } },
      spec: { taints: [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' }] },
    },
    [kubeadm]: {
      data: {
        ClusterConfiguration:
          'apiVersion: kubeadm.k8s.io/v1beta2\ncontrolPlaneEndpoint: new:6443\nkind: ClusterConfiguration\n',
        ClusterStatus:
          'apiEndpoints:\n  new1:\n    advertiseAddress: 10.1.0.1\n    bindPort: 6443\napiVersion: v1\nkind: ClusterStatus\n',
      },
    },
    [proxy]: { data: { 'kubeconfig.conf': 'server: https://new:6443\n', 'config.conf': 'mode: ipvs' } },
    [endpoints]: before[endpoints],
  });
  expect(await apply()).toBeUndefined();
  expect(Object.fromEntries(objects)).toEqual(after);
});

test('changes only the nodes if the API server endpoint stays the same', async () => {
  for (const [path, object] of Object.entries(before)) objects.set(path, object);
  await apply({ endpoint: undefined });
  expect(objects.get(proxy)).toEqual(before[proxy]);
  expect(JSON.stringify(objects.get(kubeadm))).toContain('controlPlaneEndpoint: old:6443');
});

test.each([
  ['/var/run/containerd/containerd.sock', false],
  [undefined, false],
  ['unix:///run/crio/crio.sock', true],
])('a Node that stays, and has the socket %s, is patched: %s', async (socket, isPatched) => {
  const node = { metadata: { annotations: { 'kubeadm.alpha.kubernetes.io/cri-socket': socket } } };
  objects.set(endpoints, before[endpoints]).set(`${nodes}/new1`, node);
  const criSocket = 'unix:///run/containerd/containerd.sock';
  await apply({ joined: [], nodes: [{ name: 'new1', address: '10.1.0.1', port: 6443, criSocket }] });
  expect(objects.get(`${nodes}/new1`) !== node).toBe(isPatched);
});

test('fails if a new Node is deleted before it gets its role', async () => {
  for (const [path, object] of Object.entries(before)) objects.set(path, object);
  deletedBeforePatch.add(`${nodes}/new1`);
  await expect(apply()).rejects.toMatchObject({ reason: 'records-not-updated', cause: { code: 404 } });
});

test('skips a ConfigMap that is deleted before it is patched', async () => {
  for (const [path, object] of Object.entries(before)) objects.set(path, object);
  deletedBeforePatch.add(proxy);
  expect(await apply()).toBeUndefined();
  expect(objects.has(proxy)).toBe(false);
});

test('a 404 fails a POST or PATCH, but not a read, a deletion or the restart of a missing kube-proxy', async () => {
  await using host = await scratchRoot({});
  const apiServer = { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}` };
  const context: Partial<StepContext> = { root: host.root, node: 'new1', signal: AbortSignal.timeout(20_000) };
  const api = createStepKubernetesClient({ apiServer }, context as StepContext);
  const path = `${nodes}/missing`;
  const writes = [api.patch(path, {}), api.create(path, {}), api.reviewAccess({})];
  expect(await Promise.all(writes.map((write) => write.catch(httpStatusOf)))).toEqual([404, 404, 404]);
  expect([await api.has(path), await api.get(path), await api.delete(path)]).toEqual([false, null, undefined]);
  await expect(restartKubeProxy(api, 'operation')).resolves.toBeUndefined();
});

test.each([
  [true, [`${nodes}/lost`]],
  [false, []],
])('deletes only lost control-plane Nodes that can never connect again (new CA: %s)', async (hasNewCa, expected) => {
  const listed = ['cp1', 'kept', 'lost', 'worker'].map((name) => ({ name, isControlPlane: name !== 'worker' }));
  const deleted: string[] = [];
  const api = { list: () => listed, delete: (path: string) => deleted.push(path) };
  const step = {
    kind: 'publish-control-plane' as const,
    apiServer: { url: '' },
    nodes: ['cp1'],
    keep: ['kept'],
    hasNewCa,
  };
  await replaceNodes(api as never, step, { progress: () => undefined } as never);
  expect(deleted.filter((path) => path.startsWith(nodes))).toEqual(expected);
});
