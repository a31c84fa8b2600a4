/** Tests whether a member can be removed, and with which phases. */
import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { checkRemove, planRemove, buildRemovalPhases } from '../../../../plugin/repairs/member/plan-remove.ts';
import { nodeStateOf } from '../restore/facts.ts';
import { inspectionOf, memberOf, type ClusterSetup } from './inspections.ts';

function outcome(cluster: ClusterSetup, target: string): string {
  try {
    const checked = checkRemove(target, inspectionOf(cluster));
    return buildRemovalPhases('m-23456', checked)
      .map(({ name, steps }) => `${name}@${[...new Set(steps.map(({ node }) => node))].join('+')}`)
      .join(' ');
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return `${error.reason} ${error.exit}`;
  }
}

/** A one-member cluster, plus a node that may have data. */
function alone(hasMember: boolean): ClusterSetup {
  const { places } = nodeStateOf('cp2');
  if (places === undefined) throw new Error('no places');
  return { nodes: 2, standings: { cp2: 'unlisted' }, nodeStates: { cp2: { places: { ...places, hasMember } } } };
}

test('explains how to replace the only member', () => {
  expect(() => checkRemove('cp1', inspectionOf({ nodes: 1 }))).toThrow(
    expect.objectContaining({
      next: expect.stringMatching(/member add NEW; then: kubectl etcd member remove cp1$/) as unknown,
    }),
  );
});

describe('removing a member', () => {
  test.each<[what: string, target: string, cluster: ClusterSetup, outcome: string]>([
    ['removes one of three healthy members', 'cp3', {}, 'settle@cp1 stop@cp3 set-aside@cp3 remove@cp1'],
    ['accepts a member ID', 'a003', {}, 'settle@cp1 stop@cp3 set-aside@cp3 remove@cp1'],
    ['removes the leader through another node', 'cp1', {}, 'settle@cp2 stop@cp1 set-aside@cp1 remove@cp2'],
    ['removes a member whose machine is gone', 'cp3', { standings: { cp3: 'off' } }, 'remove@cp1'],
    ['removes a member that never started', 'a004', { more: [memberOf('cp4', 'unstarted')] }, 'remove@cp1'],
    [
      'removes one of two members from the cluster before stopping it',
      'cp2',
      { nodes: 2 },
      'remove@cp1 stop@cp2 set-aside@cp2',
    ],
    [
      'removes one of two lost members out of five',
      'cp4',
      { nodes: 5, standings: { cp4: 'off', cp5: 'off' } },
      'remove@cp1',
    ],
    [
      'refuses to remove a healthy member while two of five are gone',
      'cp3',
      { nodes: 5, standings: { cp4: 'off', cp5: 'off' } },
      'would-lose-quorum 5',
    ],
    ['refuses without a quorum', 'cp3', { standings: { cp2: 'down', cp3: 'down' } }, 'no-quorum 5'],
    [
      'skips the quorum recheck for a learner',
      'cp3',
      { standings: { cp3: 'learner' } },
      'stop@cp3 set-aside@cp3 remove@cp1',
    ],
    ['refuses to remove the only member', 'cp1', { nodes: 1 }, 'only-member 5'],
    ['refuses to remove the only member, even if there is an empty node', 'cp1', alone(false), 'only-member 5'],
    ['refuses to remove the only listed member while another node has data', 'cp1', alone(true), 'no-quorum 5'],
    ['refuses an unknown member', 'cp9', {}, 'no-member-here 2'],
    [
      'refuses while an operation is open',
      'cp3',
      { nodeStates: { cp1: { openOperation: 'r-23456' } } },
      'operation-open 5',
    ],
  ])('%s', (_, target, cluster, expected) => {
    expect(outcome(cluster, target)).toBe(expected);
  });

  test('gives the reason for each unhealthy member when too few would remain', () => {
    const inspection = inspectionOf({ nodes: 5, standings: { cp4: 'off', cp5: 'down' } });
    expect(() => checkRemove('cp3', inspection)).toThrow(
      expect.objectContaining({
        why: 'that would leave 2 healthy members of 4, and a quorum needs 3\ncp4: connection refused\ncp5: connection refused',
        next: 'nothing was touched; if the unhealthy members are only busy, run this again; otherwise bring back or remove cp4, cp5 first',
      }),
    );
  });

  describe('when two members are listed for the same node', () => {
    const raft = { clusterId: 'c0ffee', memberId: 'a003', revision: 1, source: 'live' as const };
    const runs: ClusterSetup = { nodeStates: { cp3: { raft: { ...raft, commitIndex: 1, appliedIndex: 1 } } } };
    const byHand = { ...memberOf('cp3', 'unstarted'), id: 'a009', peerUrls: ['http://10.0.0.3:2380'] };
    const before = { ...memberOf('cp3', 'down'), id: 'a009', peerUrls: ['https://10.0.0.33:2380'], clientUrls: [] };
    test.each<[what: string, target: string, cluster: ClusterSetup, outcome: string]>([
      [
        "removes a learner with a wrong address without stopping the node's running etcd",
        'a009',
        { ...runs, more: [byHand] },
        'remove@cp1',
      ],
      [
        "removes the previous machine's member without stopping the node's running etcd",
        'a009',
        { ...runs, more: [before] },
        'remove@cp1',
      ],
      [
        "doesn't stop the node's etcd if it is unclear which of the two members is running",
        'a009',
        { more: [before] },
        'remove@cp1',
      ],
      [
        "stops the node's etcd if the removed member is the running member",
        'a003',
        { ...runs, more: [byHand] },
        'settle@cp1 stop@cp3 set-aside@cp3 remove@cp1',
      ],
    ])('%s', (_, target, cluster, expected) => {
      expect(outcome(cluster, target)).toBe(expected);
    });

    test("doesn't tell the user to keep the node off after removing the stale member", () => {
      expect(checkRemove('a009', inspectionOf({ ...runs, more: [before] })).warnings).toEqual([]);
    });
  });

  test('warns about an even number of members', () => {
    expect(checkRemove('cp3', inspectionOf()).warnings).toEqual([
      'the remaining 2 members are no safer than 1: both tolerate 0 failures',
    ]);
    expect(checkRemove('cp4', inspectionOf({ nodes: 4 })).warnings).toEqual([]);
  });

  test('can be rolled back until the member leaves', () => {
    const phases = buildRemovalPhases('m-23456', checkRemove('cp3', inspectionOf()));
    expect(phases.filter(({ servesNewData }) => servesNewData === true).map(({ name }) => name)).toEqual(['remove']);
  });

  test('checks again that the remaining voters are healthy before stopping anything', () => {
    const five: ClusterSetup = { nodes: 5, standings: { cp5: 'off' } };
    const phases = buildRemovalPhases('m-23456', checkRemove('cp4', inspectionOf(five)));
    expect(phases.map(({ name, touches }) => [name, touches])).toEqual([
      ['settle', undefined],
      ...['stop', 'set-aside', 'remove'].map((name) => [name, true]),
    ]);
    const [asked] = phases.flatMap(({ steps }) => steps).map(({ does }) => does);
    expect(asked?.kind === 'settle' && asked.endpoints.map(({ name }) => name)).toEqual(['cp1', 'cp2', 'cp3']);
  });

  test('requires an unchanged member list and healthy remaining voters until the removal', () => {
    const five: ClusterSetup = { nodes: 5, standings: { cp5: 'off' } };
    const inspection = inspectionOf(five);
    const facts = { id: 'm-23456', by: 'anna', cluster: { name: 'prod' }, now: new Date(), inspection };
    const { phases } = planRemove('cp4', { ...facts, checkResult: checkRemove('cp4', inspection) });
    const before = phases.slice(1, phases.findIndex(({ name }) => name === 'remove') + 1);
    expect(before.map(({ name }) => name)).toEqual(['stop', 'set-aside', 'remove']);
    for (const { assumes = [] } of before) {
      const found = assumes.map(({ assumes: each }) => each);
      const members = found.find(({ that }) => that === 'members');
      expect(members).toMatchObject({ leaving: ['a004'], members: { length: 5 } });
      const serving = found.find(({ that }) => that === 'serving');
      expect(serving).toMatchObject({ endpoints: ['cp1', 'cp2', 'cp3'].map((name) => ({ name })) });
      expect(assumes.find(({ assumes: each }) => each === serving)?.node).not.toBe('cp4');
    }
  });
});

test('watches a removed member only if it could not be stopped', () => {
  const fenceIn = (setup: ClusterSetup, isExpectedBack?: boolean) => {
    const inspection = inspectionOf(setup);
    const origin = { id: 'm-23456', now: new Date(), by: 'anna', cluster: inspection.identity, isExpectedBack };
    const { phases } = planRemove('cp3', { ...origin, inspection, checkResult: checkRemove('cp3', inspection) });
    return phases.find(({ name }) => name === 'fence')?.steps;
  };
  expect(fenceIn({ standings: { cp3: 'off' } })).toMatchObject([{ does: { nodes: [], watch: [{ id: 'a003' }] } }]);
  expect(fenceIn({})).toBeUndefined();
  expect(fenceIn({ standings: { cp3: 'off' } })).not.toHaveProperty('0.does.watch.0.isExpectedBack');
  expect(fenceIn({ standings: { cp3: 'off' } }, true)).toHaveProperty('0.does.watch.0.isExpectedBack', true);
});
