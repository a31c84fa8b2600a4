import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { createServer, type Socket } from 'node:net';
import { dirname, join } from 'node:path';
import { expect, test } from '@jest/globals';
import { ContainerRuntime } from '../../../agent/runtime/cri.ts';
import { findRuntimeSocket } from '../../../agent/runtime/socket.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { fakeRuntime } from './fake-runtime.ts';

const flags = '/var/lib/kubelet/kubeadm-flags.env';
const config = '/var/lib/kubelet/config.yaml';
const instance = '/var/lib/kubelet/instance-config.yaml';

const told = 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=/run/b.sock"';
const running = (...words: string[]) => ({
  '/sys/fs/cgroup/systemd/system.slice/kubelet.service/cgroup.procs': '41\n42\n',
  '/proc/41/cmdline': 'mount\0-t\0nfs\0',
  '/proc/42/cmdline': ['/usr/bin/kubelet', ...words, ''].join('\0'),
});

test.each([
  ["uses containerd's default path if nothing is configured", '/run/containerd/containerd.sock', {}],
  [
    'reads --container-runtime-endpoint from kubeadm-flags.env',
    '/run/a.sock',
    { [flags]: 'KUBELET_KUBEADM_ARGS="--container-runtime=remote --container-runtime-endpoint=/run/a.sock"' },
  ],
  [
    'strips unix:// from the endpoint flag',
    '/run/a.sock',
    { [flags]: 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/a.sock --x"' },
  ],
  [
    "reads containerRuntimeEndpoint from the kubelet's config.yaml",
    '/run/a.sock',
    { [config]: 'containerRuntimeEndpoint: unix:///run/a.sock' },
  ],
  [
    "reads the kubelet's instance-config.yaml if config.yaml has an empty endpoint",
    '/run/a.sock',
    { [instance]: 'containerRuntimeEndpoint: unix:///run/a.sock', [config]: 'containerRuntimeEndpoint: ""' },
  ],
  [
    'skips a default path that is not a socket',
    '/run/crio/crio.sock',
    { '/run/containerd/containerd.sock': 'left by one that is gone' },
  ],
  [
    'prefers /etc/default/kubelet to kubeadm-flags.env',
    '/run/a.sock',
    { '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS=--container-runtime-endpoint=/run/a.sock', [flags]: told },
  ],
  [
    'prefers a kubelet drop-in to config.yaml, and skips a dangling symlink',
    '/run/a.sock',
    {
      '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS="--config-dir=/etc/k.d"',
      '/etc/k.d/gone.conf': '-> /nowhere',
      '/etc/k.d/10-a.conf': 'containerRuntimeEndpoint: unix:///run/a.sock',
      [config]: 'containerRuntimeEndpoint: unix:///run/b.sock',
    },
  ],
  [
    'uses the last endpoint flag of the running kubelet',
    '/run/a.sock',
    running('--container-runtime-endpoint=/run/b.sock', '--container-runtime-endpoint', '/run/a.sock'),
  ],
  [
    "reads the file that the running kubelet's --config names",
    '/run/a.sock',
    { ...running('--config=/etc/k.yaml'), '/etc/k.yaml': 'containerRuntimeEndpoint: unix:///run/a.sock' },
  ],
  [
    "uses the last .conf file under the running kubelet's --config-dir",
    '/run/a.sock',
    {
      ...running('--config=/etc/k.yaml', '--config-dir=/etc/k.d'),
      '/etc/k.yaml': 'containerRuntimeEndpoint: unix:///run/b.sock',
      '/etc/k.d/10-a.conf': 'containerRuntimeEndpoint: unix:///run/c.sock',
      '/etc/k.d/20-b/10-a.conf': 'containerRuntimeEndpoint: unix:///run/a.sock',
      '/etc/k.d/20-b/README': 'containerRuntimeEndpoint: unix:///run/d.sock',
    },
  ],
  // The running kubelet's flags win over those in its files.
  [
    'uses dockershim if the running kubelet has no endpoint flag, whatever its files say',
    '/var/run/dockershim.sock',
    { ...running('--network-plugin=cni'), [flags]: told },
  ],
])("finding the container runtime's socket %s", async (_what, expected, files: Readonly<Record<string, string>>) => {
  await using scratch = await scratchRoot(files);
  const here = join(scratch.folder, expected);
  await mkdir(dirname(here), { recursive: true });
  const server = createServer().listen(here);
  await once(server, 'listening');
  expect(await findRuntimeSocket(scratch.root)).toBe(here);
  server.close();
});

test("uses the kubelet's configured socket even if only another one is listening", async () => {
  await using scratch = await scratchRoot({ [config]: 'containerRuntimeEndpoint: unix:///run/crio/crio.sock' });
  await using _docker = await fakeRuntime(join(scratch.folder, 'run/containerd/containerd.sock'), 'v1');
  expect(await findRuntimeSocket(scratch.root)).toBe(join(scratch.folder, 'run/crio/crio.sock'));
});

test('fails if no container runtime socket exists', async () => {
  await using scratch = await scratchRoot({ '/run/containerd/containerd.sock': 'a file' });
  await expect(findRuntimeSocket(scratch.root)).rejects.toMatchObject({ reason: 'runtime-not-found' });
});

test("times out if the container runtime doesn't respond, and fails if its socket is missing", async () => {
  await using scratch = await scratchRoot({});
  const accepted: Socket[] = [];
  const server = createServer((socket) => accepted.push(socket.on('error', () => undefined).resume()));
  server.listen(join(scratch.folder, 's'));
  await once(server, 'listening');
  using silent = new ContainerRuntime(join(scratch.folder, 's'));
  await expect(silent.version()).rejects.toMatchObject({
    reason: 'runtime-unavailable',
    why: expect.stringContaining('no answer within 3 s'),
  });
  server.close();
  for (const socket of accepted) socket.destroy();
  using gone = new ContainerRuntime(join(scratch.folder, 'gone'));
  await expect(gone.version()).rejects.toMatchObject({ reason: 'runtime-unavailable' });
}, 15_000);
