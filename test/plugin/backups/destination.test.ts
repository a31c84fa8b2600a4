/** Tests how a write gets its key, and what it reveals to a node. */
import { afterEach, describe, expect, jest, test } from '@jest/globals';
import { generateAgeIdentity } from '../../../core/backups/seal/new-identity.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { chooseRecipients } from '../../../plugin/backups/choose-key.ts';
import { refusePlainAmongEncrypted } from '../../../plugin/backups/destination.ts';
import type { StoreConnection } from '../../../plugin/stores/store-connection.ts';
import { findStore, StoreConnections } from '../../../plugin/stores/store-connections.ts';
import { openScreen } from '../report/screen.ts';

const { signal } = new AbortController();
const { recipient } = await generateAgeIdentity();
const storeContext = (environment: NodeJS.ProcessEnv = {}) => ({
  flags: {},
  context: { terminal: openScreen().terminal, environment, signal },
  open: () => Promise.reject(new Error('no node may be asked')),
});

describe('with several keys, or none', () => {
  const holders = ['main', 'other'].map((name) => ({ title: `store ${name}`, encryptTo: [`age1${name}`] }));
  const choose = (known: typeof holders, answer: string | undefined) => {
    const { terminal } = openScreen({ terminals: answer === undefined ? [] : ['stdin', 'stderr'] });
    terminal.input.push(`${answer}\n`);
    return chooseRecipients({ kind: 'undecided', holders: known }, 'store new', { terminal, signal });
  };

  test('the user chooses by number, or enters a public key', async () => {
    expect(await choose(holders, '2')).toEqual(['age1other']);
    expect(await choose([], recipient)).toEqual([recipient]);
  });

  test.each([
    ['no terminal', holders, undefined, 'store-has-several-keys'],
    ['no terminal and no key', [], undefined, 'store-needs-key'],
    ['an empty answer', holders, '', 'store-has-several-keys'],
    ['a number that is not listed', holders, '3', 'store-has-several-keys'],
    ['a request for plain text', [], 'none', 'bad-recipient'],
  ])('%s is refused', async (_what, known, answer, reason) => {
    await expect(choose(known, answer)).rejects.toMatchObject({ reason });
  });
});

describe('the check for encrypted backups in an old store without a key', () => {
  afterEach(() => void jest.useRealTimers());
  const url = 's3://bucket/prod';
  const target = { title: url, definition: undefined, config: { url }, reference: { definition: { url } } };
  const backup = (encryptTo: readonly string[]) => ({
    kind: 'snapshot',
    name: 'prod-20261121T101502Z.db.zst',
    modifiedAt: '2026-11-21T10:15:02Z',
    manifest: { stored: { encryptTo } },
  });
  const listsAfter = (delayMs: number, result: object, node?: string) =>
    ({
      url,
      node,
      async *list(abort: AbortSignal) {
        await new Promise((resolve, reject) => {
          setTimeout(resolve, delayMs);
          abort.addEventListener('abort', () => reject(new Error('aborted')));
        });
        if (result instanceof Failure) throw result;
        yield result;
      },
    }) as unknown as StoreConnection;
  const failure = (reason: Failure['reason']) => new Failure({ reason, what: 'cannot list' });

  test.each<[string, StoreConnection[], waitMs: number, outcome: string]>([
    ['waits for a slow listing', [listsAfter(30_000, backup([recipient]))], 30_000, 'store-is-encrypted'],
    ['lets a slow store of plain backups go on', [listsAfter(30_000, backup([]))], 30_000, 'passed'],
    ['refuses if the listing never ends', [listsAfter(1e9, backup([]))], 120_000, 'store-hangs'],
    ['fails if the listing fails', [listsAfter(0, failure('store-busy'))], 0, 'store-busy'],
    ['lets a write-only store go on', [listsAfter(0, failure('store-forbidden'))], 0, 'passed'],
    ["doesn't wait for a hung node", [listsAfter(0, backup([]), 'n1'), listsAfter(1e9, {}, 'n2')], 3_000, 'passed'],
  ])('%s', async (_what, connections, waitMs, outcome) => {
    jest.useFakeTimers();
    const stores = new StoreConnections(connections, target);
    const result = refusePlainAmongEncrypted(target, {
      storeContext: storeContext(),
      stores,
      what: 'this snapshot',
    }).then(
      () => 'passed',
      (error: unknown) => (error instanceof Failure ? error.reason : error),
    );
    await jest.advanceTimersByTimeAsync(waitMs);
    expect(await result).toBe(outcome);
  });
});

test.each([
  ['s3://bucket/prod', { AWS_ACCESS_KEY_ID: 'AKIAPERSONAL', AWS_SECRET_ACCESS_KEY: 'Q0FOQVJZ' }],
  ['azure://account/etcd/prod', { AZURE_STORAGE_KEY: 'Q0FOQVJZ'.repeat(11) }],
])("%s is opened with this shell's credentials, which no node gets", async (url, environment) => {
  const store = await findStore({ kind: 'url', url }, storeContext(environment));
  expect(JSON.stringify(store.reference)).not.toContain('Q0FOQVJZ');
  const direct = { url, viaNode: undefined } as StoreConnection;
  expect(new StoreConnections([direct], store).downloadReference).toBeUndefined();
  // A node that has opened the store with its own identity can download from it too.
  expect(new StoreConnections([{ ...direct, viaNode: 'n1' }], store).downloadReference).toBe(store.reference);
});
