/** What an agent answers to a store that takes the place of another: the agent's own register on a real disk, and no others. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeAuthority } from '../../../core/access/certificates.ts';
import { emptyRegister } from '../../../core/access/register.ts';
import { scheduleReply } from '../../../core/backup/messages.ts';
import { backupPath, storePath } from '../../../core/backup/paths.ts';
import { decode } from '../../../core/protocol/decode.ts';
import { AgentAccess } from '../../../agent/access/access.ts';
import { installationOf } from '../../../agent/access/installation.ts';
import { Peers } from '../../../agent/access/peers.ts';
import { AccessStore } from '../../../agent/access/store.ts';
import { definitionRoutes } from '../../../agent/backup/definitions.ts';
import { NodeStores } from '../../../agent/backup/node-stores.ts';
import type { Asked } from '../../../agent/serve/asked.ts';

const node = 'cp1';
let directory: string;
beforeEach(() => void (directory = mkdtempSync(join(tmpdir(), 'definitions-'))));
afterEach(() => rmSync(directory, { recursive: true, force: true }));

async function agent() {
  const access = new AgentAccess({ node, store: new AccessStore(directory) });
  await access.adopt({ ...makeAuthority({ clusterName: 'prod' }), register: emptyRegister });
  const peers = new Peers({ node, register: () => access.register, credentials: () => access.credentials() });
  const installation = installationOf({ access, peers });
  const stores = new NodeStores({ node, hostRoot: '/', installation, disks: { admit: () => Promise.resolve(0) } });
  const routes = definitionRoutes({
    node,
    stores,
    parts: { installation, etcd: { endpoint: () => Promise.reject(new Error('no etcd')) } },
  });
  const put = async (body: unknown, path: string = storePath.stores) => {
    const asked: Asked = {
      method: 'PUT',
      rest: '',
      query: new URLSearchParams(),
      caller: { by: 'socket' },
      header: () => undefined,
      signal: new AbortController().signal,
      json: (schema) => Promise.resolve(decode(schema, body, { what: 'the request' })),
      bytes: () => (async function* () {})(),
    };
    return await routes[`PUT ${path}`]?.(asked);
  };
  const schedule = async (wish: object) => {
    const reply = await put({ schedule: wish }, backupPath.schedules);
    return decode(scheduleReply, reply !== undefined && 'json' in reply ? reply.json : undefined, {
      what: 'the reply',
    });
  };
  return { put, schedule, recipients: () => stores.definitions()[0]?.encryptTo };
}

const store = { name: 'offsite', url: 's3://bucket/prod' };

test.each<[what: string, before: string[] | undefined, wish: object, refused: boolean]>([
  ['what was encrypted is not, and nobody says so', ['age1old'], {}, true],
  ['by an empty list', ['age1old'], { encryptTo: [] }, true],
  ['another key', ['age1old'], { encryptTo: ['age1new'] }, false],
  ['it never was', undefined, {}, false],
])('a store that is replaced: %s', async (_what, before, wish, refused) => {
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
  ['the same once more', {}, {}, 'unchanged'],
  ['other rules', {}, { keep: { last: 3 } }, 'goes on'],
  ['another time', {}, { cron: '0 3 * * *' }, 'begins anew'],
  ['another zone', {}, { timeZone: 'Europe/Berlin' }, 'begins anew'],
  ['it is suspended', {}, { paused: true }, 'goes on'],
  ['it was suspended', { paused: true }, {}, 'begins anew'],
])('a schedule that is set again: %s', async (_what, before, wish, then) => {
  const { put, schedule } = await agent();
  await put({ store });
  const usual = { name: 'nightly', cron: '0 2 * * *', store: 'offsite', keep: { last: 7 } };
  const { schedule: first } = await schedule({ ...usual, ...before });
  // As times are told apart by the millisecond.
  await new Promise((resolve) => setTimeout(resolve, 2));
  const { schedule: second, unchanged } = await schedule({ ...usual, ...wish });
  expect(unchanged).toBe(then === 'unchanged');
  if (then === 'unchanged') expect(second).toEqual(first);
  else expect([second.version, second.since]).toEqual([2, then === 'goes on' ? first.at : undefined]);
  // And so again: it has had these times since the first.
  const { schedule: third } = await schedule({ ...usual, ...wish, jitterSeconds: 5 });
  expect(third.since).toBe('paused' in wish ? undefined : then === 'begins anew' ? second.at : first.at);
});

test('a schedule stays encrypted though an older plugin does not say to whom, and not where nobody is named', async () => {
  const { put, schedule } = await agent();
  await put({ store });
  const usual = { name: 'nightly', cron: '0 2 * * *', store: 'offsite', keep: {} };
  const encryptTo = [`age1${'q'.repeat(58)}`];
  await schedule({ ...usual, encryptTo });
  expect((await schedule({ ...usual, cron: '0 3 * * *' })).schedule.encryptTo).toEqual(encryptTo);
  expect((await schedule({ ...usual, encryptTo: [] })).schedule.encryptTo).toEqual([]);
});
