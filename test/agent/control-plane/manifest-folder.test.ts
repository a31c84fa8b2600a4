import { expect, test } from '@jest/globals';
import { findIgnoredManifestFolder } from '../../../agent/control-plane/observe.ts';
import { kubelet, manifests } from '../control/pod-host.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const config = '/var/lib/kubelet/config.yaml';
const podIn = (folder: string, name: string) => ({
  [`${folder}/${name}.yaml`]: JSON.stringify({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name },
    spec: { containers: [{ name, image: name }] },
  }),
});
const controlPlane = podIn(manifests, 'kube-apiserver');

test.each<[what: string, staticPodPath: string | undefined, files: Record<string, string>, faults: object[]]>([
  ["is kubeadm's folder", manifests, controlPlane, []],
  ["is a symlink to kubeadm's folder", '/pods', { ...controlPlane, '/pods': `-> ${manifests}` }, []],
  ['has a control plane of its own', '/pods', { ...controlPlane, ...podIn('/pods', 'kube-apiserver') }, []],
  [
    'has other pods, on a node without a control plane',
    '/pods',
    { ...podIn(manifests, 'a'), ...podIn('/pods', 'b') },
    [],
  ],
  ['has only other pods', '/pods', { ...controlPlane, ...podIn('/pods', 'haproxy') }, [{ folder: '/pods' }]],
  ['does not exist', '/pods', controlPlane, [{ folder: '/pods' }]],
  ['is unset', undefined, controlPlane, [{ folder: manifests, isUnset: true }]],
])('judges a staticPodPath that %s', async (_what, staticPodPath, files, faults) => {
  await using scratch = await scratchRoot({
    ...files,
    ...kubelet(`--config=${config}`),
    [config]: JSON.stringify({ kind: 'KubeletConfiguration', staticPodPath }),
  });
  const component = { role: 'kubelet', source: config, flags: new Map([['config', config]]) } as const;
  expect(await findIgnoredManifestFolder(component, scratch.root)).toEqual(
    faults.map((fault) => ({ kind: 'manifests-not-read', file: config, ...fault })),
  );
});
