/** Reads an image out of stores that the real container runtimes have written. */
import { execFile } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from '@jest/globals';
import { findImage } from '../../../../agent/etcd-tools/image/find-image.ts';
import { findFileInLayers } from '../../../../agent/etcd-tools/image/layers.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { testAll } from '../../../support/local/tier.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const stores = [
  'podman-overlay',
  'podman-vfs',
  'docker-overlay2',
  'docker-vfs',
  'containerd-overlayfs',
  'containerd-native',
];

testAll(
  'finds replaced, deleted and linked files while the runtime is down',
  async () => {
    await using scratch = await scratchRoot({});
    await promisify(execFile)('bash', [join(import.meta.dirname, 'fill-stores.sh'), scratch.folder]);
    for (const store of stores) {
      const root = new HostFilesystem(join(scratch.folder, store));
      expect(await findImage('etcd:absent', root)).toBeUndefined();
      for (const image of ['registry.example/etcd:3.5.16-0', 'etcd:short']) {
        const { layers = [], programFolders } = (await findImage(image, root)) ?? {};
        const read = async (path: string) => {
          const file = await findFileInLayers(layers, path);
          return file && (await readFile(file, 'utf8'));
        };
        const files = await Promise.all(
          ['/usr/local/bin/etcd', '/usr/local/bin/etcdutl', '/opt/bin/etcdctl'].map(read),
        );
        expect({ store, image, programFolders, files }).toEqual({
          store,
          image,
          programFolders: ['/opt/bin', '/usr/local/bin'],
          files: ['new etcd\n', undefined, 'old base\n'],
        });
      }
    }
  },
  300_000,
);
