/** Tests redefining stores and schedules, with a single agent whose register is on a real disk. */
import { beforeEach, expect, test } from '@jest/globals';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { scheduleReply } from '../../../core/backups/messages.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import type { EndpointAddress } from '../../../core/api/routes/endpoint.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { decode } from '../../../core/base/protocol/decode.ts';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { createInstallationClient } from '../../../agent/access/installation.ts';
import { PeerAgentClient } from '../../../agent/access/peers.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { storeAndScheduleRoutes } from '../../../agent/backup/definitions.ts';
import { BackupStoreManager } from '../../../agent/backup/node-stores.ts';
import type { IncomingRequest } from '../../../core/api/server/request.ts';
import { handlerOf } from '../../support/local/raw-endpoints.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const node = 'cp1';
let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

async function agent() {
  const access = new AgentIdentity({ node, store: new AccessStateStore(directory) });
  await access.adopt({ ...createCertificateAuthority({ clusterName: 'prod' }), register: emptyRegistry });
  const peers = new PeerAgentClient({ node, register: () => access.register, credentials: () => access.credentials() });
  const installation = createInstallationClient({ access, peers });
  const stores = new BackupStoreManager({
    node,
    hostRoot: '/',
    installation,
    disks: { admit: () => Promise.resolve(0) },
  });
  const routes = storeAndScheduleRoutes({
    node,
    stores,
    dependencies: { installation, etcd: { endpoint: () => Promise.reject(new Error('no etcd')) } },
  });
  const put = async (body: unknown, endpoint: EndpointAddress = storeApi.set) => {
    const request: IncomingRequest = {
      method: 'PUT',
      rest: '',
      query: new URLSearchParams(),
      caller: { by: 'socket' },
      header: () => undefined,
      signal: new AbortController().signal,
      json: (schema) => Promise.resolve(decode(schema, body, { what: 'the request' })),
      bytes: () => (async function* () {})(),
    };
    return await handlerOf(routes, endpoint)(request);
  };
  const schedule = async (wish: object) => {
    const reply = await put({ schedule: wish }, scheduleApi.set);
    return decode(scheduleReply, 'json' in reply ? reply.json : undefined, { what: 'the reply' });
  };
  return { access, put, schedule, recipients: () => stores.definitions()[0]?.encryptTo };
}

const store = { name: 'offsite', url: 's3://bucket/prod' };

test.each<[what: string, before: string[] | undefined, wish: object, refused: boolean]>([
  ['needs confirmation if the new definition omits the encryption recipients', ['age1old'], {}, true],
  ['needs confirmation if the new list of encryption recipients is empty', ['age1old'], { encryptTo: [] }, true],
  ['accepts a different encryption recipient', ['age1old'], { encryptTo: ['age1new'] }, false],
  ['needs no confirmation if the store was already unencrypted', undefined, {}, false],
])('replacing a store %s', async (_what, before, wish, refused) => {
  const { put, recipients } = await agent();
  await put({ store: { ...store, encryptTo: before } });
  const again = put({ store: { ...store, ...wish } });
  if (refused) {
    await expect(again).rejects.toMatchObject({ reason: 'store-would-lose-encryption', exit: 5 });
    expect(recipients()).toEqual(before);
    await put({ store: { ...store, ...wish }, withoutEncryption: true });
  } else await again;
  expect(recipients()).toEqual('encryptTo' in wish ? wish.encryptTo : undefined);
});

test.each<[what: string, before: object, wish: object, then: 'unchanged' | 'goes on' | 'begins anew']>([
  ['changes nothing if the definition is identical', {}, {}, 'unchanged'],
  ['leaves missed backups due if only the retention rules change', {}, { keep: { last: 3 } }, 'goes on'],
  ['forgets missed backups if the cron expression changes', {}, { cron: '0 3 * * *' }, 'begins anew'],
  ['forgets missed backups if the time zone changes', {}, { timeZone: 'Europe/Berlin' }, 'begins anew'],
  ['leaves missed backups due when the schedule is paused', {}, { paused: true }, 'goes on'],
  ['forgets missed backups when the schedule is resumed', { paused: true }, {}, 'begins anew'],
])('setting a schedule again %s', async (_what, before, wish, then) => {
  const { put, schedule } = await agent();
  await put({ store });
  const usual = { name: 'nightly', cron: '0 2 * * *', store: 'offsite', keep: { last: 7 } };
  const { schedule: first } = await schedule({ ...usual, ...before });
  // Timestamps have millisecond resolution.
  await new Promise((resolve) => setTimeout(resolve, 2));
  const { schedule: second, unchanged } = await schedule({ ...usual, ...wish });
  expect(unchanged).toBe(then === 'unchanged');
  if (then === 'unchanged') expect(second).toEqual(first);
  else expect([second.version, second.since]).toEqual([2, then === 'goes on' ? first.at : undefined]);
  // A further change that doesn't alter the schedule's times also leaves `since` unchanged.
  const { schedule: third } = await schedule({ ...usual, ...wish, jitterSeconds: 5 });
  const since = then === 'begins anew' ? second.at : first.at;
  expect(third.since).toBe('paused' in wish ? undefined : since);
});

test("keeps a schedule's recipients if a request omits them, and clears them on an empty list", async () => {
  const { put, schedule } = await agent();
  await put({ store });
  const usual = { name: 'nightly', cron: '0 2 * * *', store: 'offsite', keep: {} };
  const encryptTo = [`age1${'q'.repeat(58)}`];
  await schedule({ ...usual, encryptTo });
  expect((await schedule({ ...usual, cron: '0 3 * * *' })).schedule.encryptTo).toEqual(encryptTo);
  expect((await schedule({ ...usual, encryptTo: [] })).schedule.encryptTo).toEqual([]);
});

test('refuses to remove a store that a schedule saves to', async () => {
  const { put, schedule, recipients } = await agent();
  await put({ store: { ...store, encryptTo: ['age1old'] } });
  await schedule({ name: 'main', store: store.name, cron: '0 * * * *', keep: {} });
  await expect(put({ name: store.name }, storeApi.remove)).rejects.toMatchObject({ reason: 'store-in-use' });
  expect(recipients()).toEqual(['age1old']);
});

test("refuses a schedule that would store the cluster's private keys without encryption", async () => {
  const { put, schedule } = await agent();
  await put({ store });
  const withPki = schedule({ name: 'main', store: store.name, cron: '0 * * * *', keep: {}, withPki: true });
  await expect(withPki).rejects.toMatchObject({ reason: 'pki-needs-encryption' });
});

test.each<[what: string, body: object, endpoint: EndpointAddress]>([
  ['change a store', { store }, storeApi.set],
  [
    'change a schedule',
    { schedule: { name: 'main', store: 'offsite', cron: '@daily', keep: { last: 1 } } },
    scheduleApi.set,
  ],
  ['remove a schedule', { name: 'main' }, scheduleApi.remove],
])("a command can't %s that the chart's values declare", async (_, body, endpoint) => {
  const { access, put } = await agent();
  const origin = { version: 1, by: 'helm', at: '2026-11-21T08:00:00Z', declared: 'values' };
  const schedules = [{ ...origin, name: 'main', store: 'offsite', cron: '@hourly', keep: { last: 9 } }];
  await access.merge({ ...emptyRegistry, stores: [{ ...origin, ...store }], schedules });
  const before = access.register;
  await expect(put(body, endpoint)).rejects.toMatchObject({ reason: 'declared' });
  expect(access.register).toEqual(before);
});
