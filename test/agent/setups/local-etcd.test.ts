/** An inspection asks the container runtime as little as possible, and the next one asks again. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { openRuntime } from '../../../agent/runtime/cri.ts';
import { createLocalEtcdAccessor, withCachedEtcd } from '../../../agent/setups/local-etcd.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { fakeRuntime } from '../runtime/fake-runtime.ts';

const files = {
  '/var/lib/kubelet/config.yaml': 'containerRuntimeEndpoint: unix:///cri',
  '/etc/kubernetes/manifests/etcd.yaml': JSON.stringify({
    kind: 'Pod',
    metadata: { name: 'etcd' },
    spec: { containers: [{ name: 'etcd', command: ['etcd'] }] },
  }),
};

test("reads etcd's process once for each inspection, and every time outside one", async () => {
  await using scratch = await scratchRoot(files);
  await using runtime = await fakeRuntime(join(scratch.folder, 'cri'), 'v1');
  const node = {
    etcd: createLocalEtcdAccessor({ node: 'cp1', hostRoot: scratch.folder, processDirectory: undefined }),
  };
  const countReads = async ({ etcd }: typeof node) => {
    const callCount = runtime.calls.length;
    expect([await etcd.process(), await etcd.process()]).toEqual([{ state: 'absent' }, { state: 'absent' }]);
    await nextTurn();
    return runtime.calls.slice(callCount).filter((call) => call.endsWith('/ListContainers')).length;
  };
  expect(await countReads(withCachedEtcd(node))).toBe(1);
  expect(await countReads(withCachedEtcd(node))).toBe(1);
  expect(await countReads(node)).toBe(2);
});

test.each([
  ['in an inspection share a connection', true, 1],
  ['outside an inspection each have a connection', false, 3],
])('clients of the runtime %s', async (_, isCached, expectedCount) => {
  await using scratch = await scratchRoot(files);
  await using _runtime = await fakeRuntime(join(scratch.folder, 'behind'), 'v1');
  let connectionCount = 0;
  using cleanup = new DisposableStack();
  const proxy = createServer((socket) => {
    connectionCount += 1;
    const upstream = connect(join(scratch.folder, 'behind'));
    for (const side of [socket, upstream]) {
      side.on('error', () => undefined);
      cleanup.defer(() => side.destroy());
    }
    socket.pipe(upstream).pipe(socket);
  });
  await once(proxy.listen(join(scratch.folder, 'cri')).unref(), 'listening');
  const root = isCached ? scratch.root.cached() : scratch.root;
  const askVersion = async () => {
    using client = await openRuntime(root);
    await client.version();
  };
  await Promise.all([askVersion(), askVersion(), askVersion()]);
  proxy.close();
  expect(connectionCount).toBe(expectedCount);
});
