/** A real file system for etcd's data, where the usual lab has only a bind mount. The host can't read the data in it. */
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Lab } from './cluster.ts';
import { run } from './command.ts';
import type { Node } from './where.ts';

/** Switches the nodes off, moves each one's /var/lib/etcd to an ext4 disk, and boots them. */
export async function moveDataToDisks(lab: Lab): Promise<AsyncDisposable> {
  await using devices = new AsyncDisposableStack();
  const names = lab.nodes.map(({ name }) => name);
  await lab.happens('power-cut', ...names);
  for (const node of lab.nodes) {
    // A device that is still mounted is detached when its node stops.
    devices.adopt(await attachDisk(node), async (device) => {
      await run(['losetup', '--detach', device]);
    });
  }
  await lab.happens('boot', ...names);
  await lab.untilHealthy({ timeoutMs: 150_000 });
  return devices.move();
}

async function attachDisk({ root, directory }: Node): Promise<string> {
  const [data, image] = [join(root, 'var/lib/etcd'), join(directory, 'etcd.ext4')];
  await run(['mkfs.ext4', '-q', '-d', data, image, '2G']);
  await rm(join(data, 'member'), { recursive: true });
  const device = (await run(['losetup', '--find', '--show', image])).trim();
  // The node's /dev is made anew at every boot, and has no disks.
  await run(['cp', '-a', device, join(root, 'etc/etcd-disk')]);
  await writeFile(join(root, 'etc/fstab'), '/etc/etcd-disk /var/lib/etcd ext4 defaults 0 0\n');
  return device;
}
