/** `undelete` of a namespace, when a Node has been deleted since and its value at the time is unknown. */
import { afterEach, expect, jest, test } from '@jest/globals';
import { runUndelete } from '../../../../plugin/commands/history/run-undelete.ts';
import { KubernetesApi } from '../../../../plugin/connect/kubeconfig/kubernetes-api.ts';
import { LiveKeyReader } from '../../../../plugin/keys/live-keys.ts';
import { HistorySearch } from '../../../../plugin/objects/history/search.ts';
import { KeyHistoryTimeline } from '../../../../plugin/objects/history/timeline.ts';
import { openScreen } from '../../report/screen.ts';

afterEach(() => void jest.restoreAllMocks());

const valueOf = (kind: string, metadata: object) => () =>
  Buffer.from(JSON.stringify({ apiVersion: 'v1', kind, metadata }));
const nodeOwnedBy = (...uids: string[]) =>
  valueOf('Node', {
    name: 'cp3',
    ownerReferences: uids.map((uid) => ({ apiVersion: 'v1', kind: 'Namespace', name: uid, uid })),
  });

test.each([
  ['says nothing if its last version had no owner', nodeOwnedBy(), false],
  ['says nothing if its last version had another owner', nodeOwnedBy('other'), false],
  ['warns if its last version belonged to the namespace', nodeOwnedBy('shop'), true],
  ['warns if no version is known', undefined, true],
])('%s', async (_, lastValue, isWarned) => {
  const [namespaceKey, nodeKey] = ['/registry/namespaces/shop', '/registry/minions/cp3'];
  const timeline = new KeyHistoryTimeline();
  timeline.add({ kind: 'etcd', name: 'cp1', span: { from: 5, to: 30, isWhole: true } }, [
    { key: namespaceKey, revision: 6, previous: 0, value: valueOf('Namespace', { name: 'shop', uid: 'shop' }) },
    { key: namespaceKey, revision: 10 },
    ...(lastValue === undefined ? [] : [{ key: nodeKey, revision: 20, value: lastValue }]),
    { key: nodeKey, revision: 21 },
  ]);
  jest
    .spyOn(HistorySearch, 'run')
    .mockResolvedValue({ timeline, [Symbol.asyncDispose]: () => Promise.resolve() } as never);
  jest.spyOn(KubernetesApi.prototype, 'read').mockResolvedValue(undefined);
  jest.spyOn(KubernetesApi.prototype, 'create').mockImplementation((object) => Promise.resolve(object));
  jest
    .spyOn(LiveKeyReader, 'open')
    .mockResolvedValue({ find: () => undefined, [Symbol.dispose]: () => undefined } as never);
  const { terminal, written } = openScreen();
  await runUndelete({
    resource: 'namespace',
    name: 'shop',
    flags: { server: 'http://api.invalid', etcdPrefix: '/registry', since: '1h', differentCluster: 'prod' },
    open: () => Promise.resolve({ cluster: { name: 'prod' } }),
    context: { terminal, signal: new AbortController().signal, environment: { KUBECONFIG: '/nonexistent' } },
  } as never);
  await terminal.flush();
  expect(written.stdout).toBe('namespaces/shop created\n');
  expect(terminal.doubts.join().includes(`cannot be read: ${nodeKey}`)).toBe(isWarned);
});
