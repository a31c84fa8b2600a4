/** Long reports, and the findings that other tests don't take through `checked.ts`. */
import { expect, test } from '@jest/globals';
import type { Message } from '../../../core/base/errors/advice.ts';
import type { BackupState } from '../../../core/backups/node-state.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { KubernetesProblem } from '../../../core/base/protocol/kubernetes-health.ts';
import type { NodeData } from '../../../core/base/protocol/node-data.ts';
import { clusterOf, type Cluster } from '../../../plugin/cluster/cluster.ts';
import { renderDiagnosis } from '../../../plugin/commands/doctor/view.ts';
import type { RuleName } from '../../../plugin/diagnosis/parts.ts';
import { countRows } from '../../../plugin/report/text.ts';
import { controlPlaneOf, edited } from '../repairs/config-repair/control-planes.ts';
import { copy, inspectionOf, node } from '../repairs/nodes-with-data.ts';
import { diagnose, installers } from './checked.ts';
import {
  certificate,
  certificates,
  type Change,
  details,
  exits,
  found,
  inDays,
  inspected,
  listed,
  member,
} from './inspections.ts';

const all = [0, 1, 2];
const folder = '/etc/kubernetes/manifests';
const stray = { manifests: { folder, pods: [], unreadable: ['notes.txt: not a pod'] } };
const onAll = (change: Change) => inspected(all.map(() => change));
const withData = (change: Partial<NodeData>) =>
  inspectionOf(
    all
      .map((at) => node(at, 'serves', copy(at, { 2: 25 })))
      .map((node) => ({ ...node, data: { ...node.data, ...change } })),
  );
const withProblem = (problem: KubernetesProblem) =>
  inspected([], {
    ofNodes: [{ kubernetes: { writes: [], leaders: [], checks: [{ name: 'node', problems: [problem] }] } }],
  });
const listening = (lacks: 'tls' | 'certificate') =>
  onAll({ exposure: { readable: [], listeners: [{ url: 'http://0.0.0.0:2379', serves: 'clients', lacks }] } });
const publication = {
  outdated: [],
  wasReplaced: true,
  controlPlane: [],
  sshTargets: [],
  cutOff: [{ name: 'w1', isControlPlane: false }],
};
const backups = Array.from({ length: 12 }, (_, at) => ({
  kind: 'file' as const,
  path: `/var/backups/etcd/snapshot-${at}.db`,
  sizeBytes: 9e6,
  modifiedAt: inDays(-at),
  verdict: { state: 'intact' as const, revision: 900 - at, clusterUid: '91fe22b0' },
  identity: { contents: 'cluster' as const, revision: 900 - at, clusterUid: '91fe22b0' },
  isOpenToOthers: true,
}));
const foundBackups = { clusterUids: ['91fe22b0'], nodes: [{ node: 'cp1', backups }] };
const damaged = { ...inspectionOf(all.map((at) => node(at, 'damaged', copy(at, { 2: 25 })))), foundBackups };
const emptied = {
  ...onAll(exits('x', { disk: { dataDir: '/d', totalBytes: 9e9, freeBytes: 8e9, hasMember: false } })),
  foundBackups,
};
const withBackups = (more: Partial<BackupState>) => {
  const log = { from: 9, lastWrites: [], writeCount: 0 };
  const cluster = inspectionOf(all.map((at) => node(at, 'serves', { ...copy(at, { 2: 25 }), log })));
  const empty = { now: inDays(0), unreadable: [], underWay: [], reading: [], schedules: [], runs: [], increments: [] };
  return clusterOf({
    ...cluster,
    nodes: cluster.nodes.map((node) => ({ ...node, backups: { ...empty, ...more, node: node.name } })),
  });
};
const withCa = (facts: Parameters<typeof certificate>[1]) =>
  onAll({ certificates: certificates(certificate('etcd-ca', facts)) });
const lagging = inspected([
  {},
  {},
  { member: member(2, undefined, { raftAppliedIndex: 10 }), receivesSnapshot: false },
]);
const leftovers = [{ file: '/var/lib/etcd/member/snap/db.tmp.1', sizeBytes: 9e6 }];
const screenOf = (cluster: Cluster, format: 'table' | 'wide' = 'table') =>
  String(renderDiagnosis(diagnose(cluster).diagnosis, { format }));

test.each<[RuleName, Cluster]>([
  ['manifest-unreadable', onAll(stray)],
  [
    'backups-found',
    {
      ...damaged,
      foundBackups: {
        ...foundBackups,
        nodes: [{ node: 'cp1', backups: backups.map((backup) => ({ ...backup, isOpenToOthers: false })) }],
      },
    },
  ],
  [
    'defrag-leftover',
    onAll({ disk: { dataDir: '/d', totalBytes: 9e10, freeBytes: 8e10, hasMember: true, leftovers } }),
  ],
  ['member-stays-behind', { ...lagging, laterMemberList: lagging.nodes[0]?.memberList }],
  [
    'behind-backup',
    withBackups({
      newestVerified: {
        name: 'b',
        store: 'nas',
        time: inDays(0),
        revision: 900,
        etcdClusterId: 'c0ffee',
        verified: 'read-back',
      },
    }),
  ],
  ['backup-declaration-ignored', withBackups({ declaration: { problem: { reason: 'bad-declaration', what: 'x' } } })],
  ['authority-unreadable', onAll({ certificates: certificates({ role: 'etcd-ca', file: '/ca.crt' }) })],
  ['authority-authority', withCa({ signed: false })],
  ['authority-names', withCa({ notCovered: ['cp9'] })],
  ['agent-warning', onAll({ warnings: ['something is odd'] })],
  ['addresses-unrecorded', onAll({ hasUnrecordedMoves: true })],
  ['member-list-outdated', onAll(exits('x', { storedPeerUrls: ['https://old:2380'] }))],
  ['api-server-distrusts', onAll({ certificates: [...certificates(), certificate('apiserver-etcd-ca')] })],
  ['etcd-without-tls', listening('tls')],
  ['etcd-without-client-certificates', listening('certificate')],
  ['files-readable', onAll({ exposure: { listeners: [], readable: [{ path: '/a.key', holds: 'key' }] } })],
  ['writes-dropped', withData({ writes: 'dropped' })],
  ['writes-unconfirmed', withData({ writes: 'unconfirmed' })],
  ['mount-missing', withData({ missingMount: '/var/lib/etcd' })],
  ['data-set-aside', withData({ setAside: [{ ...copy(0, { 2: 25, 3: 90 }), folder: '/old/member' }] })],
  [
    'member-ahead',
    inspectionOf([
      node(0, 'serves', copy(0, { 2: 25 })),
      node(1, 'serves', copy(1, { 2: 25 })),
      node(2, 'stopped', copy(2, { 2: 25, 9: 9000 })),
    ]),
  ],
  [
    'data-unread',
    inspected([], { ofNodes: [{ unread: { data: new Failure({ reason: 'agent-silent', what: 'x' }) } }] }),
  ],
  ['flag-wrong', withProblem({ kind: 'flag', component: 'kube-scheduler', flag: 'x', needs: 'is wrong', why: 'x' })],
  ['node-not-ready', withProblem({ kind: 'node', trouble: 'unready', why: 'x' })],
  ['version-skew', withProblem({ kind: 'skew', component: 'kubelet', version: '1.35', apiServer: '1.34' })],
  ['kubernetes-service', withProblem({ kind: 'service', why: 'is missing' })],
  ['kubeadm-object', withProblem({ kind: 'kubeadm', name: 'kubeadm-config', why: 'is missing' })],
  ['worker-cut-off', inspected([], { publication })],
  ['former-control-plane', inspected([], { publication: { ...publication, outdated: ['ca', 'tokens'] } })],
  ['kubeconfig-missing', inspected([], { ownKubeconfig: { trouble: 'missing' } })],
  [
    'kubeconfig-server-down',
    inspected([], {
      ownKubeconfig: {
        trouble: 'silent',
        server: 'https://a',
        why: 'x',
        cluster: 'k',
        file: undefined,
        workingServer: 'https://b',
      },
    }),
  ],
])('%s fits on a screen, and is safe under every installer', (rule, cluster) => {
  expect(found(cluster, rule).rule).toBe(rule);
});

test.each(installers)('under %s, a stray file among the manifests is only listed', (managedBy) => {
  const { etcd } = details(0);
  const cluster = inspected([{ ...stray, etcd: etcd && { ...etcd, managedBy } }]);
  expect(found(cluster, 'manifest-unreadable').commands).toEqual([`on cp1: ls -la ${folder}`]);
});

test.each([
  ['damaged', damaged],
  ['missing', emptied],
])(
  'with %s data, keeps the warning about the backup that it offers, and leaves the others to -o wide',
  (_, cluster) => {
    const screen = screenOf(cluster);
    expect(screen).toMatch(/snapshot-0.db: .*other than root[^]*kubectl etcd restore \S+snapshot-0.db[^]*-o wide/);
    expect(screen).not.toContain('snapshot-7.db');
    expect(screenOf(cluster, 'wide')).toContain('snapshot-7.db');
  },
);

test('keeps the diff and its warning when the steps are long', () => {
  const keptAt = `/var/lib/kubectl-etcd/working/etcd/${'b'.repeat(64)}`;
  const lines = ['- --data-dir=/var/lib/etcd', '+ --data-dir=/var/lib/etcd-restored'];
  const changes = edited.changes.map((change) => ({
    ...change,
    lines,
    before: change.before && { ...change.before, keptAt },
  }));
  const controlPlane = controlPlaneOf({
    etcd: {
      faults: [
        { kind: 'data-not-mounted', folder: '/var/lib/etcd-restored', mountedData: '/var/lib/etcd', hasNoData: true },
      ],
      earlier: { changes, isBlamed: true, barriers: ['data-directory'], workedAt: inDays(-1) },
    },
  });
  const cluster = inspected([exits('x')], { ofNodes: [{ controlPlane }] });
  const expected = /does not mount[^]*\+ --data-dir[^]*does not go back/;
  expect(screenOf(cluster)).toMatch(expected);
  const withoutRoom = { format: 'table', layOut: (text: Message) => String(text).repeat(9) } as const;
  expect(String(renderDiagnosis(diagnose(cluster).diagnosis, withoutRoom))).toMatch(expected);
});

test('keeps the evidence for each choice and the comparison step, even if they do not fit', () => {
  const nodes = all.map((at) => {
    const own = copy(at, { 2: 25 + at });
    const [clusterId, members] = [`c${at}`, listed(['cp1', 'cp2', 'cp3']).slice(at, at + 1)];
    const each = node(at, 'serves', { ...own, clusterId, members, log: own.log && { ...own.log, origin: 'restored' } });
    return {
      ...each,
      seen: { member: { ...member(at, undefined, { leader: own.memberId }), etcdClusterId: clusterId, members } },
    };
  });
  const { diagnosis } = diagnose(inspectionOf(nodes));
  const screen = String(renderDiagnosis(diagnosis, { format: 'table', layOut: (text) => String(text).repeat(9) }));
  for (const at of all) expect(screen).toContain(`cp${at + 1}: cluster c${at}`);
  expect(screen.match(/kubectl etcd restore/g)).toHaveLength(3);
  expect(screen).toContain('snapshot usage');
});

test('asks to check the data before --fix restarts an outdated API server', () => {
  const controlPlane = controlPlaneOf({
    'kube-apiserver': { faults: [{ kind: 'cache-ahead', cached: 9, revision: 5 }] },
  });
  expect(screenOf(inspected([], { ofNodes: [{ controlPlane }] }))).toMatch(
    /-> make sure that etcd has the data .*\n +kubectl etcd doctor --fix\n/,
  );
});

test.each([false, true])('names twelve moved manifests on one screen (data moved too: %s)', (isDataMoved) => {
  const own = copy(0, { 2: 25 });
  const setAside = [{ ...own, folder: '/var/lib/etcd.bak/member' }];
  const earlierData = {
    dataDir: '/var/lib/etcd',
    setAside,
    listenPeerUrls: [],
    peers: [],
    ...(!isDataMoved && { own }),
  };
  const moved = (name: string) => ({
    state: 'stopped' as const,
    faults: [{ kind: 'manifest-missing' as const, file: `${folder}/${name}.yaml` }],
    earlier: {
      isBlamed: true,
      barriers: [],
      movedTo: `/root/held/${name}.yaml`,
      changes: [{ path: `${folder}/${name}.yaml`, lines: [] }],
    },
  });
  const names = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
  const controlPlane = controlPlaneOf(Object.fromEntries(names.map((name) => [name, moved(name)])));
  const screen = screenOf(
    inspected(
      all.map(() => exits('x', { apiServer: undefined })),
      { ofNodes: all.map(() => ({ controlPlane, earlierData })) },
    ),
  );
  expect(screen.match(/^CRITICAL .* has no manifest/gm)).toHaveLength(12);
  expect(screen.match(/would start etcd without data/g) ?? []).toHaveLength(isDataMoved ? 3 : 0);
  expect(screen.includes('no data in /var/lib/etcd, only in /var/lib/etcd.bak;')).toBe(isDataMoved);
  expect(screen.match(/kubectl etcd doctor --fix/g)).toHaveLength(1);
  expect(countRows(screen, 100)).toBeLessThanOrEqual(24);
});

test('fits three outdated API servers and the leftovers of a manual restore on one screen', () => {
  const controlPlane = controlPlaneOf({
    'kube-apiserver': { faults: [{ kind: 'cache-ahead', cached: 9, revision: 5 }] },
  });
  const setAside = [{ ...copy(0, { 2: 90 }), folder: '/var/lib/etcd.old/member', writtenAt: inDays(0) }];
  const restored = inspectionOf(
    all
      .map((at) => node(at, 'serves', { ...copy(at, { 2: 25 }), uid: '91fe22b0' }))
      .map((node) => ({ ...node, data: { ...node.data, setAside } })),
  );
  const screen = screenOf(clusterOf({ ...restored, nodes: restored.nodes.map((node) => ({ ...node, controlPlane })) }));
  expect(screen.match(/^CRITICAL .* serves outdated data$/gm)).toHaveLength(3);
  expect(screen).toMatch(
    /make sure that etcd has the data[^]*cp3 serves outdated data\n\nWARNING +\/var\/lib\/etcd.old/,
  );
  expect(countRows(screen, 100)).toBeLessThanOrEqual(24);
});

test('shows the steps once if the same folder was moved on all three nodes', () => {
  const moveBack = { from: '/var/lib/etcd.old', to: '/var/lib/etcd', isOccupied: true };
  const detached = { pid: 7, folder: '/var/lib/etcd.old/member', moveBack, next: copy(0, { 2: 9 }) };
  const screen = screenOf(withData({ detached }));
  expect(screen.match(/^CRITICAL +etcd on cp\d runs on/gm)).toHaveLength(3);
  expect(screen.match(/test -d/g)).toHaveLength(1);
  expect(countRows(screen, 100)).toBeLessThanOrEqual(24);
});
