/** Tests the diagnosis of data that a reboot erases, of an emptied cluster, and of a lost /etc/kubernetes. */
import { describe, expect, test } from '@jest/globals';
import type { NodeData } from '../../../core/base/protocol/node-data.ts';
import { type Cluster, clusterOf, type InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { componentOf, edited } from '../repairs/config-repair/control-planes.ts';
import { copy, type Copy, inspectionOf, node } from '../repairs/nodes-with-data.ts';
import { diagnose } from './checked.ts';
import { details as detailsOf, found, inDays, inspected, listed, member, rulesIn } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

/** A single node without agents, whose cluster was created an hour ago. */
function singleNode(data: Partial<NodeData>, more: Partial<InspectedNode> = {}, own: Partial<Copy> = {}): Cluster {
  const members = listed(['cp1']);
  const first = node(0, 'serves', { ...copy(0, { 2: 100 }), members, uid: 'new', createdAt: inDays(-1 / 24), ...own });
  const { etcd } = detailsOf(0);
  const initial = { cluster: 'cp1=a', state: 'new', forcesNewCluster: false };
  const seen = { member: member(0, ['cp1'], { revision: 91 }), etcd: etcd && { ...etcd, initial } };
  const cluster = inspectionOf([{ ...first, seen, data: { ...first.data, ...data } }]);
  const nodes = cluster.nodes.slice(0, 1).map((each) => ({ ...each, ...more }));
  return clusterOf({ ...cluster, identity: { name: 'kubernetes', uid: undefined }, nodes });
}

const criticalIn = (cluster: Cluster) => rulesIn(cluster).filter((line) => line.startsWith('critical'));

describe('a data directory on a tmpfs', () => {
  const volatile = { folder: '/var/lib/etcd', isInMemory: true };

  test('is critical before the reboot, and the data is saved first', () => {
    const cluster = singleNode({ volatile });
    expect(criticalIn(cluster)).toEqual(['critical data-volatile cp1']);
    expect(found(cluster, 'data-volatile').commands).toEqual([
      'kubectl etcd snapshot save --node cp1',
      expect.stringMatching(/move the folder to a disk.*cp -aT \/var\/lib\/etcd \/var\/lib\/etcd-2026-11-21/),
    ]);
  });

  test('is not moved to another folder of the same tmpfs', () => {
    const cluster = singleNode({ volatile: { ...volatile, folder: '/var' } });
    expect(found(cluster, 'data-volatile').commands.join()).not.toContain('cp -aT');
  });

  test('is the cause after the reboot; the user chooses between the old folder and the snapshot', () => {
    const old = { ...copy(0, { 2: 900 }), uid: 'old', createdAt: inDays(-9), folder: '/var/lib/etcd.old/member' };
    const snapshot = {
      kind: 'file',
      path: '/opt/backup/etcd.db',
      sizeBytes: 1,
      modifiedAt: inDays(-2),
      identity: { contents: 'cluster', revision: 800, clusterUid: 'old' },
      verdict: { state: 'unverified', why: 'another backup was chosen', isNotChosen: true },
      isOpenToOthers: false,
    } as const;
    const folder = {
      ...snapshot,
      kind: 'data-directory',
      path: old.folder,
      modifiedAt: inDays(-1),
      identity: { ...snapshot.identity, revision: 891 },
      verdict: { state: 'intact', revision: 891, clusterUid: 'old' },
    } as const;
    const cluster = {
      ...singleNode({ volatile: { ...volatile, emptiedAt: inDays(-1.1 / 24) }, setAside: [old] }),
      foundBackups: { nodes: [{ node: 'cp1', backups: [folder, snapshot] }], clusterUids: [] },
    };
    expect(criticalIn(cluster)).toEqual(['critical cluster-started-empty cp1']);
    const finding = found(cluster, 'cluster-started-empty');
    expect(finding.what).toContain('/var/lib/etcd is on a tmpfs');
    expect(finding.commands.join('\n')).toMatch(/move the folder[^]*etcd\.old[^]*restore node:\/\/cp1\/opt\/backup/);
    expect(withWeighedRemedies(finding, cluster).remedies).toEqual([]);
  });

  test('has lost nothing if the cluster is older than the reboot', () => {
    const cluster = singleNode({ volatile: { ...volatile, emptiedAt: inDays(-0.5 / 24) } });
    expect(criticalIn(cluster)).toEqual(['critical data-volatile cp1']);
  });
});

describe('a cluster that is younger than the join of its kubelet', () => {
  test('has lost its data, and needs a restore', () => {
    const cluster = singleNode({ joinedAt: inDays(-1.05 / 24) });
    expect(diagnose(cluster).exit).toBe(1);
    expect(found(cluster, 'cluster-started-empty').commands[0]).toMatch(/kubectl etcd restore SNAPSHOT$/);
  });

  const kubernetes = { writes: [], leaders: [], configuredVersion: 'v1.34.3' };
  const restored = { log: { from: 4, origin: 'restored' as const, lastWrites: [], writeCount: 0 } };
  test.each([
    ['the kubelet joined afterwards', singleNode({ joinedAt: inDays(-0.9 / 24) })],
    ['kubeadm has not finished', singleNode({})],
    ['somebody has set it up again', singleNode({ joinedAt: inDays(-9) }, { kubernetes })],
    ['it was restored', singleNode({ joinedAt: inDays(-9) }, {}, restored)],
  ])('is not assumed if %s', (_, cluster) => {
    expect(rulesIn(cluster).join()).not.toContain('cluster-started-empty');
  });
});

describe('a node without /etc/kubernetes', () => {
  const details = {
    etcd: undefined,
    member: undefined,
    apiServer: undefined,
    certificates: [],
    noEtcd: { reason: 'etcd-not-found', what: 'there is no etcd on this node' } as const,
  };
  const lost = (earlier?: typeof edited): Partial<InspectedNode> => {
    const faults = [{ kind: 'manifest-missing' as const, file: '/etc/kubernetes/manifests/etcd.yaml' }];
    const components = [componentOf('etcd', { state: 'stopped', faults, earlier })];
    return { controlPlane: { components, fullDisks: [], hasLostConfiguration: true } };
  };

  test('gets one finding, which saves the data before anything else', () => {
    const all = inspected([details], { ofNodes: [lost()] });
    const cluster = clusterOf({ ...all, nodes: all.nodes.slice(0, 1) });
    const [first, ...others] = diagnose(cluster).diagnosis.findings.filter(({ severity }) => severity === 'critical');
    expect(first?.what).toMatch(/lost all of \/etc\/kubernetes.*keys/);
    expect(first?.commands[0]).toContain('salvage node://cp1/var/lib/etcd/member --to');
    expect(others.filter(({ causedBy }) => causedBy === undefined)).toEqual([]);
  });

  test('joins again if the others have a quorum', () => {
    const { commands } = found(inspected([details], { ofNodes: [lost()] }), 'configuration-lost');
    expect(commands.join('\n')).toMatch(/save etcd's data[^]*doctor --fix --ssh/);
  });

  test('is left to config repair if the agent has kept its files', () => {
    const cluster = inspected([details], { ofNodes: [lost({ ...edited, workedAt: inDays(-1) })] });
    expect(rulesIn(cluster).join()).not.toContain('configuration-lost');
  });
});
