/** `put` and `del` send a change to the agent only if it is safe and can be undone. */
import { afterEach, expect, jest, test } from '@jest/globals';
import { keyApi } from '../../../../core/api/routes/keys.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { runPut } from '../../../../plugin/commands/keys/run-change.ts';
import { LiveKeyReader } from '../../../../plugin/keys/live-keys.ts';
import { openScreen } from '../../report/screen.ts';

afterEach(() => void jest.restoreAllMocks());

const changed = new Error('the key was changed');

/** Creates a key in an empty etcd. @param facts what the agent reports about the key. */
function put(target: string, flags: object, facts: object) {
  const ask = (request: { readonly target: string }) =>
    request.target === keyApi.inspect.path ? Promise.resolve(facts) : Promise.reject(changed);
  jest
    .spyOn(LiveKeyReader, 'open')
    .mockResolvedValue({
      session: { ask, assertSameProtocol: () => undefined },
      find: () => Promise.resolve(undefined),
      keys: () => ReadableStream.from([]),
      withValues: () => ReadableStream.from([]),
      [Symbol.dispose]: () => undefined,
    } as never);
  return runPut({
    target,
    name: undefined,
    value: '1',
    flags: { etcdPrefix: '/registry', yes: true, clusterName: 'prod', ...flags },
    context: { terminal: openScreen().terminal, signal: new AbortController().signal },
    open: () => Promise.resolve({ cluster: { name: 'prod' } }),
  } as never);
}

const secret = '/registry/secrets/shop/login';

test.each<[what: string, key: string, flags: object, facts: object, reason: Reason]>([
  ['plain text in place of an encrypted value', secret, { encrypt: true, allowDangerous: true }, {}, 'cannot-encrypt'],
  ['a key that the cluster needs', 'compact_rev_key', {}, {}, 'change-dangerous'],
  ['a key that another client has just created', '/colour', {}, { stored: { modRevision: 7 } }, 'key-changed'],
])('refuses to write %s', async (_, key, flags, facts, reason) => {
  await expect(put(key, flags, facts)).rejects.toMatchObject({ reason, exit: 5 });
});

test.each<[what: string, key: string, flags: object, facts: object]>([
  ['a value that the agent has encrypted', secret, { encrypt: true, allowDangerous: true }, { encrypted: 'AAAA' }],
  ['a key that the cluster needs, with --allow-dangerous', 'compact_rev_key', { allowDangerous: true }, {}],
  ['an ordinary key', '/colour', {}, {}],
])('writes %s', async (_, key, flags, facts) => {
  await expect(put(key, flags, facts)).rejects.toBe(changed);
});
