/** Tests each rule with inspections that trigger it and inspections that don't. */
import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/failure.ts';
import { diagnose } from '../../../../plugin/commands/doctor/diagnose.ts';
import type { Inspection } from '../../../../plugin/inspect/inspection.ts';
import {
  agentSilent,
  certificate,
  certificates,
  details,
  exits,
  inDays,
  listed,
  member,
  inspected,
  rulesIn,
} from './inspections.ts';

const gone = undefined as never;
const names = ['cp1', 'cp2', 'cp3'];

test('advises removing a dead member whose node name was reused', () => {
  const members = [...listed(names), { ...listed(['cp3'])[0], id: 'a009', peerUrls: ['https://10.0.0.99:2380'] }];
  const all = names.map((_, at) => ({ member: { ...member(at), members: members as ReturnType<typeof listed> } }));
  const down = diagnose(inspected(all)).diagnosis.findings.find(({ rule }) => rule === 'member-down');
  expect(down?.what).toBe('member a009 does not answer, and is not the one running on cp3');
  expect(down?.commands.at(-1)).toBe('if it is gone for good: kubectl etcd member remove a009');
});

test('reports disk latency in milliseconds', () => {
  const buckets = [0.01, 0.016, 0.032].map((upToSeconds, at) => ({ upToSeconds, count: 500 + at * 250 }));
  const { findings } = diagnose(
    inspected([{ durations: { walFsync: { total: 1000, sumSeconds: 9, buckets } } }]),
  ).diagnosis;
  expect(findings.find(({ rule }) => rule === 'slow-disk')?.evidence).toEqual([
    "cp1: 1 % of the time, an fsync of etcd's write-ahead log takes more than 16 ms (recommended: below 10 ms), since etcd started",
  ]);
});

describe('each rule', () => {
  const gib = 1024 ** 3;
  const disk = (freeBytes: number) => ({ disk: { dataDir: '/d', totalBytes: 100 * gib, freeBytes, hasMember: true } });
  const histogram = (upToSeconds: number[], counts: number[]) => ({
    total: counts.at(-1) ?? 0,
    sumSeconds: 1,
    buckets: upToSeconds.map((each, at) => ({ upToSeconds: each, count: counts[at] ?? 0 })),
  });
  const initial = (cluster: string, state?: string, forcesNewCluster = false) => ({
    etcd: {
      ...details(0).etcd,
      initial: { cluster, forcesNewCluster, ...(state === undefined ? {} : { state }) },
    } as never,
  });
  const withPods = (...pods: [file: string, name: string][]) => ({
    manifests: {
      folder: '/m',
      unreadable: [],
      pods: pods.map(([file, name]) => ({
        file: `/m/${file}`,
        namespace: 'kube-system',
        name,
        runsEtcd: name.startsWith('etcd'),
      })),
    },
  });
  const withMembers = (members: ReturnType<typeof listed>) =>
    [0, 1, 2].map((at) => ({ member: { ...member(at), members } }));
  const unstarted = (learner: boolean) => ({
    id: 'b',
    name: '',
    learner,
    peerUrls: ['https://10.0.0.9:2380'],
    clientUrls: [],
  });
  const hashed = (...all: [hash: number, compacted: number, revision?: number][]) => ({
    ofNodes: all.map(([hash, compactRevision, revision = 900]) => ({ hash: { hash, compactRevision, revision } })),
  });
  const setBack = (missing: 'nothing' | 'something' | 'unknown') => ({
    setBack: { foundAt: inDays(-1), had: { at: inDays(-1), term: 7, index: 5000 }, missing },
  });
  const clocks = (...ahead: number[]) => ({ ofNodes: ahead.map((aheadMs) => ({ clock: { aheadMs, withinMs: 100 } })) });
  const ofRole = (role: Parameters<typeof certificate>[0], facts: Parameters<typeof certificate>[1]) => ({
    certificates: certificates(certificate(role, facts)),
  });

  const cases: [string, Inspection, string[]][] = [
    ['disk at 9 %', inspected([disk(9 * gib)]), ['warning disk-nearly-full cp1']],
    ['disk at 1 %', inspected([disk(1 * gib)]), ['critical disk-nearly-full cp1']],
    ['disk at 10 %', inspected([disk(10 * gib)]), []],
    [
      'at the quota, most of it free within the file',
      inspected([{ member: member(0, names, { dbSizeBytes: 1.7 * gib }) }]),
      ['info quota-nearly-full cp1'],
    ],
    [
      'at the quota, in use',
      inspected([{ member: member(0, names, { dbSizeBytes: 1.7 * gib, dbInUseBytes: 1.65 * gib }) }]),
      ['warning quota-nearly-full cp1'],
    ],
    ['a member restarted empty and has caught up', inspected([setBack('nothing')]), ['info member-set-back cp1']],
    ['a member restarted empty, with unknown losses', inspected([setBack('unknown')]), ['warning member-set-back cp1']],
    [
      'a member restarted empty, and writes were lost',
      inspected([setBack('something')]),
      ['critical member-set-back cp1'],
    ],
    ['equal hashes', inspected([], hashed([1, 5], [1, 5], [1, 5])), []],
    ['one hash differs', inspected([], hashed([1, 5], [2, 5], [1, 5])), ['critical hashes-differ cp2']],
    ['ignores hashes at different compaction revisions', inspected([], hashed([1, 5], [2, 6], [1, 5])), []],
    ['ignores hashes at different revisions', inspected([], hashed([1, 5, 899], [2, 5], [2, 5])), []],
    [
      'two members differ, so neither can be blamed',
      inspected([], hashed([1, 5], [2, 5])),
      ['critical hashes-differ cp1,cp2'],
    ],
    ['a fast disk', inspected([{ durations: { walFsync: histogram([0.001, 0.008, 0.016], [500, 999, 1000]) } }]), []],
    [
      'slower than recommended',
      inspected([{ durations: { walFsync: histogram([0.01, 0.016, 0.032], [500, 980, 1000]) } }]),
      ['info slow-disk cp1'],
    ],
    [
      'so slow that leaders are lost',
      inspected([{ durations: { walFsync: histogram([0.064, 0.128, 0.256], [500, 980, 1000]) } }]),
      ['warning slow-disk cp1'],
    ],
    ['too few samples', inspected([{ durations: { walFsync: histogram([0.064, 0.128, 0.256], [1, 2, 3]) } }]), []],
    [
      'slower than the last bucket',
      inspected([{ durations: { backendCommit: { ...histogram([0.1, 8], [1, 2]), total: 900 } } }]),
      ['warning slow-disk cp1'],
    ],
    ['clocks within a second', inspected([], clocks(0, 900, -300)), []],
    ['skew above a second, but within the measurement error', inspected([], clocks(0, 1150, 0)), []],
    ['one clock two seconds ahead', inspected([], clocks(0, 2000, 0)), ['warning clocks-differ cp2']],
    ['this machine’s own clock is wrong: no finding about the nodes', inspected([], clocks(7000, 7000, 7000)), []],
    ['expired', inspected([ofRole('etcd-server', { notAfter: inDays(-1) })]), ['critical certificate-expired cp1']],
    [
      'expires in 29 days',
      inspected([ofRole('etcd-peer', { notAfter: inDays(29) })]),
      ['warning certificate-soon cp1'],
    ],
    ['expires in 31 days', inspected([ofRole('etcd-peer', { notAfter: inDays(31) })]), []],
    [
      'the authority expires in half a year',
      inspected([ofRole('etcd-ca', { notAfter: inDays(100) })]),
      ['warning authority-soon cp1'],
    ],
    [
      'a key that does not match',
      inspected([ofRole('etcd-server', { key: 'other' })]),
      ['critical certificate-key cp1'],
    ],
    ['no key', inspected([ofRole('apiserver-etcd-client', { key: 'missing' })]), ['critical certificate-key cp1']],
    [
      'a certificate from another CA',
      inspected([ofRole('etcd-peer', { signed: false })]),
      ['critical certificate-authority cp1'],
    ],
    [
      'without the address of its member',
      inspected([ofRole('etcd-peer', { notCovered: ['10.0.0.11'] })]),
      ['warning certificate-names cp1'],
    ],
    [
      'a peer certificate without client usage',
      inspected([ofRole('etcd-peer', { usages: ['server'] })]),
      ['warning certificate-usage cp1'],
    ],
    ['a server certificate without client usage', inspected([ofRole('etcd-server', { usages: ['server'] })]), []],
    [
      'a file that is missing',
      inspected([
        { certificates: [{ role: 'etcd-server', file: '/x', problem: { reason: 'host-file-missing', what: 'no' } }] },
      ]),
      ['critical certificate-missing cp1'],
    ],
    [
      'nodes of two authorities',
      inspected([undefined, undefined, ofRole('etcd-ca', { fingerprints: ['other'] })]),
      ['critical authorities-differ cp3'],
    ],
    [
      'a CA in rotation counts as one CA',
      inspected([undefined, undefined, ofRole('etcd-ca', { fingerprints: ['other', 'etcd-ca'] })]),
      [],
    ],
    [
      'a copy in the manifest directory',
      inspected([withPods(['etcd.yaml', 'etcd'], ['etcd.yaml.bak', 'etcd'])]),
      ['warning manifest-copy cp1'],
    ],
    [
      'a copy of the API server’s manifest',
      inspected([withPods(['kube-apiserver.yaml', 'kube-apiserver'], ['old', 'kube-apiserver'])]),
      ['warning manifest-copy cp1'],
    ],
    [
      'a separate etcd is not a copy',
      inspected([
        {
          ...withPods(['etcd.yaml', 'etcd'], ['etcd-events.yaml', 'etcd-events']),
          etcd: {
            ...details(0).etcd,
            others: [{ source: '/m/etcd-events.yaml', name: 'events', clientUrl: 'http://x:1' }],
          } as never,
        },
      ]),
      [],
    ],
    [
      'two ambiguous etcd manifests: neither is called a copy',
      inspected([
        {
          ...withPods(['a.yaml', 'a-etcd'], ['b.yaml', 'b-etcd']),
          noEtcd: { reason: 'two-etcd-manifests', what: 'two' },
        },
      ]),
      [],
    ],
    ['another pod is not a copy', inspected([withPods(['etcd.yaml', 'etcd'], ['etcd-defrag.yaml', 'defrag'])]), []],
    [
      'kubeadm’s own manifest, while all is well',
      inspected([initial('cp1=https://10.0.0.11:2380')]),
      ['info initial-cluster-alone cp1'],
    ],
    ['initial-cluster-state=existing is safe', inspected([initial('cp1=https://10.0.0.11:2380', 'existing')]), []],
    [
      'kubeadm’s own manifest, and no data',
      inspected([{ ...initial('cp1=x'), ...exits('x', { disk: { ...disk(60 * gib).disk, hasMember: false } }) }]),
      ['critical member-down cp1', 'critical initial-cluster-alone cp1'],
    ],
    [
      'members that are gone, in a manifest',
      inspected([initial('cp1=x,cp2=y,cp9=z', 'existing')]),
      ['info initial-cluster-stale cp1'],
    ],
    [
      '--force-new-cluster left',
      inspected([initial('a,b', 'existing', true)]),
      ['critical force-new-cluster-left cp1'],
    ],
    [
      'an unstarted learner',
      inspected(withMembers([...listed(names), unstarted(true)])),
      ['warning member-never-started'],
    ],
    [
      'an unstarted voter: four votes, three are there',
      inspected(withMembers([...listed(names), unstarted(false)])),
      ['critical member-never-started', 'info even-number'],
    ],
    [
      'two members',
      inspected(
        [0, 1]
          .map((at) => ({ member: member(at, ['cp1', 'cp2']) }))
          .concat([{ member: gone, fencedBy: 'r-1' } as never]),
      ),
      ['warning fenced cp3', 'warning even-number'],
    ],
    [
      'lists that differ',
      inspected([{ member: member(0, names.slice(0, 2)) }]),
      ['warning member-lists-differ cp1,cp2,cp3'],
    ],
    [
      'an old 3.5 gets the upgrade note',
      inspected([{ member: member(0, names, { version: '3.5.16' }) }]),
      ['info upgrade-trap cp1'],
    ],
    [
      '3.6 beside an old 3.5',
      inspected([
        { member: member(0, names, { version: '3.5.25' }) },
        { member: member(1, names, { version: '3.6.14' }) },
      ]),
      ['critical upgrade-trap cp1'],
    ],
    [
      '3.6.3 may not start again when a member has left',
      inspected([{ member: member(0, names, { version: '3.6.3' }) }]),
      ['warning restart-trap cp1', 'info upgrade-to-3-7 cp1'],
    ],
    ['3.4 knows no such trap', inspected([{ member: member(0, names, { version: '3.4.30' }) }]), []],
    [
      'peer URLs of another address',
      inspected([{ etcd: { ...details(0).etcd, peerUrls: ['https://10.9.9.9:2380'] } as never }]),
      ['warning peer-urls-differ cp1'],
    ],
    [
      'an API server configured with a removed member',
      inspected([
        { apiServer: { url: 'x', state: 'ready', etcdServers: ['https://127.0.0.1:2379', 'https://10.0.0.99:2379'] } },
      ]),
      ['warning etcd-servers-gone cp1'],
    ],
    [
      'an API server configured with a host name',
      inspected([{ apiServer: { url: 'x', state: 'ready', etcdServers: ['https://etcd.example:2379'] } }]),
      [],
    ],
    [
      'etcd runs on other machines: quorum is not reported as lost',
      inspected(
        [0, 1, 2].map(() => ({
          member: gone,
          etcd: gone,
          certificates: [],
          noEtcd: { reason: 'etcd-external', what: 'elsewhere' },
        })),
      ),
      ['critical quorum-unknown'],
    ],
    [
      'an API server configured with current members',
      inspected([{ apiServer: { url: 'x', state: 'ready', etcdServers: ['https://10.0.0.12:2379'] } }]),
      [],
    ],
    [
      'an API server that is not ready',
      inspected([{ apiServer: { url: 'x', state: 'silent', etcdServers: [] } }]),
      ['warning api-server-not-ready cp1'],
    ],
    [
      'an operation is open',
      inspected([{ openOperation: { id: 'r-1', title: 't', by: 'b', undoing: false } }]),
      ['warning operation-open cp1'],
    ],
    ['no known snapshot', inspected([0, 1, 2].map(() => ({ snapshots: [] }))), ['info no-recent-snapshot']],
    [
      'reads are not confirmed',
      inspected([{ member: member(0, names, { readMs: gone }) }]),
      ['warning reads-unconfirmed cp1'],
    ],
    [
      'an agent of another version',
      inspected([], { ofNodes: [{ agentVersion: '0.0.9' }] }),
      ['warning agent-version cp1'],
    ],
    [
      'no agent, but etcd is healthy',
      inspected([new Failure({ reason: 'no-agent', what: 'none' })], seenFromOthers()),
      ['warning agent-silent cp1'],
    ],
    [
      'a node that is off and was left out of a recovery',
      inspected([...[0, 1].map((at) => ({ member: member(at, ['cp1', 'cp2']) })), agentSilent]),
      ['warning even-number', 'warning agent-silent cp3'],
    ],
    ['a member reachable only from its own node', inspected([], cutOff()), ['warning member-cut-off cp3']],
  ];
  test.each(cases)('reports the expected findings: %s', (_, inspection, rules) => {
    expect(rulesIn(inspection)).toEqual(rules);
  });

  test('advises probing the client port rather than /health', () => {
    const { findings } = diagnose(inspected([], cutOff())).diagnosis;
    expect(findings.flatMap(({ commands }) => commands)).toEqual([
      expect.stringMatching(/^on cp2: curl -vk https:\/\/[\w.]+:2379: /),
    ]);
  });

  function reply(error?: string) {
    const members = listed(names).map((each, at) => ({ ...each, status: member(at).status }));
    return {
      node: 'cp2',
      etcdClusterId: 'c0ffee',
      memberId: 'a002',
      alarms: [],
      members:
        error === undefined
          ? members
          : members.map((each) => (each.name === 'cp3' ? { ...each, status: gone, error } : each)),
    };
  }
  function seenFromOthers() {
    return { ofNodes: [{}, { seen: reply() }] };
  }
  function cutOff() {
    return { ofNodes: [{}, { seen: reply('no answer within 1.5 s') }] };
  }
});
