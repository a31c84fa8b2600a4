/** Checks that a real etcd honors the conditions of our changes. */
import { join } from 'node:path';
import { afterAll, expect, test } from '@jest/globals';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import type { EndpointAddress } from '../../../../core/api/routes/endpoint.ts';
import { keyApi } from '../../../../core/api/routes/keys.ts';
import { maintenanceApi } from '../../../../core/api/routes/maintenance.ts';
import { MemberClient } from '../../../../core/cluster/etcd/member-client.ts';
import { memberKeyRoutes } from '../../../../core/api/member/key-routes.ts';
import { memberMaintenanceRoutes } from '../../../../core/api/member/maintenance-routes.ts';
import { handlerOf } from '../../../support/local/raw-endpoints.ts';
import { realEtcd, startEtcd } from '../../../agent/etcd-tools/real-etcd.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const { folder } = await realEtcd('3.5');
const peerUrl = `http://127.0.0.1:${await freePort()}`;
const etcd = await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory: work, name: 'n1', peerUrl });
afterAll(async () => etcd[Symbol.asyncDispose]());

const endpoint = { url: etcd.clientUrl, credentials: {} };
const own = () => Promise.resolve(endpoint);
const member = { node: 'n1', own, ownOrRemote: own };
const routes = [...memberKeyRoutes(member, () => Promise.resolve(undefined)), ...memberMaintenanceRoutes(member)];
const send = (address: EndpointAddress, body: object) =>
  handlerOf(routes, address)({ query: new URLSearchParams(), json: () => Promise.resolve(body) } as never);

test.each<[what: string, EndpointAddress, body: object, Reason]>([
  ["overwrite another client's write", keyApi.change, { key: '/key', seenRevision: 0, value: 'eA==' }, 'key-changed'],
  ["delete another client's write", keyApi.change, { key: '/key', seenRevision: 1 }, 'key-changed'],
  [
    'attach a key to an expired lease',
    keyApi.change,
    { key: '/new', seenRevision: 0, value: 'eA==', lease: 'abc' },
    'lease-gone',
  ],
  ['compact a future revision', maintenanceApi.compact, { revision: 1_000_000 }, 'future-revision'],
])('a request is refused if it would %s', async (_, address, body, reason) => {
  using client = new MemberClient(endpoint);
  await client.put('/key', 'theirs', 10_000);
  const before = await client.hashKv(0, 10_000);
  await expect(send(address, body)).rejects.toMatchObject({ reason });
  expect(await client.hashKv(0, 10_000)).toEqual(before);
});

test('a deletion spares the keys of a range that were written after the user saw the plan', async () => {
  using client = new MemberClient(endpoint);
  await client.put('/range/old', 'x', 10_000);
  const { revision } = (await client.status(10_000)).header;
  await client.put('/range/new', 'x', 10_000);
  await send(keyApi.deleteRanges, { ranges: [{ first: '/range/a', last: '/range/z' }], revision });
  expect(etcd.ctl('get', '/range/', '--prefix', '--keys-only').trim()).toBe('/range/new');
});
