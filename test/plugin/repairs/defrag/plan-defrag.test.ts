/** Tests which members are defragmented, in what order, and when defragmentation is refused. */
import { describe, expect, test } from '@jest/globals';
import * as v from 'valibot';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { plan as planSchema } from '../../../../core/cluster/operation/plan.ts';
import { planDefrag } from '../../../../plugin/repairs/defrag/plan-defrag.ts';
import { review } from '../../../../plugin/safety/review.ts';
import { asText } from '../../../support/local/as-text.ts';
import { failureOf } from '../../../support/local/failures.ts';
import { agentSilent, exits, member, inspected, type Change } from '../../diagnosis/inspections.ts';

const mib = 1024 ** 2;
const names = ['cp1', 'cp2', 'cp3'];
const sized = (at: number, sizeMib: number, inUseMib: number, errors: string[] = []): Change => ({
  member: member(at, names, { dbSizeBytes: sizeMib * mib, dbInUseBytes: inUseMib * mib, errors }),
});
/** Makes cp2 a learner: the other members list it as a learner, and cp2 itself lists no members. */
const learner = (sizeMib: number): Change => ({
  member: { ...member(1, names, { dbSizeBytes: sizeMib * mib, dbInUseBytes: 90 * mib, learner: true }), members: [] },
});
/** cp1 after it has noticed that the others are gone. */
const leaderless: Change = { member: member(0, names, { leader: '0', readMs: undefined }) };
const planned = (changes: readonly (Change | undefined)[], ...requestedNodes: string[]) =>
  planDefrag({ id: 'd-7kq2m', now: new Date(0), by: 'anna@laptop', inspection: inspected(changes), requestedNodes });
/** Lists the planned steps in one line, such as `compact cp1 | defragment cp1 | ...`. */
const steps = (changes: readonly (Change | undefined)[], ...named: string[]) =>
  planned(changes, ...named)
    ?.plan.phases.map((phase) => {
      const [last] = phase.steps.slice(-1);
      return `${last?.does.kind ?? ''} ${last?.node ?? ''}`;
    })
    .join(' | ');
const full = ['memberID:1 alarm:NOSPACE '];

describe('defragment', () => {
  // cp1 is the leader in these cases.
  const cases: readonly [
    what: string,
    changes: readonly (Change | undefined)[],
    named: string[],
    expected: string | undefined,
  ][] = [
    [
      'defragments all fragmented members, the leader last',
      [sized(0, 900, 90), sized(1, 900, 90), sized(2, 900, 90)],
      [],
      'defragment cp2 | defragment cp3 | defragment cp1',
    ],
    [
      'defragments only the fragmented member',
      [sized(0, 100, 99), sized(1, 900, 90), sized(2, 100, 95)],
      [],
      'defragment cp2',
    ],
    ['does nothing if there is little to gain', [sized(0, 100, 99), sized(1, 100, 99), sized(2, 10, 1)], [], undefined],
    [
      'defragments a named member regardless of the gain',
      [sized(0, 100, 99), sized(1, 100, 99), sized(2, 10, 9)],
      ['cp3'],
      'defragment cp3',
    ],
    [
      'at the quota, compacts, defragments all members and clears the alarm',
      [sized(0, 100, 99, full), sized(1, 100, 99), sized(2, 100, 99)],
      [],
      'compact cp2 | defragment cp2 | defragment cp3 | defragment cp1 | disarm cp2',
    ],
    [
      'at the quota, defragments all members even if only one is named',
      [sized(0, 100, 99, full), sized(1, 100, 99), sized(2, 100, 99)],
      ['cp3'],
      'compact cp2 | defragment cp2 | defragment cp3 | defragment cp1 | disarm cp2',
    ],
  ];
  test.each(cases)('%s', (_, changes, named, expected) => {
    expect(steps(changes, ...named)).toBe(expected);
    const plan = planned(changes, ...named)?.plan;
    if (plan !== undefined) expect(v.is(planSchema, plan)).toBe(true);
  });

  test('includes all nodes even if only one is named, to block other operations', () => {
    expect(planned([], 'cp2')?.plan).toMatchObject({ title: 'defragment cp2', nodes: names });
    const open = { openOperation: { id: 'c-1', title: 't', by: 'b', undoing: false } };
    expect(() => planned([open], 'cp2')).toThrow(expect.objectContaining({ reason: 'operation-open', exit: 5 }));
  });

  test('names a member whose agent does not answer', () => {
    const all = inspected();
    const inspection = { ...all, respondingNodes: all.respondingNodes.slice(1) };
    const { warnings } =
      planDefrag({ id: 'd-1', now: new Date(), by: 'test', inspection, requestedNodes: ['cp2'] }) ?? {};
    expect(asText(warnings)).toEqual([expect.stringMatching(/^cp1 is left out/)]);
  });

  test('skips a learner, with a warning', () => {
    const { plan, warnings } = planned([sized(0, 900, 90, full), learner(900), sized(2, 900, 90)]) ?? {};
    expect(plan?.phases.map(({ steps: [first] }) => first?.node)).toEqual(['cp3', 'cp3', 'cp1', 'cp3']);
    expect(asText(warnings)).toEqual([expect.stringMatching(/^cp2 is left out.*kubectl etcd member promote cp2$/)]);
  });

  test.each([
    ['warns', '3.5.0', 1],
    ['warns', '3.5.5', 1],
    ['does not warn', '3.5.6', 0],
    ['does not warn', '3.5.16', 0],
    ['does not warn', '3.4.5', 0],
  ])('%s that etcd %s can apply entries twice', (_, version, count) => {
    const { warnings = [] } = planned([{ member: member(0, names, { version }) }], 'cp1') ?? {};
    expect(warnings).toHaveLength(count);
    for (const warning of warnings) {
      expect(asText(warning)).toMatch(/^etcd 3\.5\.\d on cp1: .*upgrade.*kubectl etcd doctor/);
    }
  });

  test('waits for all members to serve before each defragmentation', () => {
    const { plan } = planned([sized(0, 900, 90), sized(1, 900, 90), sized(2, 900, 90)]) ?? {};
    for (const {
      steps: [first],
    } of plan?.phases ?? []) {
      expect(first?.does).toMatchObject({
        kind: 'settle',
        endpoints: [{ name: 'cp1' }, { name: 'cp2' }, { name: 'cp3' }],
      });
    }
  });

  test("doesn't wait for a member that is down in a five-member cluster", () => {
    const names = ['cp1', 'cp2', 'cp3', 'cp4', 'cp5'];
    const changes = names.map((_, at): Change => (at === 4 ? exits('x') : { member: member(at, names) }));
    const [first] = planned(changes, 'cp2')?.plan.phases[0]?.steps ?? [];
    expect(first?.does.kind === 'settle' && first.does.endpoints.map(({ name }) => name)).toEqual(names.slice(0, 4));
  });

  const refusals: readonly [what: string, changes: readonly (Change | undefined)[], named: string[], reason: string][] =
    [
      [
        'pausing another member would lose quorum',
        [sized(0, 900, 90), undefined, exits('x')],
        [],
        'no-member-to-spare',
      ],
      ['there is no quorum', [leaderless, exits('x'), exits('x')], [], 'quorum-lost'],
      ['the named node is unknown', [], ['cp9'], 'unknown-node'],
      ['the named member is a learner', [undefined, learner(900)], ['cp2'], 'learner-not-defragmented'],
      [
        'a learner at its quota would raise the alarm again',
        [sized(0, 2048, 90, full), learner(2040), sized(2, 2048, 90)],
        [],
        'learner-not-defragmented',
      ],
      ['no agent answers', [agentSilent, agentSilent, agentSilent], [], 'quorum-lost'],
    ];
  test.each(refusals)('refuses if %s', (_, changes, named, reason) => {
    let error: unknown;
    try {
      planned(changes, ...named);
    } catch (failure) {
      error = failure;
    }
    expect(error instanceof Failure && error.reason).toBe(reason);
  });
});

test('refuses to defragment a damaged member, but not the others', () => {
  const damage = { foundAt: '2026-11-21T10:00:00Z', why: 'page 7' };
  const backups = {
    node: 'cp2',
    now: damage.foundAt,
    schedules: [],
    runs: [],
    underWay: [],
    reading: [],
    unreadable: [],
    damage,
  };
  const inspection = inspected([], { ofNodes: [{}, { backups }] });
  const plan = (...requestedNodes: string[]) => {
    const made = planDefrag({ id: 'd-7kq2m', now: new Date(0), by: 'anna@laptop', inspection, requestedNodes });
    return made && review(made.plan, inspection);
  };
  expect(() => plan('cp2')).toThrow('the database on cp2 is damaged');
  expect(plan('cp3')?.plan.phases).toHaveLength(1);
});

describe('with only cp1 in --endpoints', () => {
  const health = {
    up: { isHealthy: true },
    down: { isHealthy: false },
    unknown: { isHealthy: false, isUnreached: true },
  };
  const planFor = (states: readonly (keyof typeof health)[], needsKnownQuorum = false, change = sized(0, 900, 90)) => {
    const cluster = inspected([change, undefined, undefined]);
    const members = cluster.members.map((each) =>
      each.name === 'cp1' ? each : { ...each, status: undefined, isUnreached: true },
    );
    const otherMembers = members
      .slice(1)
      .map(({ id, name, peerUrls, clientUrls, learner }, index) => ({
        id,
        name,
        peerUrls,
        clientUrls,
        learner,
        ...health[states[index] ?? 'up'],
      }));
    const inspection = { ...cluster, members, aliveVoters: 1 };
    const origin = { id: 'd-7kq2m', now: new Date(0), by: 'anna@laptop' };
    return planDefrag({ ...origin, inspection, requestedNodes: ['cp1'], otherMembers, needsKnownQuorum });
  };

  test('suggests --cluster for another member, but not for an unknown name', () => {
    const cluster = inspected([]);
    const members = cluster.members.map((each) => ({ ...each, isUnreached: each.name !== 'cp1' }));
    const inspection = { ...cluster, members, nodes: cluster.nodes.slice(0, 1) };
    const adviceFor = (node: string) =>
      failureOf(() => planDefrag({ id: 'd-7kq2m', now: new Date(0), by: 'anna', inspection, requestedNodes: [node] }))
        .next;
    expect(adviceFor('cp2')).toContain('--cluster');
    expect(adviceFor('cp9')).toBe('use one of: cp1');
  });

  test('goes ahead if the others are healthy, and refuses if one is down', () => {
    expect(planFor(['up', 'up'], true)?.warnings).toEqual([]);
    expect(() => planFor(['up', 'down'])).toThrow('cp3 does not answer: pausing one more would lose quorum');
  });

  test('warns about a member of unknown health, or refuses if the plan is not shown', () => {
    expect(planFor(['up', 'unknown'])?.warnings).toEqual([expect.stringContaining('the health of cp3 is unknown')]);
    expect(() => planFor(['up', 'unknown'], true)).toThrow('cannot tell whether');
  });

  test("warns if the member's metrics can't be read", () => {
    const { warnings } = planFor(['up', 'up'], false, { member: { ...member(0, names), hasNoMetrics: true } }) ?? {};
    expect(warnings).toEqual([expect.stringContaining('the metrics of cp1 cannot be read')]);
  });
});
