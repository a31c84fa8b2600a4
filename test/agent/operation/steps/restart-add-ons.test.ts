/** Tests which pods count as add-ons, and when one must not be stopped. test/e2e/add-ons.test.ts restarts a real one. */
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { listAddOns } from '../../../../agent/inspect/add-ons.ts';
import { restartAddOns } from '../../../../agent/operation/steps/restart-add-ons.ts';
import { readManifests } from '../../../../agent/runtime/manifest-directory.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';
import { fakeRuntime } from '../../runtime/fake-runtime.ts';

const pod = (name: string, restartPolicy?: string) => ({
  [`/etc/kubernetes/manifests/${name}.yaml`]: JSON.stringify({
    kind: 'Pod',
    metadata: { name },
    spec: {
      restartPolicy,
      containers: [
        {
          name,
          image: 'x',
          command: [name, '--kubeconfig=/in/admin.conf'],
          volumeMounts: [{ name: 'k', mountPath: '/in' }],
        },
      ],
      volumes: [{ name: 'k', hostPath: { path: '/k' } }],
    },
  }),
});
const kubelet = { '/proc/7/cmdline': 'kubelet\0' };

test('lists the files that other static pods name, but no etcd or control-plane component', async () => {
  await using scratch = await scratchRoot({ ...pod('lb'), ...pod('etcd'), ...pod('kube-scheduler') });
  expect(await listAddOns(await readManifests(scratch.root), { root: scratch.root, node: 'n1' })).toMatchObject([
    { pod: 'lb-n1', reads: ['/k', '/k/admin.conf'] },
  ]);
});

test.each([
  ['restartPolicy', { ...pod('lb', 'Never'), ...kubelet }],
  ['kubelet is not running', pod('lb')],
  ['image is not on the node', { ...pod('lb'), ...kubelet }],
])('warns instead of stopping a pod that would not come back: %s', async (why, files) => {
  await using scratch = await scratchRoot(files);
  await using runtime = await fakeRuntime(join(scratch.folder, 'run/containerd/containerd.sock'), 'v1');
  const context = { root: scratch.root, node: 'n1', signal: new AbortController().signal, progress: () => undefined };
  const addOns = await listAddOns(await readManifests(scratch.root), context);
  expect((await restartAddOns(addOns, context))?.warning).toContain(why);
  expect(runtime.calls.join()).not.toContain('Container');
});
