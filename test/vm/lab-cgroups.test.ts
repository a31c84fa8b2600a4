/** Uses the virtual node as a host with cgroup v2, like GitHub's runners, and starts containers on it as the lab does. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { checkout, nodeNumber } from '../lab/where.ts';
import { VirtualNode } from './virtual-node.ts';

const timeoutMs = 900_000;
jest.setTimeout(timeoutMs);
const nspawn = '/usr/bin/systemd-nspawn';
const container = `${nspawn} --quiet --directory=/mnt --register=no --keep-unit --resolv-conf=off --timezone=off --link-journal=no --pipe`;
const listControllers = `${container} cat /sys/fs/cgroup/cgroup.controllers`;

let host: VirtualNode;

beforeAll(async () => {
  host = await VirtualNode.create({
    async customize(root) {
      await copyFile(nspawn, join(root, nspawn));
      await copyFile(join(checkout, 'test/lab/in-cgroup.sh'), join(root, 'usr/bin/in-cgroup.sh'));
    },
  });
  await host.boot();
  await host.shell('mount --bind --make-private / /mnt');
}, timeoutMs);
afterAll(() => host.remove());

test('every node gets the controllers that a kubelet needs', async () => {
  for (const { cgroup } of [nodeNumber(1), nodeNumber(2)]) {
    const listed = await host.shell(`in-cgroup.sh /run/record ${cgroup} ${listControllers}`);
    expect(listed.split(/\s/)).toEqual(expect.arrayContaining(['cpu', 'cpuset', 'memory', 'pids']));
  }
});

test('in a container with its own cgroup namespace, the error names the flag that is needed', async () => {
  const nested = `${container} in-cgroup.sh /run/record ${nodeNumber(1).cgroup} true`;
  await expect(host.shell(`in-cgroup.sh /run/record docker/job ${nested}`)).rejects.toThrow('--cgroupns=host');
});
