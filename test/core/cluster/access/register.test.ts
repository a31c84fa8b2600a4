import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import * as v from 'valibot';
import {
  emptyRegistry,
  mergeAndPruneRegistries,
  mergeRegistries,
  activeNodeRecords,
  pruneRegistry,
  agentRegistry as registerSchema,
  activeFences,
  fencesOfNode,
  activeStoresOrSchedules,
  upsertClusterRecord,
  upsertStoreOrSchedule,
  upsertNodeRecord,
  redactRegistry,
  type ApiServerRecord,
  type AgentRegistry,
} from '../../../../core/cluster/access/register.ts';

const day = fc.integer({ min: 1, max: 28 }).map((each) => `2026-11-${String(each).padStart(2, '0')}T00:00:00.000Z`);
const serial = fc.constantFrom('4000000000000001', '4000000000000002', '4000000000000003');
const version = fc.integer({ min: 1, max: 4 });
const definitions = fc.uniqueArray(
  fc.record(
    {
      version,
      name: fc.constantFrom('offsite', 'nodes'),
      url: fc.constantFrom('s3://one', 's3://other'),
      removed: fc.constant(true),
      /** A field that this version doesn't know. */
      later: fc.record({ field: fc.boolean() }),
    },
    { requiredKeys: ['version', 'name'] },
  ),
  { selector: ({ name }) => name },
);
const registers: fc.Arbitrary<AgentRegistry> = fc
  .record({
    cluster: fc.option(
      fc.record({ version, name: fc.constantFrom('one', 'other'), apiServers: fc.constant<ApiServerRecord[]>([]) }),
      { nil: undefined },
    ),
    nodes: fc.uniqueArray(
      fc.record({
        version,
        name: fc.constantFrom('cp1', 'cp2', 'cp3'),
        addresses: fc.subarray(['10.0.0.1', '10.0.0.2', 'fd00::1']),
        port: fc.constant(2378),
      }),
      { selector: ({ name }) => name },
    ),
    certificates: fc.uniqueArray(
      fc.record({
        serial,
        name: fc.constantFrom('anna', 'ben'),
        issuedAt: day,
        expiresAt: day,
        issuedBy: fc.constant('cp1'),
      }),
      { selector: (each) => each.serial },
    ),
    revocations: fc.uniqueArray(
      fc.record({ serial, revokedAt: day, by: fc.constantFrom('anna', 'ben'), expiresAt: day }),
      { selector: (each) => each.serial },
    ),
    fences: fc.uniqueArray(
      fc.record(
        {
          node: fc.constantFrom('cp1', 'cp2'),
          operation: fc.constantFrom('r-2345', 'r-2346'),
          at: day,
          by: fc.constantFrom('anna', 'ben'),
          lifted: fc.record({ at: day, by: fc.constant('ben') }),
          replacedAt: day,
        },
        { requiredKeys: ['node', 'operation', 'at', 'by'] },
      ),
      { selector: ({ node, operation }) => `${node} ${operation}` },
    ),
    stores: definitions,
    schedules: definitions,
  })
  // Merging with an empty register sorts the records, as in every real register.
  .map(({ cluster, ...rest }) =>
    mergeRegistries(emptyRegistry, { ...rest, ...(cluster === undefined ? {} : { cluster }) }),
  );

describe('merging two access registers', () => {
  test('is commutative', () => {
    fc.assert(
      fc.property(registers, registers, (a, b) => expect(mergeRegistries(a, b)).toEqual(mergeRegistries(b, a))),
    );
  });

  test('is associative', () => {
    fc.assert(
      fc.property(registers, registers, registers, (a, b, c) =>
        expect(mergeRegistries(mergeRegistries(a, b), c)).toEqual(mergeRegistries(a, mergeRegistries(b, c))),
      ),
    );
  });

  test('is idempotent', () => {
    fc.assert(
      fc.property(registers, registers, (a, b) => {
        const merged = mergeRegistries(a, b);
        expect(mergeRegistries(merged, b)).toEqual(merged);
        expect(mergeRegistries(merged, merged)).toEqual(merged);
      }),
    );
  });

  test('keeps every revocation', () => {
    fc.assert(
      fc.property(registers, registers, (a, b) => {
        const merged = new Set(mergeRegistries(a, b).revocations.map((revocation) => revocation.serial));
        for (const { serial: each } of [...a.revocations, ...b.revocations]) expect(merged.has(each)).toBe(true);
      }),
    );
  });
});

test.each([
  ['v-2345', 'v-6789'],
  ['v-6789', 'v-2345'],
])("a node's oldest fence comes first, whatever the operations' IDs: %s, then %s", (first, second) => {
  const fences = [
    { node: 'cp3', operation: second, at: '2026-11-22T00:00:00.000Z', by: 'anna' },
    { node: 'cp3', operation: first, at: '2026-11-21T00:00:00.000Z', by: 'anna' },
    { node: 'cp2', operation: 'r-2345', at: '2026-11-20T00:00:00.000Z', by: 'anna' },
  ];
  const merged = mergeRegistries(emptyRegistry, { ...emptyRegistry, fences });
  expect(fencesOfNode(merged, 'cp3').map(({ operation }) => operation)).toEqual([first, second]);
});

test("merging doesn't reinstate a node's lifted fence, and keeps another operation's fence on that node", () => {
  const fence = { node: 'cp3', operation: 'r-2345', at: '2026-11-21T00:00:00.000Z', by: 'anna' };
  const fenced = { ...emptyRegistry, fences: [fence] };
  const lifted = { ...emptyRegistry, fences: [{ ...fence, lifted: { at: '2026-11-22T00:00:00.000Z', by: 'ben' } }] };
  expect(activeFences(fenced)).toEqual([fence]);
  expect(activeFences(mergeRegistries(lifted, fenced))).toEqual([]);
  const again = { ...emptyRegistry, fences: [{ ...fence, operation: 'r-2346' }] };
  expect(activeFences(mergeRegistries(mergeRegistries(again, lifted), fenced))).toEqual(again.fences);
  // Without fences, the register keeps the format that older agents write.
  expect(mergeRegistries(emptyRegistry, emptyRegistry)).not.toHaveProperty('fences');
  expect(pruneRegistry(fenced, Date.parse('2036-01-01T00:00:00Z')).fences).toEqual([fence]);
});

describe.each(['stores', 'schedules'] as const)('the %s in the access register', (kind) => {
  const first = upsertStoreOrSchedule(emptyRegistry, kind, { name: 'offsite', url: 's3://one' });
  const second = upsertStoreOrSchedule(first, kind, { name: 'offsite', url: 's3://other' });

  test("prefers the newer version, and doesn't revive a removed definition", () => {
    expect(mergeRegistries(second, first)[kind]).toEqual([{ name: 'offsite', url: 's3://other', version: 2 }]);
    const removed = upsertStoreOrSchedule(second, kind, { name: 'offsite', removed: true });
    expect(activeStoresOrSchedules(mergeRegistries(first, mergeRegistries(second, removed))[kind])).toEqual([]);
    const again = upsertStoreOrSchedule(removed, kind, { name: 'offsite', url: 's3://one' });
    expect(activeStoresOrSchedules(mergeRegistries(removed, again)[kind])).toHaveLength(1);
  });

  test('keeps a tombstone for 90 days, after which it no longer overrides a recreated definition', () => {
    const [nowMs, dayMs] = [Date.parse('2026-11-20T00:00:00Z'), 24 * 3_600_000];
    const removed = { name: 'offsite', removed: true, version: 5, at: '2026-08-22T00:00:00.000Z' };
    const long = { ...emptyRegistry, [kind]: [removed, { name: 'there', version: 1, at: removed.at }] };
    expect(pruneRegistry(long, nowMs - dayMs)[kind]).toEqual(long[kind]);
    expect(pruneRegistry(long, nowMs)[kind]).toEqual([{ name: 'there', version: 1, at: removed.at }]);
    const merged = mergeAndPruneRegistries(first, long, nowMs)[kind] ?? [];
    expect(merged.map(({ name, version: of }) => `${name} ${of}`)).toEqual(['offsite 1', 'there 1']);
    expect(mergeAndPruneRegistries(long, first, nowMs)[kind]).toEqual(merged);
    // A tombstone from an older version, without a timestamp.
    expect(pruneRegistry({ ...emptyRegistry, [kind]: [{ ...removed, at: undefined }] }, nowMs)[kind]).toHaveLength(1);
  });

  test('preserves unknown fields from a newer agent', () => {
    const later = { ...emptyRegistry, [kind]: [{ name: 'offsite', version: 1, later: { field: 1 } }] };
    expect(v.parse(registerSchema, later)[kind]).toEqual(later[kind]);
  });
});

test('the redacted register omits the stores, and merging it back loses no store', () => {
  fc.assert(
    fc.property(registers, (whole) => {
      const shown = redactRegistry(whole);
      expect(shown).not.toHaveProperty('stores');
      expect(mergeRegistries(whole, shown)).toEqual(whole);
    }),
  );
});

test("merging registers keeps a node's newer address, without relying on clocks", () => {
  const before = upsertNodeRecord(emptyRegistry, { name: 'cp1', addresses: ['10.0.0.1'], port: 2378 });
  const after = upsertNodeRecord(before, { name: 'cp1', addresses: ['10.0.0.9'], port: 2378 });
  expect(mergeRegistries(after, before)).toEqual(after);
  expect(activeNodeRecords(mergeRegistries(before, after))[0]?.addresses).toEqual(['10.0.0.9']);
});

test("doesn't revive a removed node from a stale register, but lets it register again", () => {
  const node = { name: 'cp1', addresses: ['10.0.0.1'], port: 2378 };
  const there = upsertNodeRecord(emptyRegistry, node);
  const left = upsertNodeRecord(there, { ...node, removed: true });
  expect(activeNodeRecords(mergeRegistries(there, left))).toEqual([]);
  expect(activeNodeRecords(mergeRegistries(left, upsertNodeRecord(left, node)))).toHaveLength(1);
});

test("merging registers keeps the cluster's newer name", () => {
  const named = upsertClusterRecord(emptyRegistry, { name: 'one', apiServers: [] });
  const renamed = upsertClusterRecord(named, { name: 'two', apiServers: [] });
  expect(mergeRegistries(named, renamed).cluster?.name).toBe('two');
});

test.each(['2026-12-01', '2028-01-01', '2099-01-01'])('pruning keeps a file and its revocation on %s', (now) => {
  const each = { serial: '4000000000000001', expiresAt: '2026-12-24T00:00:00.000Z' };
  const pruned = pruneRegistry(
    {
      ...emptyRegistry,
      certificates: [{ ...each, name: 'anna', issuedAt: '2026-11-01T00:00:00.000Z', issuedBy: 'cp1' }],
      revocations: [{ ...each, revokedAt: '2026-11-02T00:00:00.000Z', by: 'ben' }],
    },
    Date.parse(now),
  );
  expect(pruned.certificates).toHaveLength(1);
  // Older agents prune by this date, and it must win over their own copy.
  const older = { ...pruned, revocations: pruned.revocations.map((record) => ({ ...record, ...each })) };
  expect(mergeRegistries(older, pruned).revocations).toMatchObject([{ expiresAt: '9999-12-31T00:00:00.000Z' }]);
});

test('the cluster record remembers former names through later changes', () => {
  const { cluster } = ['first', 'second', 'first', 'third', 'third'].reduce(
    (register, name) => upsertClusterRecord(register, { name, apiServers: [] }),
    emptyRegistry,
  );
  expect(cluster).toMatchObject({ name: 'third', formerNames: ['second', 'first'] });
});
