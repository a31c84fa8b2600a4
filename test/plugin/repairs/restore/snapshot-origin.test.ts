import { describe, expect, test } from '@jest/globals';
import type { ClusterIdentifiers } from '../../../../core/base/protocol/cluster-identifiers.ts';
import type { DatabaseContents } from '../../../../core/base/protocol/found-backups.ts';
import {
  snapshotOriginWarning,
  snapshotOriginRefusals,
  identifySnapshotCluster,
  type ClusterIdentityEvidence,
} from '../../../../plugin/snapshot-source/snapshot-origin.ts';
import { manifestOf, prod, snapshotWith, test7 } from './facts.ts';

const snapshot = snapshotWith({ clusterUid: prod.uid, authorities: ['prod-ca'], manifest: undefined });
const late: ClusterIdentityEvidence = {
  cluster: { name: 'kubernetes', uid: undefined },
  snapshot,
  differentCluster: undefined,
};
const files = (uid: string | undefined, ...authorities: string[]): ClusterIdentifiers => ({ uid, authorities });
const reasons = (more: Partial<ClusterIdentityEvidence>) =>
  snapshotOriginRefusals({ ...late, ...more }).map(({ reason }) => reason);

describe("when the cluster's UID is unknown", () => {
  test.each<[whose: string, when: string, marks: ClusterIdentifiers[]]>([
    ['ours', "a node's files have its UID", [files(undefined), files(prod.uid)]],
    ['ours', 'the UID matches and the CA was replaced', [files(prod.uid, 'new-ca')]],
    ['ours', 'one node was wiped and started its own cluster', [files(test7.uid), files(prod.uid)]],
    ['ours', 'the UID is lost and the CA matches', [files(undefined, 'prod-ca')]],
    ['another', 'the files have another UID', [files(test7.uid)]],
    ['another', 'the UID is lost and the CA differs', [files(undefined, 'test-ca')]],
    ['unknown', 'the CA matches and the UID differs', [files(test7.uid, 'prod-ca')]],
    ['unknown', 'the nodes have neither', [files(undefined)]],
    ['unknown', 'the agents are too old to tell', []],
  ])('the snapshot is %s if %s', (whose, _when, nodeIdentifiers) => {
    expect(identifySnapshotCluster({ ...late, nodeIdentifiers }).owner).toBe(whose);
  });

  test("a name counts only if it isn't the default, and the files don't contradict it", () => {
    const named = (name: string, nodeIdentifiers: ClusterIdentifiers[] = []) =>
      identifySnapshotCluster({
        cluster: { name, uid: undefined },
        snapshot: { ...snapshot, manifest: manifestOf({ name, uid: prod.uid }) },
        nodeIdentifiers,
      }).owner;
    expect([named('prod'), named('kubernetes'), named('prod', [files(test7.uid)])]).toEqual([
      'ours',
      'unknown',
      'another',
    ]);
  });

  test('a snapshot of unknown origin is left to a person, and refused in a script', () => {
    expect(reasons({ canAsk: true })).toEqual([]);
    expect(snapshotOriginWarning(late)).toMatch(/^it is unknown whether/);
    const [refused] = snapshotOriginRefusals(late);
    expect(refused).toMatchObject({ reason: 'snapshot-cluster-unknown', exit: 5 });
    expect(refused?.message).not.toContain('another cluster');
    expect(refused?.next).toContain(`--different-cluster ${prod.uid}`);
    expect(reasons({ differentCluster: prod.uid })).toEqual([]);
    expect(reasons({ differentCluster: 'typo', canAsk: true })).toEqual(['snapshot-cluster-unknown']);
  });

  test("a snapshot that was just made from the nodes' data needs no proof", () => {
    expect(reasons({ isFromNodes: true })).toEqual([]);
  });

  test('--different-cluster, which earlier versions required here, is still accepted', () => {
    expect(reasons({ nodeIdentifiers: [files(prod.uid)], differentCluster: prod.uid })).toEqual([]);
  });
});

test.each<[evidence: string, origins: Partial<ClusterIdentityEvidence>]>([
  ['like the cluster', { cluster: prod }],
  ['its manifest has', { cluster: prod, snapshot: { ...snapshot, clusterUid: undefined, manifest: manifestOf(prod) } }],
  ["like etcd's files", { nodeIdentifiers: [files(prod.uid)] }],
  ['Kubernetes CA', { nodeIdentifiers: [files(undefined, 'prod-ca')] }],
  ['just made', { isFromNodes: true }],
  [
    'its manifest names',
    { cluster: { ...prod, uid: undefined }, snapshot: { ...snapshot, manifest: manifestOf(prod) } },
  ],
])('names its evidence: %s', (evidence, origins) => {
  expect(identifySnapshotCluster({ ...late, ...origins })).toEqual({
    owner: 'ours',
    because: expect.stringContaining(evidence),
  });
});

describe('a snapshot without a UID', () => {
  const bare = { ...snapshot, clusterUid: undefined };
  const manifest = { ...manifestOf(prod), cluster: { name: prod.name, etcdClusterId: '0' } };

  test.each([
    ['has no manifest', bare],
    ['was imported or salvaged for this cluster', { ...bare, manifest }],
  ])('is of unknown origin if it %s, but scripts may still restore it', (_what, given) => {
    expect(snapshotOriginWarning({ ...late, cluster: prod, snapshot: given })).toMatch(/^it is unknown whether/);
    expect(reasons({ cluster: prod, snapshot: given })).toEqual([]);
  });

  test("isn't called another cluster's only because late agents have the default name", () => {
    const named = { snapshot: { ...bare, manifest } };
    expect(reasons(named)).toEqual(['snapshot-cluster-unknown']);
    expect(reasons({ ...named, canAsk: true })).toEqual([]);
    expect(reasons({ ...named, cluster: test7, canAsk: true })).toEqual(['different-cluster']);
  });
});

test("the same CA doesn't override a known UID, but the refusal mentions it", () => {
  const [refused] = snapshotOriginRefusals({
    ...late,
    cluster: test7,
    nodeIdentifiers: [files(test7.uid, 'prod-ca')],
    canAsk: true,
  });
  expect(refused?.reason).toBe('different-cluster');
  expect(refused?.why).toContain('started empty');
});

test.each<[contents: DatabaseContents, target: string, more: Partial<ClusterIdentityEvidence>, isRefused: boolean]>([
  ['nothing', 'any etcd', {}, true],
  ['events', 'a cluster with a UID', { cluster: prod }, true],
  ['other', 'nodes that have only their CA left', { nodeIdentifiers: [files(undefined, 'prod-ca')] }, true],
  ['objects', 'data with a kube-system namespace', { nodeIdentifiers: [files(prod.uid)] }, true],
  ['other', 'an etcd without Kubernetes', { nodeIdentifiers: [files(undefined)] }, false],
  ['cluster', 'a cluster, if its namespaces are encrypted', { cluster: prod }, false],
])('decides whether a snapshot that holds %s needs consent to replace %s', (contents, _, more, isRefused) => {
  const given = { ...more, canAsk: true, snapshot: { ...snapshot, clusterUid: undefined, contents } };
  expect(reasons(given)).toEqual(isRefused ? ['snapshot-not-kubernetes'] : []);
  expect(reasons({ ...given, allowNonKubernetes: true })).toEqual([]);
});

describe("a snapshot with this cluster's UID and another name", () => {
  const peerUrls = ['https://10.0.0.1:2380'];
  const savedAs = (name: string, { isEarly = false, isHere = false, names = [prod.name] } = {}) => {
    const members = [
      { id: '1', name: 'cp1', peerUrls: isHere ? peerUrls : ['https://10.9.0.1:2380'], clientUrls: [], learner: false },
    ];
    const manifest = { ...manifestOf({ name, uid: prod.uid }), members };
    const namingHistory = { names, sinceMs: Date.parse(manifest.time) + (isEarly ? 1 : -1) };
    return { cluster: prod, snapshot: { ...snapshot, manifest }, namingHistory, peerUrls };
  };
  const beforeOutage = savedAs('old', { isEarly: true });

  test.each<[whose: string, when: string, evidence: Partial<ClusterIdentityEvidence>]>([
    ['another', 'staging saved it', savedAs('staging')],
    ['ours', 'the cluster was renamed', savedAs('old', { names: ['old'] })],
    ['ours', "it has kubeadm's default name", savedAs('kubernetes')],
    ['ours', 'these members saved it before the install', savedAs('context', { isEarly: true, isHere: true })],
    ['ours', 'the agents know no name', { ...savedAs('old'), cluster: { ...prod, name: 'kubernetes' } }],
    [
      'ours',
      'the agents arrived in the outage',
      { ...beforeOutage, cluster: { ...prod, uid: undefined }, nodeIdentifiers: [files(prod.uid)] },
    ],
    ['unknown', 'other members saved it before the install', savedAs('staging', { isEarly: true })],
    ['unknown', 'a clone with the same addresses may have saved it', savedAs('staging', { isHere: true })],
  ])('is %s if %s', (whose, _when, evidence) => {
    expect(identifySnapshotCluster({ ...late, ...evidence }).owner).toBe(whose);
  });

  test('needs --different-cluster, even at a terminal', () => {
    expect(reasons({ ...savedAs('staging'), canAsk: true })).toEqual(['different-cluster']);
    expect(reasons({ ...savedAs('staging'), differentCluster: 'staging' })).toEqual([]);
  });
});
