import { expect, test } from '@jest/globals';
import { parse } from 'yaml';
import { chooseModelPods, deriveFiles } from '../../../../plugin/repairs/rebuild/derive-files.ts';
import { listBundledStaticPods } from '../../../../plugin/repairs/rebuild/files-for.ts';
import { staticPodOf } from '../../../../plugin/repairs/rebuild/mirror-pods.ts';
import { bundleFiles } from '../../../core/bundle/bundle-files.ts';

const annotations = { 'kubernetes.io/config.source': 'file', 'kubernetes.io/config.mirror': 'abc', own: 'yes' };
const mirror = (metadata: object = {}) => ({
  metadata: { name: 'etcd-cp-1', namespace: 'kube-system', uid: 'u', annotations, ...metadata },
  spec: { nodeName: 'cp-1', tolerations: [{}], containers: [{ name: 'etcd', unknownField99: 1 }] },
});

test('removes from a mirror pod what the cluster has added', () => {
  expect(parse(staticPodOf(mirror())?.manifest ?? '', { version: '1.1' })).toEqual({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'etcd', namespace: 'kube-system', labels: {}, annotations: { own: 'yes' } },
    spec: { containers: [{ name: 'etcd' }] },
  });
});

test.each([
  ['an ordinary pod', { annotations: {} }],
  ['a mirror pod that is being deleted', { deletionTimestamp: '2026-01-01T00:00:00Z' }],
  ["a tenant's pod called etcd", { namespace: 'shop' }],
  ['a name that is a path', { name: '../etcd-cp-1' }],
])('makes no manifest of %s', (_, metadata) => expect(staticPodOf(mirror(metadata))).toBeUndefined());

const cluster = { kubelet: undefined, nodes: [] };
const podsOf = (node: string, wasReady = true) =>
  listBundledStaticPods(bundleFiles()).map(({ name, text }) => ({ node, name, manifest: text, wasReady }));

test('takes a complete and healthy node as the model', () => {
  const staticPods = [...podsOf('cp1').slice(1), ...podsOf('cp2', false), ...podsOf('cp3')];
  expect(chooseModelPods({ ...cluster, staticPods })[0]?.node).toBe('cp3');
});

const volumes = ['/etc/haproxy', '/etc/kubernetes/admin.conf'].map((path) => ({ name: path, hostPath: { path } }));
const proxy = {
  node: 'cp1',
  name: 'haproxy',
  wasReady: true,
  manifest: JSON.stringify({ spec: { containers: [], volumes } }),
};
const [keys, folder] = ['/srv/enc/config.yaml', '/etc/haproxy'];

test.each<[string, string[], Record<string, string>, string[]]>([
  ['names the files that nobody has saved', [], {}, [keys, folder]],
  ['finds a file by the end of its path', ['/x/enc/config.yaml'], { [keys]: '/x/enc/config.yaml' }, [folder]],
  ['prefers the copy that was saved with the keys', [`/a${keys}`, `/b${keys}`], { [keys]: `/b${keys}` }, [folder]],
  ['does not choose between copies that differ', [`/a${keys}`, `/c${keys}`], {}, [keys, folder]],
  ['does not go by a common name alone', ['/b/kubelet/config.yaml'], {}, [keys, folder]],
  ['copies a mounted folder', [`/b${folder}/a.cfg`], { [`${folder}/a.cfg`]: `/b${folder}/a.cfg` }, [keys]],
  ['writes nothing outside a mounted folder', [`/b${folder}/../shadow`], {}, [keys, folder]],
])('%s', (_, paths, origins, missing) => {
  const saved = new Map(paths.map((path) => [path, Buffer.from(path)]));
  const pods = [...podsOf('cp1'), proxy];
  const derived = deriveFiles(cluster, { pods, given: new Map(), saved, keyFolder: '/b/etc/kubernetes/pki' });
  expect(Object.fromEntries(derived.origins)).toEqual(origins);
  expect(derived.missing.map(({ path }) => path)).toEqual(missing);
});
