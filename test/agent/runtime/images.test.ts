/**
 * Tests image queries over CRI. Uses a fake runtime, since a real one would have to lose an image that the cluster
 * needs.
 */
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { findMissingImage } from '../../../agent/control/static-pod-control.ts';
import { inspectImageFilesystem } from '../../../agent/inspect/inspect-for-operation.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { fakeRuntime, type Replies } from './fake-runtime.ts';

const file = '/etc/kubernetes/manifests/etcd.yaml';
const image = 'registry.k8s.io/etcd:3.5.16-0';
const manifest = `{kind: Pod, metadata: {name: etcd}, spec: {containers: [{name: etcd, image: '${image}'}]}}`;

async function host(replies: Replies) {
  const scratch = await scratchRoot({ [file]: manifest, '/var/lib/images/one': '', '/var/lib/etcd/member/x': '' });
  const runtime = await fakeRuntime(join(scratch.folder, 'run/containerd/containerd.sock'), 'v1', replies);
  return {
    root: scratch.root,
    async [Symbol.asyncDispose]() {
      await runtime[Symbol.asyncDispose]();
      await scratch[Symbol.asyncDispose]();
    },
  };
}

test("reports etcd's image as missing only if the container runtime doesn't have it", async () => {
  const etcd = { file, container: 'etcd' };
  {
    await using without = await host({});
    expect(await findMissingImage(etcd, without.root)).toBe(image);
  }
  await using having = await host({ ImageStatus: { image: { id: 'sha256:abc' } } });
  expect(await findMissingImage(etcd, having.root)).toBeUndefined();
});

test("finds the disk that holds container images, and whether etcd's data and the agent's state are on it", async () => {
  await using one = await host({ ImageFsInfo: { imageFilesystems: [{ fsId: { mountpoint: '/var/lib/images' } }] } });
  const disk = await inspectImageFilesystem({ dataDir: '/var/lib/etcd' }, { root: one.root, stateDirectory: '/proc' });
  expect(disk).toMatchObject({ hasData: true, hasState: false });
  expect(disk?.totalBytes).toBeGreaterThan(disk?.freeBytes ?? Infinity);
});

test('returns no image disk, without failing, on a host without a runtime', async () => {
  await using scratch = await scratchRoot({});
  expect(await inspectImageFilesystem({ dataDir: '/' }, { root: scratch.root, stateDirectory: '/' })).toBeUndefined();
});

test.each([
  ['has it', { ImageStatus: { image: { id: 'sha256:abc' } } }, undefined],
  ['lacks it too', {}, image],
])("asks a stopped kubelet's own image service, which %s", async (_, replies, missing) => {
  await using scratch = await scratchRoot({
    [file]: manifest,
    '/etc/systemd/system/kubelet.service':
      '[Service]\nEnvironment=MORE=--image-service-endpoint=unix:///run/shim.sock\nExecStart=/bin/kubelet $MORE\n',
  });
  await using _runtime = await fakeRuntime(join(scratch.folder, 'run/containerd/containerd.sock'), 'v1');
  await using shim = await fakeRuntime(join(scratch.folder, 'run/shim.sock'), 'v1', replies);
  expect(await findMissingImage({ file, container: 'etcd' }, scratch.root)).toBe(missing);
  expect(shim.calls).toEqual(['runtime.v1.ImageService/ImageStatus']);
});
