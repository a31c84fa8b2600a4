/** Tests whether a node can rejoin, and with which phases. */
import { describe, expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import type { PeerProbe } from '../../../../core/base/protocol/node-data.ts';
import { clusterOf } from '../../../../plugin/cluster/cluster.ts';
import { checkRejoin } from '../../../../plugin/repairs/member/check-rejoin.ts';
import { buildRejoinPhases } from '../../../../plugin/repairs/member/plan-rejoin.ts';
import { details } from '../../diagnosis/inspections.ts';
import { nodeStateOf, readyOf } from '../restore/facts.ts';
import { inspectionOf, memberOf, raftOf, type ClusterSetup } from './inspections.ts';
import { shown } from './join-plans.ts';

const gib = 1024 ** 3;

const outcome = (cluster: ClusterSetup, target = 'cp3') =>
  shown(() => {
    const { planInput } = checkRejoin(target, inspectionOf(cluster));
    return { phases: buildRejoinPhases({ ...planInput, id: 'j-23456', by: 'anna@laptop' }) };
  });

const back = 'start-etcd@cp3 catch-up@cp3 promote@cp1 start-control-plane@cp3';
const usual = `stop@cp3 set-aside@cp3 remove@cp1 add@cp1 ${back}`;
const notListed = `stop@cp3 set-aside@cp3 add@cp1 ${back}`;

describe('rejoining a node', () => {
  test.each<[what: string, cluster: ClusterSetup, phases: string]>([
    ['removes and re-adds the member if its etcd is down', { standings: { cp3: 'down' } }, usual],
    ['removes and re-adds a running member whose data is suspect', {}, usual],
    ['changes the membership through another node if the member is the leader', { leader: 'cp3' }, usual],
    ['skips the removal if the node is not in the member list', { standings: { cp3: 'unlisted' } }, notListed],
    ['replaces the unstarted member left by an abandoned join', { standings: { cp3: 'unstarted' } }, usual],
    ['removes and re-adds a learner', { standings: { cp3: 'learner' } }, usual],
    [
      "lifts a fence once the node's data has been set aside",
      { standings: { cp3: 'unlisted' }, nodeStates: { cp3: { fencedBy: 'r-7kq2m' } } },
      `stop@cp3 set-aside@cp3 lift-fence@cp3 add@cp1 ${back}`,
    ],
    [
      'removes one of two healthy members before stopping it',
      { nodes: 2 },
      'remove@cp1 stop@cp2 set-aside@cp2 add@cp1 start-etcd@cp2 catch-up@cp2 promote@cp1 start-control-plane@cp2',
    ],
    [
      'proceeds with another of five members down if the etcd version still allows adding a member',
      { nodes: 5, standings: { cp3: 'down', cp5: 'down' }, version: '3.5.30' },
      usual,
    ],
    [
      'replaces a member that has formed its own cluster',
      { memberLists: { cp3: { etcdClusterId: 'dead', members: [memberOf('cp3')] } }, standings: { cp3: 'well' } },
      usual,
    ],
  ])('%s', (_, cluster, phases) => {
    expect(outcome(cluster, cluster.nodes === 2 ? 'cp2' : 'cp3')).toBe(phases);
  });

  test.each<[what: string, cluster: ClusterSetup, reason: string]>([
    ['another member is down too, so there is no quorum', { standings: { cp2: 'down', cp3: 'down' } }, 'no-quorum'],
    [
      'another of five members is down, and the etcd version would refuse to add a member',
      { nodes: 5, standings: { cp5: 'down' } },
      'another-member-down',
    ],
    [
      'another member is down, and adding a member would lose quorum',
      { nodes: 4, standings: { cp3: 'unlisted', cp4: 'down' }, version: '3.7.1' },
      'another-member-down',
    ],
    ['the node has the only healthy member of two', { nodes: 2, standings: { cp1: 'down' } }, 'no-quorum'],
    ["the node's agent does not answer", { standings: { cp3: 'off' } }, 'node-not-reached'],
    ['there is already a learner', { more: [memberOf('cp4', 'unstarted')] }, 'learner-left'],
    [
      "the node's data is from a larger cluster, so the running one may have started empty",
      {
        standings: { cp2: 'unlisted', cp3: 'unlisted' },
        nodeStates: { cp3: { raft: { ...raftOf('cp3'), clusterId: 'real' } } },
      },
      'larger-cluster',
    ],
    ['another operation is open', { nodeStates: { cp2: { openOperation: 'r-23456' } } }, 'operation-open'],
    [
      "the node's certificate has expired",
      { nodeStates: { cp3: { obstacles: [{ reason: 'certificate-expired', what: 'it has expired' }] } } },
      'certificate-expired',
    ],
    [
      '--wal-dir is a mount point, which etcd would empty',
      { nodeStates: { cp3: { places: { ...placesWith(20 * gib), walDir: '/wal', walIsMounted: true } } } },
      'wal-dir-mounted',
    ],
    [
      'the other members form two different clusters',
      { memberLists: { cp2: { etcdClusterId: 'dead' } } },
      'two-clusters',
    ],
  ])('is refused when %s', (_, cluster, reason) => {
    expect(outcome(cluster, cluster.nodes === 2 ? 'cp2' : 'cp3')).toBe(reason);
  });

  test.each<[what: string, cluster: ClusterSetup, next: string]>([
    [
      'another of five members was wiped and started its own cluster',
      { nodes: 5, memberLists: { cp5: { etcdClusterId: 'dead', members: [memberOf('cp5')] } } },
      'if cp5 lost its data and started over: try again with --wiped cp5',
    ],
    [
      'two of five members are down, and each blocks the rejoin of the other',
      { nodes: 5, standings: { cp3: 'down', cp5: 'down' } },
      'remove that member first: kubectl etcd member remove a005; add it again after this join: kubectl etcd member add cp5',
    ],
  ])('suggests a fix when %s', (_, cluster, next) => {
    expect(() => checkRejoin('cp3', inspectionOf(cluster))).toThrow(
      expect.objectContaining({ next: expect.stringContaining(next) as unknown }),
    );
  });

  test('warns about etcd versions that may fail to restart after a member leaves', () => {
    const { warnings, planInput } = checkRejoin('cp3', inspectionOf({ standings: { cp3: 'down' }, version: '3.6.2' }));
    expect(warnings).toEqual([expect.stringMatching(/^etcd on cp1 \(3\.6\.2\), cp2 .*upgrade it to 3\.6\.4/)]);
    expect(planInput.asLearner).toBe(false);
  });

  test('is refused for the only member', () => {
    expect(outcome({ nodes: 1 }, 'cp1')).toBe('only-member');
  });
});

describe('a voter that serves, but whose listed peer URL is dead', () => {
  const [listed, moved] = ['https://10.0.0.2:2380', 'https://10.0.9.2:2380'];
  const refused = { url: listed, result: 'closed', why: 'the connection is refused' } as const;

  /** cp3 is down, cp1 leads, and `from` can't dial cp2. */
  function cutOff(
    from: string,
    { hasMoved = false, ...cluster }: ClusterSetup & { hasMoved?: boolean } = {},
  ): ClusterSetup {
    const members = Array.from({ length: cluster.nodes ?? 3 }, (_, at) => memberOf(`cp${at + 1}`));
    const stateOf = (node: string, peers: PeerProbe[]): Partial<NodeState> => ({
      members,
      raft: raftOf(node),
      data: { setAside: [], listenPeerUrls: [], peers },
    });
    const cp2 = {
      ...stateOf('cp2', [{ url: hasMoved ? moved : listed, result: 'answers' }]),
      etcd: { ...readyOf(nodeStateOf('cp2')).etcd, peerUrls: [hasMoved ? moved : listed] },
    };
    const nodeStates = { cp1: stateOf('cp1', []), cp2, [from]: stateOf(from, [refused]) };
    return { standings: { cp3: 'down' }, nodeStates, ...cluster };
  }

  test.each<[what: string, cluster: ClusterSetup, result: string]>([
    ['blocks a rejoin', cutOff('cp1'), 'peer-unreachable'],
    ['blocks a new member', cutOff('cp1', { standings: { cp3: 'unlisted' } }), 'peer-unreachable'],
    ['blocks a rejoin among five on an older etcd', cutOff('cp1', { nodes: 5 }), 'peer-unreachable'],
    ['blocks a newer etcd that would lack a quorum', cutOff('cp1', { version: '3.5.30' }), 'peer-unreachable'],
    ["doesn't block a newer etcd that keeps a quorum", cutOff('cp1', { nodes: 5, version: '3.5.30' }), usual],
    ["doesn't block a request through a member that reaches it", cutOff('cp4', { nodes: 5 }), usual],
  ])('%s', (_, cluster, result) => {
    expect(outcome(cluster)).toBe(result);
  });

  test.each([
    ['readdress if it listens at a new address', true, 'kubectl etcd readdress'],
    ['a look at the firewall otherwise', false, 'no firewall blocks it'],
  ])('needs %s', (_, hasMoved, next) => {
    expect(() => checkRejoin('cp3', inspectionOf(cutOff('cp1', { hasMoved })))).toThrow(
      expect.objectContaining({ node: 'cp2', next: expect.stringContaining(next) as unknown }),
    );
  });
});

describe('the phases of a rejoin', () => {
  const { planInput } = checkRejoin('cp3', inspectionOf({ standings: { cp3: 'down' } }));
  const phases = buildRejoinPhases({ ...planInput, id: 'j-23456', by: 'anna@laptop', suffix: '-cp3' });
  const steps = phases.flatMap((phase) => phase.steps);

  test("have unique step IDs, even alongside another node's phases", () => {
    const others = buildRejoinPhases({ ...planInput, id: 'j-23456', by: 'anna@laptop', suffix: '-cp2' });
    const ids = [...phases, ...others].flatMap((phase) => phase.steps.map(({ id }) => id));
    expect(new Set(ids).size).toBe(ids.length);
  });

  test("are all marked as changing the node, and can't be rolled back once the old member has left", () => {
    expect(phases.every(({ touches }) => touches === true)).toBe(true);
    expect(phases.filter(({ servesNewData }) => servesNewData !== true).map(({ name }) => name)).toEqual([
      'stop-cp3',
      'set-aside-cp3',
    ]);
  });

  test('give etcd the exact member list, and never let it start its own cluster', () => {
    const start = steps.find(({ id }) => id === 'start-etcd-cp3.cp3.start')?.does;
    expect(start).toMatchObject({
      etcdFlags: {
        'initial-cluster': 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380,cp3=https://10.0.0.3:2380',
        'initial-cluster-state': 'existing',
        'force-new-cluster': null,
      },
    });
  });

  test("don't let a rollback start an etcd that has --force-new-cluster", () => {
    const { etcd } = nodeStateOf('cp3');
    const forced = etcd && { etcd: { ...etcd, initial: { ...etcd.initial, forcesNewCluster: true } } };
    const inspection = inspectionOf({ standings: { cp3: 'down' }, nodeStates: { cp3: { ...forced } } });
    const stop = buildRejoinPhases({ ...checkRejoin('cp3', inspection).planInput, id: 'j-23456', by: 'a' })[0];
    expect(stop?.steps.map(({ does }) => does.kind === 'stop' && does.startsAgain)).toEqual([true, false]);
  });

  test("don't let a rollback start an etcd without data", () => {
    const inspection = inspectionOf({
      standings: { cp3: 'down' },
      nodeStates: { cp3: { places: { ...placesWith(20 * gib), hasMember: false } } },
    });
    const stop = buildRejoinPhases({ ...checkRejoin('cp3', inspection).planInput, id: 'j-23456', by: 'a' })[0];
    expect(stop?.steps.map(({ does }) => does.kind === 'stop' && does.startsAgain)).toEqual([false, false]);
  });
});

test('says that a running member seems healthy, unless its database is known to be damaged', () => {
  const warningsOf = (cluster: ClusterSetup) => checkRejoin('cp3', inspectionOf(cluster)).warnings.join('\n');
  const damage = { foundAt: '2026-11-21T10:15:00Z', why: 'page 7' };
  expect(warningsOf({})).toContain('seems healthy');
  expect(warningsOf({ nodeStates: { cp3: { damage } } })).not.toContain('seems healthy');
});

test.each([
  ['cp3', false],
  ['cp2', true],
])('with other data on cp3, says that %s seems healthy: %s', (target, seemsHealthy) => {
  const cluster = inspectionOf({});
  const nodes = cluster.nodes.map((node, at) => ({
    ...node,
    details: details(at),
    hash: { hash: node.name === 'cp3' ? 7 : 8, revision: 90, compactRevision: -1 },
  }));
  const { warnings } = checkRejoin(target, {
    ...cluster,
    respondingNodes: clusterOf({ ...cluster, nodes }).respondingNodes,
  });
  expect(warnings.join().includes('seems healthy')).toBe(seemsHealthy);
});

test("doesn't say that a member seems healthy after a diagnosis has found a fault in it", () => {
  expect(checkRejoin('cp3', inspectionOf({}), { replaces: 'own', isFaulty: true }).warnings).toEqual([]);
});

function placesWith(freeBytes: number) {
  return {
    dataDir: '/var/lib/etcd',
    besideData: '/var/lib/etcd-kubectl-etcd',
    usedBytes: gib,
    freeBytes,
    stateFreeBytes: 20 * gib,
    oneFileSystem: true,
    hasMember: true,
  };
}
