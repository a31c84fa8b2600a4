import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { compareKeys, type KeyComparison, type KeyState } from '../../../../core/data/compare/compare-snapshot.ts';
import { KeyDiffCounter, type KeyDiffSummary } from '../../../../core/data/compare/difference.ts';

/** Models etcd's revisions: each write adds one, and a recreated key gets a new create revision. */
class Keyspace {
  revision: number;
  readonly keys: Map<string, KeyState & { readonly write: number }>;
  /** Distinguishes writes that two histories make at the same revision. */
  static #writes = 0;

  constructor(from?: Keyspace, bump = 0) {
    this.revision = (from?.revision ?? 1) + bump;
    this.keys = new Map(from?.keys);
  }

  put(...keys: string[]): this {
    for (const key of keys) {
      this.revision += 1;
      const createRevision = this.keys.get(key)?.createRevision ?? this.revision;
      this.keys.set(key, { key, createRevision, modRevision: this.revision, write: (Keyspace.#writes += 1) });
    }
    return this;
  }

  delete(...keys: string[]): this {
    for (const key of keys) if (this.keys.delete(key)) this.revision += 1;
    return this;
  }

  async *listed(): AsyncGenerator<KeyState, void, undefined> {
    for (const key of [...this.keys.keys()].sort()) {
      const state = this.keys.get(key);
      if (state !== undefined) yield await Promise.resolve(state);
    }
  }
}

async function compared(snapshot: Keyspace, live: Keyspace): Promise<KeyComparison & { why: string | undefined }> {
  const found = await compareKeys({
    live: live.listed(),
    snapshot: snapshot.listed(),
    snapshotRevision: snapshot.revision,
  });
  return { ...found, why: found.whyUnknown(live.revision) };
}

/** Each key is its own resource, so the groups list every key instead of three examples. */
const keyNumber = fc.integer({ min: 0, max: 14 }).map((number) => `/registry/r${number}/x`);
const resources = ({ groups }: KeyDiffSummary) => groups.map(({ resource }) => resource);
const resourceOf = (key: string) => key.split('/')[2] ?? '';

const operations = fc.array(fc.record({ key: keyNumber, what: fc.constantFrom('put', 'put', 'delete') }), {
  maxLength: 30,
});
function apply(to: Keyspace, list: readonly { readonly key: string; readonly what: string }[]): Keyspace {
  for (const { key, what } of list) {
    if (what === 'put') to.put(key);
    else to.delete(key);
  }
  return to;
}

describe("comparing a snapshot's keys with a live etcd's", () => {
  test('finds the keys on only one side and on both sides, for any two write histories', async () => {
    await fc.assert(
      fc.asyncProperty(operations, operations, operations, async (common, then, since) => {
        const past = apply(new Keyspace(), common);
        const snapshot = apply(new Keyspace(past), then);
        const live = apply(new Keyspace(past), since);
        const found = await compared(snapshot, live);
        const only = (one: Keyspace, other: Keyspace) =>
          [...one.keys.keys()].filter((key) => !other.keys.has(key)).sort();
        expect(resources(found.onlyLive)).toEqual(only(live, snapshot).map(resourceOf));
        expect(resources(found.onlySnapshot)).toEqual(only(snapshot, live).map(resourceOf));
        expect(found.onlyLive.keys).toBe(only(live, snapshot).length);
        expect(found).toMatchObject({
          liveKeys: live.keys.size,
          snapshotKeys: snapshot.keys.size,
          inBoth: [...live.keys.keys()].filter((key) => snapshot.keys.has(key)).length,
        });
      }),
      { numRuns: 300 },
    );
  });

  test('finds exactly the rewritten keys, whether etcd continued from the snapshot or was restored with a revision bump', async () => {
    await fc.assert(
      fc.asyncProperty(operations, operations, operations, fc.boolean(), async (common, then, since, forked) => {
        const past = apply(new Keyspace().put('/registry/anchor/x'), common);
        const snapshot = apply(new Keyspace(past), then);
        const live = apply(forked ? new Keyspace(past, 1000) : new Keyspace(snapshot), since);
        const { why, changed } = await compared(snapshot, live);
        expect(why).toBeUndefined();
        const written = [...live.keys.values()].filter(({ key, write }) => {
          const before = snapshot.keys.get(key);
          return before !== undefined && before.write !== write;
        });
        expect(resources(changed).sort()).toEqual(written.map(({ key }) => resourceOf(key)).sort());
      }),
      { numRuns: 300 },
    );
  });

  const [a, b, c] = ['/registry/pods/n/a', '/registry/pods/n/b', '/registry/pods/n/c'];
  const past = new Keyspace().put(a, b, c);
  const snapshot = new Keyspace(past).put(a, b).put(c);
  const hundred = Array.from({ length: 100 }, () => a);
  test.each<[what: string, live: Keyspace, why: RegExp | undefined]>([
    ['can tell which keys changed if etcd is identical to the snapshot', new Keyspace(snapshot), undefined],
    [
      'can tell which keys changed if etcd has continued from the snapshot',
      new Keyspace(snapshot).put(a).delete(b),
      undefined,
    ],
    [
      'can tell which keys changed if etcd was restored to an older state with a revision bump',
      new Keyspace(past, 1000).put(b),
      undefined,
    ],
    [
      'can tell which keys changed if every key was rewritten after a restore with a revision bump',
      new Keyspace(past, 1000).put(a, b, c),
      undefined,
    ],
    [
      "can't tell which keys changed if etcd is at an older revision than the snapshot",
      past,
      /the snapshot \(revision 7\) is ahead of etcd \(revision 4\)/,
    ],
    [
      "can't tell which keys changed if etcd was restored to an older state without a revision bump",
      new Keyspace(past).put(b, c, a, b),
      /different writes/,
    ],
    [
      'can tell which keys changed if etcd reused a few revisions without any conflicting write',
      new Keyspace(past).put(b, ...hundred),
      undefined,
    ],
    [
      "can't tell which keys changed in another cluster with different writes at the same revisions",
      new Keyspace().put(c, b, ...hundred),
      /different writes/,
    ],
    [
      "can't tell which keys changed in another cluster whose revisions are all higher",
      new Keyspace(undefined, 1000).put(a, b),
      /no key in both/,
    ],
    [
      'can tell which keys changed if every key was deleted from etcd',
      new Keyspace(snapshot).delete(a, b, c),
      undefined,
    ],
  ])('%s', async (_what, live, why) => {
    const found = await compared(snapshot, live);
    expect(found.why).toEqual(why === undefined ? undefined : expect.stringMatching(why));
  });

  test('ignores the empty key left by a revision bump', async () => {
    const bumped = new Keyspace(snapshot).put('');
    expect(await compared(bumped, new Keyspace(snapshot, 1000))).toMatchObject({
      onlySnapshot: { keys: 0 },
      snapshotKeys: 3,
    });
  });

  test('reads the snapshot first, and closes both sources if one throws', async () => {
    const events: string[] = [];
    async function* told(name: string, fails: boolean): AsyncGenerator<KeyState, void, undefined> {
      try {
        events.push(`${name} begins`);
        for (const key of ['a', 'b', 'c']) {
          yield await Promise.resolve({ key, createRevision: 1, modRevision: 1 });
          if (fails) throw new Error('cut');
        }
      } finally {
        events.push(`${name} ends`);
      }
    }
    const comparing = compareKeys({ live: told('live', true), snapshot: told('snapshot', false), snapshotRevision: 1 });
    await expect(comparing).rejects.toThrow('cut');
    expect(events.slice(0, 2)).toEqual(['snapshot begins', 'live begins']);
    expect(events.sort()).toEqual(['live begins', 'live ends', 'snapshot begins', 'snapshot ends']);
  });
});

describe('keys that differ', () => {
  test('are grouped by resource and namespace with examples, and non-Kubernetes keys separately', () => {
    const counter = new KeyDiffCounter();
    const keys = [
      'compact_rev_key',
      '/registry',
      '\u00ff\u00fe',
      '/registry/configmaps/shop/a',
      '/registry/configmaps/shop/b',
      '/registry/configmaps/web/a',
      ...['1', '2', '3', '4'].map((name) => `/registry/minions/w${name}`),
      '/registry/namespaces/legacy',
      '/registry/example.com/widgets/shop/w',
      '/registry/services/specs/shop/cart',
    ];
    for (const key of keys) counter.add(key);
    const none = { keys: 0, examples: [] };
    expect(counter.finish()).toEqual({
      keys: keys.length,
      groups: [
        { resource: 'configmaps', namespace: 'shop', keys: 2, examples: ['a', 'b'] },
        { resource: 'configmaps', namespace: 'web', keys: 1, examples: ['a'] },
        { resource: 'nodes', keys: 4, examples: ['w1', 'w2', 'w3'] },
        { resource: 'namespaces', keys: 1, examples: ['legacy'] },
        { resource: 'widgets.example.com', namespace: 'shop', keys: 1, examples: ['w'] },
        { resource: 'services', namespace: 'shop', keys: 1, examples: ['cart'] },
      ],
      others: { keys: 3, examples: ['compact_rev_key', '/registry', '\ufffd\ufffd'] },
      namespaces: ['legacy'],
      permissions: [],
      nodes: ['w1', 'w2', 'w3', 'w4'],
      secrets: { helmRecords: none, bootstrapTokens: none, others: none },
    });
  });

  test('are listed separately if they are RBAC objects', () => {
    const counter = new KeyDiffCounter();
    for (const key of ['clusterrolebindings/admins', 'rolebindings/shop/eve', 'secrets/shop/x', 'x.io/roles/shop/r']) {
      counter.add(`/registry/${key}`);
    }
    expect(counter.finish().permissions).toEqual(['clusterrolebindings/admins', 'rolebindings/shop/eve']);
  });

  test('are grouped under a custom etcd prefix if one is given', () => {
    const counter = new KeyDiffCounter({ etcdPrefix: '/other' });
    counter.add('/other/pods/shop/a');
    counter.add('/registry/pods/shop/a');
    expect(counter.finish()).toMatchObject({ groups: [{ resource: 'pods' }], others: { keys: 1 } });
  });

  test('are cut if they are huge, and say so', () => {
    const counter = new KeyDiffCounter();
    for (const prefix of ['/', '/registry/pods/shop/', '/registry/pods/']) counter.add(prefix + 'x'.repeat(1_500_000));
    expect(JSON.stringify(counter.finish()).length).toBeLessThan(1000);
    expect(counter.finish().others.examples).toEqual([expect.stringMatching(/^\/x+\.\.\. \(1500001 bytes\)$/)]);
  });

  test('keep their namespace although Events have changed in many others', () => {
    const counter = new KeyDiffCounter({ maxGroups: 100 });
    for (let at = 0; at < 100; at += 1) counter.add(`/registry/events/n${at}/x`);
    counter.add('/registry/secrets/shop/tls');
    expect(counter.finish().groups.at(-1)).toMatchObject({ resource: 'secrets', namespace: 'shop' });
  });

  test('are all still counted, in coarser groups, when there are too many groups', () => {
    fc.assert(
      fc.property(
        fc.array(fc.tuple(fc.nat(9), fc.nat(9)), { maxLength: 200 }),
        fc.integer({ min: 2, max: 12 }),
        (names, maxGroups) => {
          const counter = new KeyDiffCounter({ maxGroups });
          for (const [resource, namespace] of names) counter.add(`/registry/r${resource}/n${namespace}/x`);
          const { keys, groups, others } = counter.finish();
          expect(keys).toBe(names.length);
          expect(groups.length).toBeLessThanOrEqual(maxGroups);
          expect(groups.reduce((sum, group) => sum + group.keys, others.keys)).toBe(names.length);
        },
      ),
    );
  });
});
