import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { isKubeletStuck, StaticPodControl } from '../../../agent/control/static-pod-control.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { fakeRuntime } from '../runtime/fake-runtime.ts';
import { etcdPod } from './etcd-pod.ts';
import { runtimeSocket } from './pod-host.ts';

const file = '/etc/kubernetes/manifests/etcd.yaml';
const aside = '/etc/kubernetes/kubectl-etcd/r-23456/etcd.yaml';
const pod = { ...etcdPod, file, aside };
const edit = (text: string) => text.replace('state=new', 'state=existing');

test.each<[what: string, placed: string, reason: RegExp]>([
  // Passes the manifest check, then fails because there is no runtime.
  ['accepts the manifest that the operation wrote', 'state=existing', /^runtime-/],
  ['accepts that manifest with a correction', 'state=existing\nquota=1', /^runtime-/],
  ['refuses a manifest that kubeadm rewrote', 'state=new', /^manifest-came-back$/],
  ['refuses any other manifest', 'flags of somebody', /^manifest-came-back$/],
])('starting a static pod %s', async (_, placed, reason) => {
  const root = temporaryFolder();
  for (const [path, text] of [
    [file, placed],
    [aside, 'state=new'],
  ] as const) {
    putFile(join(root, path), text);
  }
  const control = new StaticPodControl(pod, {
    node: 'cp1',
    root: new HostFilesystem(root),
    run: () => Promise.reject(new Error('nothing is run here')),
  } as never);
  const options = { signal: new AbortController().signal, progress: () => undefined, edit };
  await expect(control.start(options)).rejects.toMatchObject({ reason: expect.stringMatching(reason) as unknown });
});

test('stopping etcd also stops a container that the kubelet starts a second later', async () => {
  await using host = await scratchRoot({ [aside]: '' });
  const startsAtMs = performance.now() + 1_000;
  let isStopped = false;
  const isRunning = () => performance.now() > startsAtMs && !isStopped;
  await using _runtime = await fakeRuntime(join(host.folder, runtimeSocket), 'v1', {
    ListContainers: () => ({
      containers: isRunning() ? [{ id: 'late', metadata: { attempt: 1 }, state: 'CONTAINER_RUNNING' }] : [],
    }),
    StopContainer: () => {
      isStopped = true;
      return {};
    },
  });
  const control = new StaticPodControl(pod, { node: 'cp1', root: host.root } as never);
  await control.stop(0, { signal: new AbortController().signal, progress: () => undefined });
  expect(isStopped).toBe(true);
});

test.each([
  ['stop', { [file]: 'rewritten', [aside]: 'original' }, 'manifest-came-back'],
  ['undoStart', { [file]: 'edited', [aside]: 'original' }, 'not-stopped'],
] as const)("%s keeps the original manifest, and doesn't succeed while etcd runs", async (action, files, reason) => {
  await using host = await scratchRoot(files);
  const containers = [{ id: 'stuck', metadata: { attempt: 1 }, state: 'CONTAINER_RUNNING' }];
  await using _runtime = await fakeRuntime(join(host.folder, runtimeSocket), 'v1', { ListContainers: { containers } });
  let nowMs = 0;
  using _clock = jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += 100_000));
  const control = new StaticPodControl(pod, { node: 'cp1', root: host.root } as never);
  const options = { signal: AbortSignal.timeout(10_000), progress: () => undefined };
  await expect(control[action](0, options)).rejects.toMatchObject({ reason });
  expect(await host.root.readText(aside)).toBe('original');
});

const aged = (seconds: number, hasStartedPods = true) => ({ ageMs: seconds * 1000, hasStartedPods });

test.each([
  ['has had the manifest for only a few seconds', 9, false, aged(3600), false],
  ['has ignored the manifest', 11, false, aged(3600), true],
  ['may be pulling the image', 39, true, aged(3600), false],
  ['has made a sandbox, and nothing more', 41, true, aged(3600), true],
  ['has just booted and started other pods, but ignores this one', 11, false, aged(25), true],
  ['may still be waiting for the API server before its first pod', 50, false, aged(55, false), false],
  ['has started no pod in a minute', 50, false, aged(61, false), true],
  ['was just restarted for another pod', 11, false, aged(2), false],
  ['is not running', 11, false, undefined, true],
])('a kubelet that %s', (_, seconds, hasSandbox, kubelet, isStuck) => {
  expect(isKubeletStuck({ waitedMs: seconds * 1000, hasSandbox, kubelet })).toBe(isStuck);
});
