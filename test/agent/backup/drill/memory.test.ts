/** A scratch API server must not take the memory that the node's own etcd needs. */
import { expect, jest, test } from '@jest/globals';
import { text } from 'node:stream/consumers';
import { scratchClusterApi } from '../../../../core/api/routes/scratch-cluster.ts';
import type { StreamReply } from '../../../../core/api/server/route.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

jest.unstable_mockModule('../../../../agent/etcd-tools/find-etcd.ts', () => ({ findEtcdProgram: () => ({}) }));
const { runRestoreDrill } = await import('../../../../agent/backup/drill/drill.ts');
const { scratchClusterRoutes } = await import('../../../../agent/backup/open/routes.ts');

const { signal } = new AbortController();
/** Enough for etcd alone. */
const smallNode = () => scratchRoot({ '/proc/meminfo': 'MemAvailable: 600000 kB\n' });

test.each([
  ['opening a snapshot', scratchClusterApi.open],
  ['decoding values', scratchClusterApi.decodeValues],
])('%s is refused if memory is short', async (_, endpoint) => {
  await using host = await smallNode();
  const cluster = { ...host, dataDir: host.folder, apiServer: { flags: new Map() }, signal };
  const toolOptions = { root: host.root, stateDirectory: host.folder, version: '3.5.21' };
  const workspace = { use: (_: unknown, work: (...given: object[]) => unknown) => work(cluster, toolOptions) };
  const routes = scratchClusterRoutes(workspace as never, { databaseOf: () => [] } as never, 'n1');
  const request = { query: new URLSearchParams({ sizeBytes: '1', idleSeconds: '1' }), bytes: () => [], signal };
  const reply = await routes.find((route) => route.endpoint === endpoint)?.handle(request as never);
  expect(await text((reply as StreamReply).bytes)).toContain('"no-memory"');
});

test('a drill with an API server is refused if memory is short', async () => {
  await using node = await smallNode();
  const host = { node: 'n1', root: node.root, stateDirectory: node.folder };
  const drill = runRestoreDrill({ host, apiServer: {}, etcdVersion: '3.5.21', expectedBytes: 1, signal } as never);
  await expect(drill).rejects.toMatchObject({ reason: 'no-memory' });
});
