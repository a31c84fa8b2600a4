/** `doctor` advises and runs the smallest repair that the evidence supports. */
import { expect, test } from '@jest/globals';
import { allSteps } from '../../../core/cluster/operation/plan.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import type { PeerProbe } from '../../../core/base/protocol/node-data.ts';
import { type Cluster, clusterOf, clusterOfStates, reachableNodes } from '../../../plugin/cluster/cluster.ts';
import { formatRemedyCommand } from '../../../plugin/diagnosis/remedy.ts';
import { unlessOversized } from '../../../plugin/diagnosis/repair-sizes.ts';
import { planAddressCorrection, withCorrections } from '../../../plugin/repairs/config-repair/correct-addresses.ts';
import { justifiedBy } from '../../../plugin/repairs/justification.ts';
import { findWrongAddresses } from '../../../plugin/repairs/readdress/address-evidence.ts';
import { review } from '../../../plugin/safety/review.ts';
import { controlPlaneOf } from '../repairs/config-repair/control-planes.ts';
import { copy, type Copy, facts, inspectionOf, members, node, type Node } from '../repairs/nodes-with-data.ts';
import { diagnose } from './checked.ts';
import { certificate, certificates, details, found, inDays, rulesIn } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

const listedAt = (at: number) => `10.0.0.${11 + at}`;
const typo = '10.0.0.99';
const manifest = '/etc/kubernetes/manifests/etcd.yaml';
const flags = [
  'listen-peer-urls',
  'listen-client-urls',
  'initial-advertise-peer-urls',
  'advertise-client-urls',
] as const;

interface Machine {
  /** The machine's addresses. By default, the one in the member list. */
  readonly has?: readonly string[];
  /** The address in etcd's flags, or in each of them. */
  readonly uses?: string | Partial<Record<(typeof flags)[number], string>>;
  readonly name?: string;
  readonly certifies?: readonly string[];
  readonly notAfter?: string;
  /** The result of connecting to its own URL in the member list. */
  readonly probe?: PeerProbe['result'];
  readonly isOldAgent?: true;
  readonly data?: Partial<Copy>;
}

/** A node as its agent reports it, given its machine and its files. */
function machine(at: number, how: Parameters<typeof node>[1], setup: Machine = {}): Node {
  const { has = [listedAt(at)], uses = {}, name = `cp${at + 1}`, certifies = [listedAt(at)] } = setup;
  const hostIn = (flag: (typeof flags)[number]) => (typeof uses === 'string' ? uses : (uses[flag] ?? listedAt(at)));
  const isMissing = (host: string) => !has.includes(host);
  const advertised = [...new Set([hostIn('initial-advertise-peer-urls'), hostIn('advertise-client-urls')])];
  const checked = [...new Set([...flags.map(hostIn), ...[0, 1, 2].map(listedAt)])];
  const unusableListeners = flags
    .filter((flag) => flag.startsWith('listen') && isMissing(hostIn(flag)))
    .map((flag) => ({ flag, address: hostIn(flag) }));
  const missing = advertised.filter(isMissing);
  const { etcd: original } = details(at);
  const etcd = original && {
    ...original,
    name,
    peerUrls: [`https://${hostIn('initial-advertise-peer-urls')}:2380`],
    advertisedClientUrls: [`https://${hostIn('advertise-client-urls')}:2379`],
  };
  const names = {
    names: [...certifies],
    notCovered: advertised.filter((host) => !certifies.includes(host)),
    notAfter: setup.notAfter ?? inDays(300),
  };
  const seen: Partial<NodeDetails> = {
    etcd,
    storedPeerUrls: members.find((member) => member.name === name)?.peerUrls,
    certificates: certificates(certificate('etcd-server', names), certificate('etcd-peer', names)),
    ...(setup.isOldAgent !== true && {
      addresses: {
        own: checked.filter((host) => !isMissing(host)),
        missing: checked.filter(isMissing),
        unusableListeners,
      },
    }),
    ...(missing.length > 0 && {
      lostAddresses: {
        missing,
        unused: has.filter((host) => !advertised.includes(host)),
        isListenedOn: unusableListeners.some(({ address }) => missing.includes(address)),
      },
    }),
  };
  const plain = node(at, how, { ...copy(at, { 2: 100 }), ...setup.data });
  const peers = setup.probe === undefined ? [] : [{ url: `https://${listedAt(at)}:2380`, result: setup.probe }];
  const data = { ...plain.data, peers };
  return { seen: { ...plain.seen, ...seen }, state: { ...plain.state, etcd, data }, data };
}

const serves = (at: number) => machine(at, 'serves');
const waits = (at: number) => machine(at, 'leaderless');
const copied = (at: number, from: number, more: Machine = {}) =>
  machine(at, 'stopped', { uses: listedAt(from), name: `cp${from + 1}`, ...more });
const newAddress = (at: number) => `10.1.0.${11 + at}`;
const moved = (at: number, more: Machine = {}) => machine(at, 'stopped', { has: [newAddress(at)], ...more });
/** Its flags and certificates were changed by hand. */
const edited = (at: number, how: 'serves' | 'leaderless', more: Machine = {}) =>
  machine(at, how, { has: [newAddress(at)], uses: newAddress(at), certifies: [newAddress(at)], ...more });
const keepsBoth = (at: number) => ({ has: [listedAt(at), newAddress(at)] });

const findingsOf = (cluster: Cluster) =>
  diagnose(cluster)
    .diagnosis.findings.filter(({ severity }) => severity !== 'info')
    .map((finding) => withWeighedRemedies(finding, cluster));

function remediesOf(cluster: Cluster): string[] {
  const remedies = findingsOf(cluster).flatMap(({ remedies = [] }) => remedies);
  return [...new Set(remedies.map((remedy) => formatRemedyCommand(remedy).replace('kubectl etcd ', '')))];
}

/** The repairs that the report advises without a condition. */
function adviceOf(cluster: Cluster): string[] {
  const steps = findingsOf(cluster).flatMap(({ advice }) => advice);
  return [
    ...new Set(
      steps.flatMap(({ repair, when, args }) => (repair && when === undefined ? (args?.join(' ') ?? []) : [])),
    ),
  ];
}

const correct = (...nodes: number[]) => nodes.map((at) => `config repair cp${at + 1} etcd`);
const mistyped = (at: number, how: Parameters<typeof node>[1], flag: (typeof flags)[number]) =>
  machine(at, how, { uses: { [flag]: typo } });

test.each<[string, Node[], string[]]>([
  ["cp1's manifest on both other nodes", [waits(0), copied(1, 0), copied(2, 0)], correct(1, 2)],
  ["cp1's manifest on one other node", [serves(0), serves(1), copied(2, 0)], correct(2)],
  [
    "cp1's manifest on nodes with older agents",
    [waits(0), copied(1, 0, { isOldAgent: true }), copied(2, 0, { isOldAgent: true })],
    correct(1, 2),
  ],
  [
    "cp1's manifest, where one certificate names all nodes",
    [waits(0), ...[1, 2].map((at) => copied(at, 0, { certifies: [0, 1, 2].map(listedAt) }))],
    correct(1, 2),
  ],
  ['two exchanged manifests', [waits(0), copied(1, 2), copied(2, 1)], correct(1, 2)],
  [
    'a copied manifest and an expired certificate',
    [serves(0), serves(1), copied(2, 0, { notAfter: inDays(-1) })],
    correct(2),
  ],
  ['a copied manifest beside damaged data', [waits(0), copied(1, 0), machine(2, 'damaged')], correct(1)],
  ['a copied manifest beside a real move', [waits(0), copied(1, 0), moved(2)], correct(1)],
  ['a typo in all flags', [serves(0), serves(1), machine(2, 'stopped', { uses: typo })], correct(2)],
  ...(['listen-peer-urls', 'listen-client-urls'] as const).flatMap((flag): [string, Node[], string[]][] => [
    [`a typo in --${flag}, with a quorum`, [serves(0), serves(1), mistyped(2, 'stopped', flag)], correct(2)],
    [
      `a typo in --${flag}, without a quorum`,
      [waits(0), mistyped(1, 'stopped', flag), mistyped(2, 'stopped', flag)],
      correct(1, 2),
    ],
  ]),
  ...(['initial-advertise-peer-urls', 'advertise-client-urls'] as const).flatMap(
    (flag): [string, Node[], string[]][] => [
      [`a typo in --${flag}, with a quorum`, [serves(0), serves(1), mistyped(2, 'serves', flag)], []],
      [
        `a typo in --${flag}, without a quorum`,
        [mistyped(0, 'leaderless', flag), machine(1, 'stopped'), machine(2, 'stopped')],
        ['member start cp2', 'member start cp3'],
      ],
    ],
  ),
  [
    "flags that name the machine's second address, with a quorum",
    [serves(0), serves(1), edited(2, 'serves', keepsBoth(2))],
    [],
  ],
  [
    "flags that name the machines' second addresses, without a quorum",
    [0, 1, 2].map((at) => edited(at, 'leaderless', keepsBoth(at))),
    [],
  ],
  [
    'a member that NAT makes reachable at its listed address',
    [serves(0), serves(1), edited(2, 'serves', { probe: 'answers' })],
    [],
  ],
  ['a move beside a member that only needs a start', [waits(0), machine(1, 'stopped'), moved(2)], ['member start cp2']],
  ['a move, with a quorum', [serves(0), serves(1), moved(2)], ['readdress cp3=10.1.0.13']],
  ['two moves', [waits(0), moved(1), moved(2)], ['readdress cp2=10.1.0.12 cp3=10.1.0.13']],
  [
    'two machines that have exchanged their addresses',
    [waits(0), moved(1, { has: [listedAt(2)] }), moved(2, { has: [listedAt(1)] })],
    ['readdress cp2=10.0.0.13 cp3=10.0.0.12'],
  ],
  [
    'a lost address on the client network',
    [
      serves(0),
      serves(1),
      machine(2, 'stopped', {
        has: [listedAt(2), '10.2.0.23'],
        uses: { 'listen-client-urls': '10.2.0.13', 'advertise-client-urls': '10.2.0.13' },
        certifies: [listedAt(2), '10.2.0.13'],
      }),
    ],
    ['readdress cp3=10.2.0.23'],
  ],
  ['moves that were begun by hand', [0, 1, 2].map((at) => edited(at, 'leaderless')), ['readdress']],
  [
    'moves that were begun by hand, as older agents see them',
    [0, 1, 2].map((at) => edited(at, 'leaderless', { isOldAgent: true, probe: 'unreachable' })),
    ['readdress'],
  ],
])('chooses the smallest repair for %s', (_, nodes, expected) => {
  const cluster = inspectionOf(nodes);
  expect(remediesOf(cluster)).toEqual(expected);
  expect(adviceOf(cluster).filter((command) => !expected.includes(command))).toEqual([]);
});

test('names a copied manifest as the only cause, and shows what proves it', () => {
  const cluster = inspectionOf([waits(0), copied(1, 0), copied(2, 0)]);
  const causes = findingsOf(cluster).filter(({ causedBy }) => causedBy === undefined);
  expect(causes.map(({ what }) => what)).toEqual([
    "etcd on cp2, cp3 cannot start: its configuration has cp1's address",
  ]);
  expect(causes[0]?.evidence.slice(0, 2)).toEqual([
    `cp2: ${manifest} has 10.0.0.11, the address of cp1, and the name cp1`,
    "cp2 has not moved: it has 10.0.0.12, as in etcd's member list and its certificate",
  ]);
});

test('advises config repair for a mistyped address, even if the edit that caused it is known', () => {
  const inspection = inspectionOf([serves(0), serves(1), mistyped(2, 'stopped', 'listen-peer-urls')]);
  const setting = { name: '--listen-peer-urls', now: `https://${typo}:2380`, expected: 'https://10.0.0.13:2380' };
  const configuration = {
    files: [
      {
        path: manifest,
        components: ['etcd'],
        changedAt: inDays(0),
        comparisons: [{ reference: 'the last version', kind: 'used' as const, differences: [setting] }],
      },
    ],
  };
  const controlPlane = controlPlaneOf({ etcd: { state: 'exiting' } });
  const nodes = inspection.nodes.map((node, at) => (at === 2 ? { ...node, configuration, controlPlane } : node));
  const { evidence, commands } = found(clusterOf({ ...inspection, nodes }), 'address-wrong');
  expect(evidence).toContain(`+ --listen-peer-urls=${setting.now}`);
  expect(commands).toEqual(['kubectl etcd config repair cp3 etcd']);
});

test('a move without a quorum shows why nothing smaller helps', () => {
  expect(found(inspectionOf([waits(0), moved(1), moved(2)]), 'address-lost').evidence.slice(-2)).toEqual([
    "cp3 no longer has 10.0.0.13, its address in etcd's member list",
    'without cp2, cp3, too few members can start to update the member list',
  ]);
});

test('leaves a move without a quorum to the user while it is unclear which cluster is the real one', () => {
  const alone = (at: number) => moved(at, { data: { clusterId: `c${at}`, members: members.slice(at, at + 1) } });
  const divided = inspectionOf([alone(0), alone(1), alone(2)]);
  expect(divided.view.verdict).toBe('divided');
  expect(remediesOf(divided)).toEqual([]);
  expect(remediesOf(inspectionOf([moved(0), moved(1), moved(2)]))).toEqual([expect.stringMatching(/^readdress/)]);
});

test('leaves an unproven move to the user, after the edit that would undo it', () => {
  const unanswered = (at: number) => edited(at, 'leaderless', { ...keepsBoth(at), probe: 'closed' });
  expect(found(inspectionOf([waits(0), unanswered(1), unanswered(2)]), 'member-list-outdated').commands).toEqual([
    expect.stringMatching(/^on cp2.*peer-urls to https:\/\/10.0.0.12:2380/),
    expect.stringMatching(/^on cp3.*peer-urls to https:\/\/10.0.0.13:2380/),
    "only if you mean to change etcd's address on cp2, cp3: kubectl etcd readdress",
  ]);
});

test('peer URLs that differ without a failed connection do not explain an outage', () => {
  const [first] = findingsOf(inspectionOf([waits(0), ...[1, 2].map((at) => edited(at, 'leaderless', keepsBoth(at)))]));
  expect([first?.rule, first?.causedBy]).toEqual(['no-leader', undefined]);
  const stopped = (at: number) => machine(at, 'stopped', { ...keepsBoth(at), uses: newAddress(at), probe: 'closed' });
  expect(found(inspectionOf([waits(0), stopped(1), stopped(2)]), 'member-list-outdated').commands).toEqual([]);
});

test('a new address that was entered by hand is one problem with one repair', () => {
  const node = edited(2, 'leaderless', { certifies: [listedAt(2)], probe: 'unreachable' });
  const findings = findingsOf(inspectionOf([serves(0), serves(1), node]));
  expect(findings.length).toBeGreaterThan(2);
  expect(findings.filter(({ causedBy }) => causedBy === undefined)).toMatchObject([{ rule: 'peer-urls-differ' }]);
  expect(adviceOf(inspectionOf([serves(0), serves(1), node]))).toEqual(['readdress']);
});

test("does not take a second network card's address for the new one", () => {
  const { seen, ...rest } = moved(2);
  const lostAddresses = { missing: [listedAt(2)], unused: ['10.0.2.15'], isListenedOn: true, isOffNetwork: true };
  const cluster = inspectionOf([serves(0), serves(1), { ...rest, seen: { ...seen, lostAddresses } }]);
  expect(remediesOf(cluster)).toEqual([]);
  expect(found(cluster, 'address-lost').commands).toEqual([
    expect.stringContaining('give it its address back'),
    'kubectl etcd readdress cp3=ADDRESS',
  ]);
});

test('offers the edit for an unproven move while there is a quorum, too', () => {
  const cluster = inspectionOf([serves(0), serves(1), edited(2, 'serves', keepsBoth(2))]);
  expect(found(cluster, 'peer-urls-differ').commands.slice(-2)).toEqual([
    expect.stringMatching(/^on cp3.*peer-urls to https:\/\/10.0.0.13:2380/),
    expect.stringMatching(/^only if you mean to/),
  ]);
});

test('does not blame an outage on advertised URLs while the members listen where they are listed', () => {
  const nodes = [0, 1, 2].map((at): Node => {
    const uses = { 'initial-advertise-peer-urls': newAddress(at) };
    const plain = machine(at, 'stopped', { ...keepsBoth(at), uses, certifies: keepsBoth(at).has });
    return { ...plain, data: { ...plain.data, listenPeerUrls: ['https://0.0.0.0:2380'] } };
  });
  expect(rulesIn(inspectionOf(nodes))).toEqual(['critical quorum-lost cp1,cp2,cp3']);
});

test('a machine that does not answer is no reason for a new cluster while the others can form a quorum', () => {
  const recover = { kind: 'recover', because: justifiedBy('machine-silent', 'cp3 does not answer') } as const;
  const withSecond = (how: 'stopped' | 'damaged') => inspectionOf([waits(0), machine(1, how), machine(2, 'damaged')]);
  expect(unlessOversized(recover, withSecond('stopped'))).toEqual([]);
  expect(unlessOversized(recover, withSecond('damaged'))).toEqual([recover]);
});

test.each([
  ['with a quorum', 'serves'],
  ['without a quorum', 'leaderless'],
] as const)('a stale line in /etc/hosts leads to that file, and to no repair, %s', (_, how) => {
  const named = members.map((member) => ({ ...member, peerUrls: [`https://${member.name}.example:2380`] }));
  const nodes = named.map(({ peerUrls }, at): Node => {
    const { seen, state, data } = node(at, how, { ...copy(at, { 2: 100 }), members: named });
    const { etcd } = details(at);
    const peers = named.map(({ peerUrls: [url = ''] }, to): PeerProbe => {
      const isStale = to !== at && (how === 'leaderless' || (at === 0 && to === 2));
      return { url, result: isStale ? 'unreachable' : 'answers' };
    });
    return {
      seen: {
        member: seen.member && { ...seen.member, members: named },
        etcd: etcd && { ...etcd, peerUrls },
        storedPeerUrls: peerUrls,
      },
      state,
      data: { ...data, peers },
    };
  });
  const cluster = inspectionOf(nodes);
  expect([remediesOf(cluster), adviceOf(cluster)]).toEqual([[], []]);
  expect(found(cluster, 'peers-unreachable').commands.join('\n')).toMatch(/\/etc\/hosts.*getent hosts cp3.example/);
  expect(findingsOf(cluster).filter(({ causedBy }) => causedBy === undefined)).toHaveLength(1);
});

test('does not edit a copied manifest that also brought another version of etcd', () => {
  const inspection = inspectionOf([serves(0), serves(1), copied(2, 0)]);
  const earlier = { changes: [], barriers: ['members' as const, 'version' as const] };
  const controlPlane = controlPlaneOf({ etcd: { state: 'exiting', earlier } });
  const cluster = clusterOf({
    ...inspection,
    nodes: inspection.nodes.map((node) => (node.name === 'cp3' ? { ...node, controlPlane } : node)),
  });
  expect(remediesOf(cluster)).toEqual([]);
  expect(found(cluster, 'address-wrong').commands[0]).toMatch(/^on cp3.*own .*etcd.yaml back, with the name cp3/);
});

test('a public client address behind NAT is not a wrong address', () => {
  const uses = { 'advertise-client-urls': '203.0.113.7' };
  const behindNat = machine(2, 'serves', { uses, certifies: [listedAt(2), '203.0.113.7'] });
  expect(rulesIn(inspectionOf([serves(0), serves(1), behindNat]))).toEqual([]);
});

/** The reviewed plan of `config repair cp2 etcd`. */
function correctionOf(nodes: readonly Node[]) {
  const inspection = inspectionOf(nodes);
  const faults = reachableNodes(inspection).flatMap((node) => findWrongAddresses(node, inspection) ?? []);
  const cluster = clusterOfStates(inspection.identity, inspection.nodeStates);
  const [fault, targetState] = [faults[0], cluster.nodeStates[1]];
  if (fault === undefined || targetState === undefined) throw new Error('cp2 has no wrong address');
  const files = [manifest, '/etc/kubernetes/manifests/kube-apiserver.yaml', '/etc/hosts'].map((path) => ({
    path,
    addresses: [...fault.wrong],
    kind: 'workload' as const,
  }));
  const plan = planAddressCorrection({ ...cluster, ...facts, targetState, fault, files, report: controlPlaneOf() });
  return allSteps(review(plan, withCorrections(cluster, faults)).plan).map(({ does }) => does);
}

test.each([
  ["cp1's", [waits(0), copied(1, 0), copied(2, 0)], '10.0.0.11'],
  ["cp3's, which has cp2's", [waits(0), copied(1, 2), copied(2, 1)], '10.0.0.13'],
])("config repair edits only etcd's manifest, and restores the name, if cp2's manifest is %s", (_, nodes, from) => {
  expect(correctionOf(nodes)).toMatchObject([
    { kind: 'stop' },
    { kind: 'replace-addresses', moves: [{ from, to: '10.0.0.12' }], files: [expect.stringMatching(/\/etcd.yaml$/)] },
    {
      kind: 'start',
      etcdFlags: {
        name: 'cp2',
        'initial-cluster': 'cp1=https://10.0.0.11:2380,cp2=https://10.0.0.12:2380,cp3=https://10.0.0.13:2380',
        'initial-cluster-state': 'existing',
      },
    },
    { kind: 'record-settings' },
  ]);
});

test('config repair corrects the address of a damaged member, but leaves it stopped', () => {
  expect(correctionOf([serves(0), machine(1, 'damaged', { uses: typo }), serves(2)])).toMatchObject([
    { kind: 'stop', startsAgain: false },
    { kind: 'replace-addresses' },
  ]);
});

test('config repair does not guess which of two networks a mistyped client address was on', () => {
  const twoNetworks = { uses: { 'listen-client-urls': typo }, certifies: [listedAt(1), '10.2.0.12'] };
  expect(() => correctionOf([serves(0), machine(1, 'stopped', twoNetworks), serves(2)])).toThrow(
    /which address was meant/,
  );
});
