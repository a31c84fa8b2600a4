/**
 * Puts back a deleted namespace with an object that has unknown fields. Only the API server can decode it, and only
 * once the namespace exists.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { expect, test } from '@jest/globals';
import { revisionKey } from '../../../core/data/database/revision.ts';
import { ProtobufWriter } from '../../bench/protobuf-writer.ts';
import { writeSnapshot } from '../../core/data/snapshot/fixtures/bbolt-writer.ts';
import { temporaryFile } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';

type Content = (object: ProtobufWriter) => unknown;

function storedObject(kind: string, content: Content): Buffer {
  const typeOf: Content = (type) => type.text(1, 'v1').text(2, kind);
  const envelope = new ProtobufWriter().message(1, typeOf).message(2, content).take();
  return Buffer.concat([Buffer.from('k8s\0'), envelope]);
}

const objects: Readonly<Record<string, Buffer>> = {
  '/registry/configmaps/shop/conf': storedObject('ConfigMap', (object) =>
    object.message(1, (metadata) => metadata.text(1, 'conf').text(3, 'shop')).text(50, 'new'),
  ),
  '/registry/namespaces/shop': storedObject('Namespace', (object) =>
    object.message(1, (metadata) => metadata.text(1, 'shop')),
  ),
};

const snapshot = writeSnapshot({
  meta: {},
  key: Object.fromEntries(
    Object.entries(objects).map(([key, value], index) => {
      const revision = index + 2;
      const record = new ProtobufWriter().text(1, key).number(2, revision).number(3, revision).number(4, 1);
      return [revisionKey(revision).toString('latin1'), record.bytes(5, value).take()];
    }),
  ),
});

/** Like Kubernetes 1.36, refuses to decode objects in the namespace `shop` until it has been created. */
async function apiServer() {
  const applied = new Map<string, unknown>();
  const resources = [
    { name: 'namespaces', kind: 'Namespace', namespaced: false },
    { name: 'configmaps', kind: 'ConfigMap', namespaced: true },
  ];
  const answer = (method: string, path: string, isTry: boolean, body: Buffer): [code: number, body: unknown] => {
    if (path === '/api/v1') return [200, { kind: 'APIResourceList', groupVersion: 'v1', resources }];
    if (path !== '/api/v1/namespaces' && !applied.has('/api/v1/namespaces/shop')) {
      return [404, { kind: 'Status', code: 404, message: 'namespaces "shop" not found' }];
    }
    if (method === 'GET') return applied.has(path) ? [200, applied.get(path)] : [404, { kind: 'Status', code: 404 }];
    if (body.toString().startsWith('k8s')) {
      return [201, { apiVersion: 'v1', kind: 'ConfigMap', metadata: {}, newField: 'new' }];
    }
    const object = JSON.parse(body.toString()) as { metadata: { name: string } };
    if (!isTry) applied.set(`${path}/${object.metadata.name}`, object);
    return [201, object];
  };
  const server = createServer((request, response) => {
    void buffer(request).then((body) => {
      const { pathname, searchParams } = new URL(request.url ?? '', 'http://api');
      const [code, answered] = answer(request.method ?? '', pathname, searchParams.has('dryRun'), body);
      response.writeHead(code, { 'content-type': 'application/json' }).end(JSON.stringify(answered));
    });
  });
  await listenLocally(server);
  return {
    applied,
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    [Symbol.asyncDispose]: async () => {
      server.close();
      server.closeAllConnections();
      await once(server, 'close');
    },
  };
}

test('restores a deleted namespace, including fields that only the API server can decode', async () => {
  await using file = await temporaryFile(snapshot);
  await using server = await apiServer();
  // Neither the snapshot nor this API server has a kube-system namespace.
  const target = ['--server', server.url, '--different-cluster', 'unknown'];
  const command = ['snapshot', 'put-back', 'namespace/shop', '--snapshot', file.path, ...target];
  const environment = { ...process.env, KUBECONFIG: '/nonexistent' };

  expect(await runPlugin([...command, '--dry-run'], { environment })).toMatchObject({
    code: 0,
    stdout: 'namespaces/shop would be created\nconfigmaps/conf would be created\n',
    stderr: expect.stringMatching(
      /^A dry run doesn't create the namespace shop, .* 1 object only .*\n.*decode.*: configmaps\/conf\n/,
    ),
  });
  expect([...server.applied]).toEqual([]);

  expect(await runPlugin(command, { environment })).toMatchObject({
    code: 0,
    stdout: 'namespaces/shop created\nconfigmaps/conf created\n',
    stderr: '',
  });
  expect(server.applied.get('/api/v1/namespaces/shop/configmaps/conf')).toMatchObject({ newField: 'new' });
});
