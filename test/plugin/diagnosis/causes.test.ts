import { expect, test } from '@jest/globals';
import type { ControlPlaneReport } from '../../../core/base/protocol/control-plane.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { renderDiagnosis } from '../../../plugin/commands/doctor/view.ts';
import { groupByCause, traceCauses } from '../../../plugin/diagnosis/causes.ts';
import { controlPlaneOf, edited } from '../repairs/config-repair/control-planes.ts';
import { copy, inspectionOf, members, node, remediesFor } from '../repairs/nodes-with-data.ts';
import { diagnose } from './checked.ts';
import {
  certificate,
  certificates,
  type Change,
  details,
  exits,
  inDays,
  inspected,
  member,
  withDamagedLog,
} from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

const dataDir = '/var/lib/etcd';
const readOnly = { diskFault: { path: dataDir, cause: 'read-only' } } as const;
const full = { disk: { dataDir, totalBytes: 9e9, freeBytes: 0, hasMember: true } };
const expired = { certificates: certificates(certificate('etcd-server', { notAfter: inDays(-1) })) };
const noRuntime = controlPlaneOf({ runtime: { state: 'stopped' } });
const ca = '/pki/etcd/ca.crt';
const noCa = exits('x', {
  sharedKeys: [{ role: 'etcd-ca', certFile: ca, keyFile: '/pki/etcd/ca.key', missing: [ca], publicKeys: [] }],
});
const lacking = (...files: string[]) =>
  controlPlaneOf({
    etcd: { state: 'exiting', faults: files.map((file) => ({ kind: 'file-missing', file, flag: 'x' })) },
  });

const peerFile = certificate('etcd-peer').file;
const problem = { reason: 'certificate-unreadable', what: 'it contains no certificate' } as const;
const emptied = exits('x', { certificates: certificates({ role: 'etcd-peer', file: peerFile, problem }) });
const noPeer = exits('x', {
  certificates: certificates({
    role: 'etcd-peer',
    file: peerFile,
    problem: { ...problem, reason: 'host-file-missing' },
  }),
});
const changed = (path: string) =>
  controlPlaneOf({
    etcd: {
      state: 'exiting',
      earlier: { ...edited, isBlamed: true, changes: edited.changes.map((change) => ({ ...change, path })) },
    },
  });

const onFirst = (change: Change, controlPlane?: ControlPlaneReport) =>
  inspected([change], { ofNodes: controlPlane ? [{ controlPlane }] : [] });
const onAll = (change: Change) => inspected([change, change, change]);

const moved = { lostAddresses: { missing: ['10.0.0.11'], unused: ['10.0.0.21'], isListenedOn: true } };

function withLogins(first: Change, trouble: 'unreachable' | 'rejected', second?: Change): Cluster {
  const problems = (['admin', 'kubelet'] as const).map((holder) => ({
    kind: 'login' as const,
    holder,
    file: `/${holder}.conf`,
    trouble,
    why: 'x',
  }));
  return inspected([first, second], {
    ofNodes: [{ kubernetes: { writes: [], leaders: [], checks: [{ name: 'logins', problems }] } }],
  });
}

function report(inspection: Cluster, format: 'table' | 'wide' | 'json'): string {
  const { diagnosis } = diagnose(inspection);
  return String(
    renderDiagnosis(
      { ...diagnosis, findings: diagnosis.findings.map((finding) => withWeighedRemedies(finding, inspection)) },
      { format },
    ),
  );
}

test.each<[string, Cluster, string[]]>([
  ['a stopped runtime', onFirst(exits('x'), noRuntime), ['component-down member-down']],
  ['a full disk', onFirst(exits('x', full)), ['disk-unwritable member-down disk-nearly-full']],
  ['expired certificates', onAll(exits('x', expired)), ['certificate-expired quorum-lost']],
  [
    'a changed address',
    onFirst(exits('x', { lostAddresses: { missing: ['10.0.0.11'], unused: [], isListenedOn: true } })),
    ['address-lost member-down'],
  ],
  [
    'an emptied certificate',
    onFirst(emptied, changed(peerFile)),
    ['component-down certificate-unreadable member-down'],
  ],
  [
    'an emptied certificate and an edit',
    onFirst(emptied, changed('/etcd.yaml')),
    ['certificate-unreadable', 'component-down member-down'],
  ],
  ['a lost certificate', onFirst(noPeer, lacking(peerFile)), ['certificate-missing member-down component-down']],
  [
    'a lost certificate and another lost file',
    onFirst(noPeer, lacking(peerFile, '/x')),
    ['certificate-missing', 'component-down member-down'],
  ],
  [
    "somebody else's certificate",
    onFirst({ certificates: certificates(certificate('etcd-peer', { key: 'other', signed: false })) }),
    ['certificate-key certificate-authority'],
  ],
  ['a lost CA', onFirst(noCa, lacking(ca)), ['shared-keys-lost member-down component-down']],
  [
    'a lost CA and another lost file',
    onFirst(noCa, lacking(ca, '/etcd.yaml')),
    ['shared-keys-lost', 'component-down member-down'],
  ],
  ['a stopped runtime and damaged data', onFirst(withDamagedLog(), noRuntime), ['component-down', 'member-down']],
  [
    'a cause on only one of the lost nodes',
    inspected([exits('x', readOnly), exits('x'), exits('x')]),
    ['disk-unwritable', 'quorum-lost'],
  ],
  ['damaged files on every member', onAll(withDamagedLog()), ['salvageable quorum-lost']],
  [
    'a changed address under running programs',
    withLogins(moved, 'unreachable'),
    ['address-lost login-fails login-fails'],
  ],
  [
    'a changed address and rejected logins',
    withLogins(moved, 'rejected'),
    ['address-lost', 'login-fails', 'login-fails'],
  ],
  [
    "another node's changed address",
    withLogins({}, 'unreachable', moved),
    ['address-lost', 'login-fails', 'login-fails'],
  ],
  [
    'a changed address and a wrong flag',
    onFirst(moved, controlPlaneOf({ 'kube-scheduler': { state: 'exiting', error: 'unknown flag: --x' } })),
    ['address-lost', 'component-down'],
  ],
])('groups the findings for %s', (_, inspection, expected) => {
  const groups = groupByCause(diagnose(inspection).diagnosis.findings);
  expect(groups.map(({ cause, effects }) => [cause, ...effects].map(({ rule }) => rule).join(' '))).toEqual(expected);
});

test('folds an effect into its cause on screen, and keeps both findings in JSON', () => {
  const inspection = onFirst(exits('x'), noRuntime);
  expect(report(inspection, 'table')).toMatch(
    /^prod-eu1: 1 critical\n\nCRITICAL .* is stopped\n +quorum is intact.*\n +as a result, the member on cp1 is down.*\n +-> kubectl etcd doctor --fix\n.*config repair/,
  );
  expect(report(inspection, 'wide')).toMatch(/is stopped[^]*CRITICAL +the member on cp1 is down.*\n +caused by/);
  expect(JSON.parse(report(inspection, 'json'))).toMatchObject({
    critical: 1,
    warnings: 1,
    findings: [
      {
        rule: 'component-down',
        commands: ['doctor --fix', 'snapshot save --node cp3', 'config repair cp1 runtime'].map(
          (words) => `kubectl etcd ${words}`,
        ),
      },
      { rule: 'member-down', causedBy: { rule: 'component-down' } },
    ],
  });
});

test('keeps one of two findings that explain each other', () => {
  const faults = [
    { kind: 'empty-prefix', prefix: '/x' } as const,
    { kind: 'cache-ahead', cached: 9, revision: 5 } as const,
  ];
  const common = { severity: 'critical', what: '', where: ['cp1'], evidence: [], commands: [] } as const;
  const findings = [
    { ...common, rule: 'cluster-started-empty' },
    { ...common, rule: 'api-server-not-ready', component: 'kube-apiserver', proof: { by: 'check', seen: [] } },
  ] as const;
  expect(traceCauses(findings, onFirst({}, controlPlaneOf({ 'kube-apiserver': { faults } })))).toEqual([findings[1]]);
});

test.each(['cluster-of-its-own', 'member-ahead'] as const)(
  "%s holds back the restart of an API server's cache",
  (rule) => {
    const faults = [{ kind: 'cache-ahead', cached: 9, revision: 5 } as const];
    const common = { severity: 'critical', what: '', evidence: [], commands: [] } as const;
    const remedies = [{ kind: 'config-repair', node: 'cp1', component: 'kube-apiserver' }] as const;
    const findings = [
      { ...common, rule: 'api-server-not-ready', where: ['cp1'], component: 'kube-apiserver', remedies },
      { ...common, rule, where: ['cp3'] },
    ] as const;
    const [effect] = traceCauses(findings, onFirst({}, controlPlaneOf({ 'kube-apiserver': { faults } })));
    expect(effect).toMatchObject({ causedBy: { rule }, remedies: [] });
  },
);

test('does not begin with --fix while a person has to remove the cause', () => {
  expect(report(onFirst(exits('bind: address already in use')), 'table')).not.toContain('kubectl etcd doctor --fix');
});

test.each<[string, Change]>([
  ['read-only', exits('x', readOnly)],
  ['read-only and full', exits('no space left on device', { ...readOnly, ...full })],
  ['read-only, with damaged data', withDamagedLog(readOnly)],
  ['failing and full, according to an older agent', exits('failed to open WAL: input/output error', full)],
  ['failing, with damaged data', withDamagedLog(exits('wal: input/output error'))],
])('advises neither space nor new data for a disk that is %s', (_, change) => {
  for (const inspection of [onFirst(change), onAll(change), inspected([change, withDamagedLog(), withDamagedLog()])]) {
    expect(report(inspection, 'table')).toContain('look for disk errors');
    expect(report(inspection, 'wide')).not.toMatch(
      /free up|kubectl etcd (?:recover|restore|salvage|member rejoin cp1)/,
    );
  }
});

test('sends a kubelet that fails on a read-only disk to the disk, not to its settings', () => {
  const error = 'open /var/lib/kubelet/cpu_manager_state: read-only file system';
  const runsAs = { by: 'systemd', unit: 'kubelet.service' } as const;
  expect(report(onFirst({}, controlPlaneOf({ kubelet: { state: 'exiting', error, runsAs } })), 'table')).toMatch(
    /remount,rw .* \/var\/lib\/kubelet\)/,
  );
});

test('points to the file that the error names', () => {
  const error = `error decoding encryption provider configuration file "/etc/enc.yaml": Object 'Kind' is missing in (hidden)`;
  const controlPlane = controlPlaneOf({ 'kube-apiserver': { state: 'exiting', error, wouldFailAgain: true } });
  expect(report(onFirst({}, controlPlane), 'table')).toContain('fix the cause of the error in /etc/enc.yaml or ');
});

test.each([
  ['exiting', 'discovery failed: KeyFile and CertFile must both be present'],
  ['stopped', "etcd.yaml: couldn't parse as pod(no kind)"],
] as const)('offers no restart for an etcd that is %s with: %s', (state, error) => {
  expect(report(onFirst(exits(error), controlPlaneOf({ etcd: { state, error } })), 'wide')).not.toMatch(
    /member start|config repair/,
  );
});

test('blames a wrong key for the member that fails on it', () => {
  const peer = { ...certificate('etcd-peer', { key: 'other' }), keyFile: '/peer.key' };
  const failed = {
    kind: 'file',
    target: '/peer.key',
    setting: '--x',
    file: '/x',
    result: 'unusable',
    isNeeded: true,
  } as const;
  const ofNodes = [
    {
      controlPlane: controlPlaneOf({ etcd: { state: 'exiting' } }),
      evidence: [{ name: 'etcd', errors: [], tests: [failed] }],
    },
  ];
  const { findings } = diagnose(inspected([exits('x', { certificates: certificates(peer) })], { ofNodes })).diagnosis;
  expect(groupByCause(findings).map(({ cause }) => cause.rule)).toEqual(['certificate-key']);
});

test("advises putting the API server's lost certificate back before replacing it", () => {
  const file = '/pki/apiserver.crt';
  const lost = { role: 'apiserver', file, problem: { ...problem, reason: 'host-file-missing' } } as const;
  const faults = [{ kind: 'file-missing' as const, file, flag: 'tls-cert-file' }];
  const cluster = onFirst({ controlPlane: [lost] }, controlPlaneOf({ 'kube-apiserver': { state: 'exiting', faults } }));
  expect(report(cluster, 'table')).toMatch(
    /apiserver.crt is missing[^]*as a result, .*API server[^]*put \S+apiserver.crt back[^]*otherwise/,
  );
});

test.each(['api-server-outdated', 'kubeadm-object', 'lease-expired', 'kubelet-silent'] as const)(
  'an etcd that does not see its data explains %s',
  (rule) => {
    const controlPlane = controlPlaneOf({
      etcd: { faults: [{ kind: 'data-not-mounted', folder: '/var/lib/etcd-restored', mountedData: dataDir }] },
    });
    const cluster = inspected([{}], { ofNodes: [{ controlPlane }] });
    const causes = diagnose(cluster).diagnosis.findings.filter((finding) => finding.rule === 'component-down');
    const effect = { severity: 'warning', rule, what: rule, where: ['cp1'], evidence: [], commands: [] } as const;
    expect(traceCauses([effect, ...causes], cluster)[0]?.causedBy?.what).toBe('etcd on cp1 does not see its data');
  },
);

/** cp1 has expelled the others with --force-new-cluster. Their logs end at `lastIndex`. */
function afterForcing(lastIndex: number): Cluster {
  const alone = { ...copy(0, { 2: 100, 3: 120 }), members: members.slice(0, 1), removed: ['a002', 'a003'] };
  const { etcd } = details(0);
  const seen = { member: member(0, ['cp1']), etcd: etcd && { ...etcd, initial: { forcesNewCluster: true } } };
  return inspectionOf([
    { ...node(0, 'serves', alone), seen },
    ...[1, 2].map((at) => node(at, 'stopped', copy(at, { 2: lastIndex }))),
  ]);
}

test('shows the members that --force-new-cluster has removed as effects of the flag', () => {
  expect(report(afterForcing(100), 'table')).toMatch(
    /1 critical\n\nCRITICAL +cp1 still has --force[^]*as a result, .*cp3 .*was removed[^]*sed -Ei[^]*rejoin cp2\n[^]*rejoin cp3\n/,
  );
});

test('shows a cluster that --force-new-cluster has split as one problem, and keeps the newest data first', () => {
  const groups = groupByCause(diagnose(afterForcing(110)).diagnosis.findings);
  expect(groups.map(({ cause }) => cause.rule)).toEqual(['force-new-cluster-left']);
  expect(report(afterForcing(110), 'table')).toMatch(
    /sed -Ei[^]*rejoin cp2 --allow-data-loss[^]*rejoin cp3 --allow-data-loss[^]*only the data of cp2, cp3/,
  );
});

test('says only once that the quorum is intact after a node was reset', () => {
  const cluster = onFirst(exits('x'), { ...controlPlaneOf(), wasReset: true });
  expect(report(cluster, 'table').match(/quorum is intact/g)).toHaveLength(1);
});

test("blames etcd's certificate if it lacks the address that a failing API server dials", () => {
  const lacksLoopback = certificates(certificate('etcd-server', { notCovered: ['127.0.0.1'] }));
  const apiServer = {
    url: 'https://10.0.0.11:6443',
    etcdServers: ['https://127.0.0.1:2379'],
    state: 'silent' as const,
  };
  const controlPlane = controlPlaneOf({ 'kube-apiserver': { state: 'unready' } });
  const { findings } = diagnose(onFirst({ certificates: lacksLoopback, apiServer }, controlPlane)).diagnosis;
  expect(findings.filter(({ causedBy }) => causedBy === undefined)).toMatchObject([
    { rule: 'certificate-names', severity: 'critical', remedies: [{ kind: 'renew' }] },
  ]);
});

test('offers no restart for an etcd whose certificate lacks the address that the agent dials', () => {
  const why = "Hostname/IP does not match certificate's altnames: IP: 127.0.0.1 is not in the cert's list: 10.0.0.11";
  const silent = { reason: 'etcd-silent', what: 'etcd does not answer', why } as const;
  const text = report(onFirst({ member: undefined, silent }), 'wide');
  expect(text).toContain('certs renew cp1');
  expect(text).not.toContain('member start');
});

test('names a differing copy of the manifest first, and restarts the kubelet once it is gone', () => {
  const pods = ['/m/etcd.yaml', '/m/etcd.yaml.backup'].map((file) => ({
    file,
    namespace: 'kube-system',
    name: 'etcd',
    runsEtcd: true,
  }));
  const change: Change = {
    etcd: undefined,
    member: undefined,
    noEtcd: { reason: 'two-etcd-manifests', what: 'the kubelet has manifests for two different etcd instances' },
    manifests: { folder: '/m', unreadable: [], pods },
  };
  const text = report(onAll(change), 'table');
  expect(/CRITICAL .*/.exec(text)?.[0]).toContain("has a copy of etcd's manifest");
  expect(text).toMatch(/as a result, cannot tell whether etcd works[^]*diff [^]*systemctl restart kubelet/);
});

test("names the service that has taken etcd's port", () => {
  const fault = { kind: 'port-taken', port: 2379, pid: 7, program: 'etcd', unit: 'etcd.service' } as const;
  const controlPlane = controlPlaneOf({ etcd: { state: 'exiting', faults: [fault] } });
  expect(report(onFirst(exits('bind: address already in use'), controlPlane), 'table')).toMatch(
    /etcd.service has taken port 2379[^]*systemctl disable --now etcd.service/,
  );
});

test("names the files that fill etcd's disk, and warns against deleting etcd's own", () => {
  const foreignFiles = [{ folder: dataDir, count: 200, sizeBytes: 8e9, largest: 'monday.db' }];
  expect(report(onFirst(exits('x', { disk: { ...full.disk, foreignFiles } })), 'table')).toMatch(
    /200 files in \/var\/lib\/etcd take[^]*do not delete the database/,
  );
});

test('blames the full disk for an etcd that runs again between two exits', () => {
  const controlPlane = controlPlaneOf({
    etcd: {
      restartLoop: {
        endedBy: 'itself',
        restarts: 5,
        error: 'write /var/lib/etcd/member/snap/db: no space left on device',
      },
    },
    'kube-controller-manager': { state: 'exiting', error: 'leaderelection lost' },
  });
  const { findings } = diagnose(onFirst(full, controlPlane)).diagnosis;
  expect(findings.filter(({ causedBy }) => causedBy === undefined)).toMatchObject([{ rule: 'disk-nearly-full' }]);
});

test("starts a member whose full disk was cleared, although another node's cause waits for the quorum", () => {
  const data = (at: number) => copy(at, { 2: 500 });
  const [first, last] = [node(0, 'stopped', data(0)), node(2, 'stopped', data(2))];
  const cleared = exits('write 0.wal: no space left on device', { disk: { ...full.disk, freeBytes: 8e9 } });
  const remedies = remediesFor([
    { ...first, seen: { ...first.seen, ...moved } },
    node(1, 'leaderless', data(1)),
    { ...last, seen: { ...last.seen, ...cleared } },
  ]);
  expect(remedies.map(({ args }) => args.join(' '))).toEqual(['member start cp3']);
});
