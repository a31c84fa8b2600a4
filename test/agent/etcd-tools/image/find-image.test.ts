/** Tests what the runtime's answers add to the search. real-stores.integration.test.ts tests the stores' layouts. */
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { findImage } from '../../../../agent/etcd-tools/image/find-image.ts';
import { fullImageName } from '../../../../agent/etcd-tools/image/image-store.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';
import { fakeRuntime } from '../../runtime/fake-runtime.ts';

const id = 'a'.repeat(64);
/** An image that the store knows under no name, so that only its ID finds it. */
const crioStore = (folder: string) => ({
  [`${folder}/overlay-images/images.json`]: JSON.stringify([{ id, layer: 'top' }]),
  [`${folder}/overlay-images/${id}/=${btoa(`sha256:${id}`)}`]: JSON.stringify({ rootfs: { diff_ids: [] } }),
  [`${folder}/overlay-layers/layers.json`]: JSON.stringify([{ id: 'base' }, { id: 'top', parent: 'base' }]),
});
const reported = { ImageFsInfo: { imageFilesystems: [{ fsId: { mountpoint: '/srv/store/overlay-images' } }] } };

test.each([
  ['in the store that the runtime reports', '/srv/store', reported],
  ['in the usual store if the runtime fails to report its own', '/var/lib/containers/storage', {}],
])('finds an image by its ID %s', async (_where, store, replies) => {
  await using scratch = await scratchRoot(crioStore(store));
  const socket = join(scratch.folder, 'run/crio/crio.sock');
  await using _runtime = await fakeRuntime(socket, 'v1', { ...replies, ImageStatus: { image: { id } } });
  const { layers = [] } = (await findImage('etcd:3.5', scratch.root)) ?? {};
  expect(await Promise.all(layers.map((layer) => layer.localPath('/etcd')))).toEqual(
    ['top', 'base'].map((layer) => join(scratch.folder, store, 'overlay', layer, 'diff/etcd')),
  );
});

test('reports a damaged store instead of a missing image', async () => {
  await using scratch = await scratchRoot({ '/var/lib/containers/storage/overlay-images/images.json': '[{' });
  await expect(findImage('etcd', scratch.root)).rejects.toThrow(/images\.json/);
});

test.each([
  ['etcd', 'docker.io/library/etcd:latest'],
  ['rancher/hardened-etcd:v3', 'docker.io/rancher/hardened-etcd:v3'],
  ['localhost:5000/etcd', 'localhost:5000/etcd:latest'],
  [`registry.example/etcd:3.5@sha256:${id}`, `registry.example/etcd@sha256:${id}`],
])('resolves the name %s', (image, full) => {
  expect(fullImageName(image)).toBe(full);
});
