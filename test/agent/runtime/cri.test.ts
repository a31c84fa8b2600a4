/**
 * Tests both CRI versions, and the replies of runtimes that we can't run here: containerd before 1.6, dockershim,
 * cri-dockerd.
 */
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { ContainerRuntime } from '../../../agent/runtime/cri.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { fakeRuntime } from './fake-runtime.ts';

let folder = '';
beforeEach(() => void (folder = temporaryFolder()));

const etcd = { id: 'abc', metadata: { attempt: 2 }, state: 'CONTAINER_RUNNING', createdAt: '1610357338883465351' };

test.each(['v1', 'v1alpha2'] as const)(
  'lists and stops containers on a runtime that supports only CRI %s',
  async (version) => {
    await using server = await fakeRuntime(join(folder, 's'), version, { ListContainers: { containers: [etcd] } });
    using runtime = new ContainerRuntime(join(folder, 's'));
    expect(await runtime.containers({ 'io.kubernetes.pod.name': 'etcd-cp1' })).toMatchObject([
      { id: 'abc', state: 'running', metadata: { attempt: 2 }, createdAt: 1610357338883465351n },
    ]);
    await runtime.stopContainer('abc', 1);
    await runtime.stopPodSandbox('def');
    expect(await runtime.imageId('x')).toBeUndefined();
    // The version is detected only once.
    expect(server.calls).toEqual([
      ...['Version', 'ListContainers', 'StopContainer', 'StopPodSandbox'].map(
        (method) => `runtime.${version}.RuntimeService/${method}`,
      ),
      `runtime.${version}.ImageService/ImageStatus`,
    ]);
  },
);

test('detects the CRI version again after the runtime is upgraded', async () => {
  using runtime = new ContainerRuntime(join(folder, 's'));
  {
    await using _old = await fakeRuntime(join(folder, 's'), 'v1alpha2');
    await runtime.podSandboxes({});
  }
  await expect(runtime.podSandboxes({})).rejects.toMatchObject({ reason: 'runtime-unavailable' });
  await using _new = await fakeRuntime(join(folder, 's'), 'v1');
  expect(await runtime.podSandboxes({})).toEqual([]);
});

test("reports a runtime that supports neither CRI version, such as Docker's own containerd", async () => {
  await using _server = await fakeRuntime(join(folder, 's'), undefined);
  using runtime = new ContainerRuntime(join(folder, 's'));
  await expect(runtime.podSandboxes({})).rejects.toMatchObject({
    reason: 'runtime-unavailable',
    why: expect.stringContaining('neither runtime.v1 nor runtime.v1alpha2') as unknown,
  });
});

test("treats cri-dockerd's start time in the year 1 as not started", async () => {
  const status = { state: 'CONTAINER_CREATED', startedAt: '-6795364578871345152' };
  await using _server = await fakeRuntime(join(folder, 's'), 'v1', { ContainerStatus: { status } });
  using runtime = new ContainerRuntime(join(folder, 's'));
  expect(await runtime.containerStatus('abc')).toMatchObject({ state: 'created', startedAt: 0n, pid: undefined });
});

test("reads a running container's PID", async () => {
  const status = { state: 'CONTAINER_RUNNING', startedAt: '1610357344017956703' };
  await using _server = await fakeRuntime(join(folder, 's'), 'v1', {
    ContainerStatus: { status, info: { info: '{"pid": 42}' } },
  });
  using runtime = new ContainerRuntime(join(folder, 's'));
  expect(await runtime.containerStatus('abc')).toMatchObject({ startedAt: 1610357344017956703n, pid: 42 });
});
