/** Gives the nodes containerd 2 from Debian unstable. They keep Debian 12's runc, because unstable's needs a newer libc. */
import { cp } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { cached } from './cache.ts';
import { run } from './command.ts';
import type { KubernetesBinaries } from './kubernetes-build.ts';
import { unpackPackages } from './packages.ts';

/** Changes only the nodes' disk layer, so the lab still boots from the same cached cluster and images. */
export async function withContainerd2(kubernetes: KubernetesBinaries): Promise<KubernetesBinaries> {
  const nodeLayer = await cached({
    name: `containerd-2-${basename(kubernetes.path)}`,
    what: "containerd of Debian's sid",
    async make({ directory }) {
      const unpacked = await containerdPackage('sid');
      // Fail here, not on a booting node, if a later build needs a newer libc too.
      await run([join(unpacked, 'usr/bin/containerd'), '--version']);
      await cp(kubernetes.nodeLayer, directory, { recursive: true });
      await cp(join(unpacked, 'usr/bin'), join(directory, 'usr/bin'), { recursive: true });
    },
  });
  return { ...kubernetes, nodeLayer };
}

/** The folder with the files of a Debian release's containerd. */
export function containerdPackage(suite: string): Promise<string> {
  return cached({
    name: `package-containerd-${suite}`,
    what: `the containerd package of Debian's ${suite}`,
    make: ({ directory }) => unpackPackages({ suite, packages: ['containerd'], into: directory }),
  });
}
