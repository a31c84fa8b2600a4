/** Tests which remedies doctor proposes, and the data loss that it predicts for each. */
import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/operation/messages.ts';
import { diagnose } from '../../../../plugin/commands/doctor/diagnose.ts';
import { withRemedies } from '../../../../plugin/commands/doctor/propose.ts';
import { byLoss } from '../../../../plugin/commands/doctor/remedy.ts';
import { agentSilent, details, exits, inspected, listed, member, type Change } from './inspections.ts';

type Node = readonly [Change | undefined, NodeState?];

const members = listed(['cp1', 'cp2', 'cp3']);

const sizes = { usedBytes: 0, freeBytes: 9e9, stateFreeBytes: 9e9, oneFileSystem: true };
const places = { ...sizes, dataDir: '/var/lib/etcd', besideData: '/beside', hasMember: true };

function stateOf(at: number, more: Partial<NodeState>): NodeState {
  return { node: `cp${at + 1}`, etcd: details(at).etcd, members, workloads: [], obstacles: [], ...more };
}

function sound(at: number, log = 'stopped by a signal', more: Partial<NodeState> = {}): Node {
  const position = { commitIndex: 100, appliedIndex: 100, lastEntry: { term: 7, index: 100 }, revision: 90 };
  const raft = { ...position, clusterId: 'c0ffee', memberId: members[at]?.id ?? '', source: 'disk' } as const;
  return [exits(log), stateOf(at, { raft, ...more })];
}

/** A damaged member whose log doesn't mention the damage. */
function damaged(at: number, logEnd?: number): Node {
  const remains = logEnd === undefined ? {} : { log: { clusterId: 'c0ffee', last: { term: 7, index: logEnd } } };
  const noRaft = { reason: 'member-damaged', what: 'its database is damaged' };
  return [exits('x'), stateOf(at, { noRaft, remains, places })];
}

function findingsOf(nodes: readonly Node[], dead: readonly string[] = []) {
  const ofNodes = nodes.map(([, state]) => ({ state }));
  const changes = nodes.map(([change]) => change);
  const inspection = inspected(changes, { ofNodes });
  return diagnose(inspection).diagnosis.findings.map((finding) => withRemedies(finding, inspection, dead));
}

function wiped(at: number): Node {
  return [exits('x', { disk: undefined }), stateOf(at, { places: { ...places, hasMember: false } })];
}

const well: Node = [undefined];
const off: Node = [agentSilent];

test.each<[string, Node[], string[], string[]]>([
  ['a stopped member is started', [well, well, sound(2)], [], ['member start cp3']],
  ['a damaged member rejoins, whatever its log says', [well, well, damaged(2)], [], ['member rejoin cp3']],
  ['a member without a data directory rejoins', [well, well, wiped(2)], [], ['member rejoin cp3']],
  ['a machine that is off is left alone', [well, well, off], [], []],
  ['a machine that is declared dead loses its member', [well, well, off], ['cp3'], ['member remove cp3']],
  ['two sound members are started', [sound(0), sound(1), damaged(2)], [], ['member start cp1', 'member start cp2']],
  ['no data is lost if the other logs are not longer', [damaged(0, 100), damaged(1, 99), sound(2)], [], ['recover']],
  [
    'extra entries on one member were never acknowledged',
    [damaged(0, 103), damaged(1, 100), sound(2)],
    [],
    ['recover'],
  ],
  [
    'extra entries on two members are salvaged, or would be lost',
    [damaged(0, 103), damaged(1, 103), sound(2)],
    [],
    ['salvage --node cp1 --restore --exact', 'recover, with loss'],
  ],
  ['two unreadable logs may hold lost writes', [damaged(0), damaged(1), sound(2)], [], ['recover, with loss']],
  ['never declares a node dead by itself', [damaged(0), off, sound(2)], [], []],
  [
    'members with sound files are started first, whatever their logs say',
    [sound(0, 'walpb: crc mismatch'), sound(1), damaged(2)],
    [],
    ['member start cp1', 'member start cp2', 'recover'],
  ],
  [
    'without a sound member, the logs of a quorum may give an exact salvage',
    [damaged(0, 103), damaged(1, 100), wiped(2)],
    [],
    ['salvage --restore --exact', 'salvage --restore, with loss'],
  ],
  [
    'a salvage from one log of three may be a loss',
    [damaged(0, 103), damaged(1), wiped(2)],
    [],
    ['salvage --restore, with loss'],
  ],
  ['nothing is salvaged while a node is off', [damaged(0, 103), damaged(1, 100), off], [], []],
  ['--dead is passed on', [damaged(0), off, sound(2)], ['cp2'], ['recover --dead cp2, with loss']],
])('%s', (_, nodes, dead, expected) => {
  const remedies = findingsOf(nodes, dead).flatMap((finding) => finding.remedies ?? []);
  expect(remedies.map(({ args, loses }) => args.join(' ') + (loses === undefined ? '' : ', with loss'))).toEqual(
    expected,
  );
});

test('treats "permission denied" as wrong file ownership, not as damage', () => {
  const denied = { uid: 998, gid: 997, files: [{ path: '/var/lib/etcd/member/snap/db', uid: 0, mode: 0o600 }] };
  const [finding] = findingsOf([well, well, sound(2, 'failed to open database: permission denied', { denied })]);
  expect(finding?.what).toContain('/var/lib/etcd/member/snap/db belongs to user 0');
  expect(finding?.commands.at(-1)).toContain('chown -R 998:997 /var/lib/etcd');
  expect(finding?.remedies).toEqual([{ args: ['member', 'start', 'cp3'] }]);
});

test('points to an intact database when no member can start', () => {
  const remains = { database: { file: '/var/lib/etcd/member/snap/db', revision: 88 } };
  const noRaft = { reason: 'wal-damaged', what: 'the write-ahead log is damaged' };
  const [finding] = findingsOf([damaged(0), damaged(1), [exits('x'), stateOf(2, { noRaft, remains })]]);
  expect(finding?.commands.join('\n')).toMatch(/sound up to revision 88.*restore \/var\/lib\/etcd\/member\/snap\/db/);
});

test.each<[string, string, Node[], string[]]>([
  ['recovery', 'v-7kq2m', [well, well], ['rollback', 'resume, with loss']],
  ['readdress without quorum', 'n-7kq2m', [sound(1), sound(2)], ['rollback', 'resume, with loss']],
  ['readdress with quorum', 'n-7kq2m', [well, well], ['resume', 'rollback']],
])('proposes resuming an interrupted %s first only if resuming loses no data', (_, id, others, expected) => {
  const openOperation = { id, title: 'something', by: 'anna', undoing: false };
  const first: Node = others.includes(well) ? [{ openOperation }] : [exits('x', { openOperation })];
  const { remedies } = findingsOf([first, ...others]).find(({ rule }) => rule === 'operation-open') ?? {};
  expect(remedies?.map(({ args, loses }) => `${args[1]}${loses === undefined ? '' : ', with loss'}`)).toEqual(expected);
});

test.each([
  [-5, false],
  [5, true],
])('rejoining a minority member loses data only if it is ahead (lead of %d revisions: %s)', (ahead, isLoss) => {
  const holding = (at: number, revision: number): Node => [
    { member: member(at, ['cp1', 'cp2', 'cp3'], { revision, raftIndex: 5000, raftAppliedIndex: 5000 }) },
  ];
  const findings = findingsOf([holding(0, 900), holding(1, 900), holding(2, 900 + ahead)]);
  const { remedies } = findings.find(({ rule }) => rule === 'revisions-differ') ?? {};
  expect(remedies?.map(({ args, loses }) => [args.join(' '), loses !== undefined])).toEqual([
    ['member rejoin cp3', isLoss],
  ]);
});

test('ranks lossless remedies first, then the others by how much data they keep', () => {
  const lossy = (keepsRevision: number) => ({ args: [String(keepsRevision)], loses: 'some', keepsRevision });
  expect(byLoss([lossy(5), lossy(9), { args: ['all'] }]).flatMap(({ args }) => args)).toEqual(['all', '9', '5']);
});
