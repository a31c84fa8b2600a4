/** Tests which nodes a restore may leave out. */
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { emptyRegistry, upsertNodeRecord } from '../../../../core/cluster/access/register.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { unfencedWarnings } from '../../../../plugin/operation/fences.ts';
import { describeLeftOut } from '../../../../plugin/repairs/restore/left-out.ts';
import {
  selectNodes,
  parseNodeSelection,
  type NodeSelectionFlags,
} from '../../../../plugin/repairs/restore/node-selection.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { requireRestorableNodes } from '../../../../plugin/repairs/restore/refusals.ts';
import { failureOf } from '../../../support/local/failures.ts';
import { raftOf as storedRaftOf } from '../recover/facts.ts';
import { factsOf, prod, snapshotWith, nodeStateOf, without } from './facts.ts';
import { names, listOf, knownNodes, words, inspection } from './node-lists.ts';

describe('restoring on only some nodes', () => {
  test.each<[what: string, members: number, nodes: string | undefined, dead: string, up: string, refused: string]>([
    ['accepts restoring a single member', 1, undefined, '', 'cp1', ''],
    ['accepts restoring a single member named in --nodes', 1, 'cp1', '', 'cp1', ''],
    ['accepts restoring all three members', 3, undefined, '', 'cp1 cp2 cp3', ''],
    ['accepts restoring all three members named in --nodes', 3, 'cp1 cp2 cp3', '', 'cp1 cp2 cp3', ''],
    // One member of three can't form a quorum, so a node whose agent doesn't respond may be left out without being
    // declared dead.
    ['accepts leaving out one unreachable member of three', 3, 'cp1 cp2', '', 'cp1 cp2', ''],
    ['accepts leaving out one dead member of three', 3, 'cp1 cp2', 'cp3', 'cp1 cp2', ''],
    ['accepts --dead for one member of three without --nodes', 3, undefined, 'cp3', 'cp1 cp2', ''],
    // cp3's etcd is running.
    ['refuses to leave out a member that is running', 3, 'cp1 cp2', '', 'cp1 cp2 cp3', 'left-out-node-answers'],
    ['refuses --dead for a member that is running', 3, 'cp1 cp2', 'cp3', 'cp1 cp2 cp3', 'dead-node-answers'],
    // Two of three can form a quorum.
    ['refuses to leave out two of three members if neither is declared dead', 3, 'cp1', '', 'cp1', 'left-out-quorum'],
    ['accepts leaving out two of three members if one is declared dead', 3, 'cp1', 'cp2', 'cp1', ''],
    ['accepts leaving out two dead members of three', 3, 'cp1', 'cp2 cp3', 'cp1', ''],
    ['accepts --dead for two members of three without --nodes', 3, undefined, 'cp2 cp3', 'cp1', ''],
    [
      'refuses to leave out a running member even if another is declared dead',
      3,
      'cp1',
      'cp2',
      'cp1 cp3',
      'left-out-node-answers',
    ],
    [
      'gives every reason for refusing to leave out two running members',
      3,
      'cp1',
      '',
      'cp1 cp2 cp3',
      'left-out-quorum left-out-node-answers left-out-node-answers',
    ],
    ['refuses --dead for two members if one of them is running', 3, 'cp1', 'cp2 cp3', 'cp1 cp2', 'dead-node-answers'],
    ['accepts leaving out two unreachable members of five', 5, 'cp1 cp2 cp3', '', 'cp1 cp2 cp3', ''],
    [
      'refuses to leave out three of five members if none is declared dead',
      5,
      'cp1 cp2',
      '',
      'cp1 cp2',
      'left-out-quorum',
    ],
    ['accepts leaving out three of five members if one is declared dead', 5, 'cp1 cp2', 'cp3', 'cp1 cp2', ''],
    [
      'refuses to leave out four of five members if only one is declared dead',
      5,
      'cp1',
      'cp2',
      'cp1',
      'left-out-quorum',
    ],
    ['accepts leaving out four of five members if two are declared dead', 5, 'cp1', 'cp2 cp3', 'cp1', ''],
    ['accepts --dead for four members of five without --nodes', 5, undefined, 'cp2 cp3 cp4 cp5', 'cp1', ''],
    // With four members, two aren't a quorum but three are.
    ['accepts leaving out two unreachable members of four', 4, 'cp1 cp2', '', 'cp1 cp2', ''],
    ['refuses to leave out three of four members if none is declared dead', 4, 'cp1', '', 'cp1', 'left-out-quorum'],
  ])('%s', (_, members, nodes, dead, up, refused) => {
    const asked = { nodes: nodes === undefined ? undefined : words(nodes), dead: words(dead) };
    const selection = selectNodes(asked, inspection(members, words(up)));
    expect(selection.refusals.map(({ reason }) => reason)).toEqual(words(refused));
    for (const { exit, next } of selection.refusals) {
      expect({ exit, told: next !== undefined }).toEqual({ exit: 5, told: true });
    }
    const left = names(members).filter((name) => !selection.nodes.has(name));
    expect(selection.leftOut).toEqual(left.map((node) => ({ node, declaredDead: words(dead).includes(node) })));
  });

  const onto = (nodes: string, dead = ''): NodeSelectionFlags => ({ nodes: words(nodes), dead: words(dead) });
  const known = knownNodes(names(3));
  const reasons = (selectionFlags: NodeSelectionFlags, nodeStates: readonly NodeState[], nodes = known) =>
    selectNodes(selectionFlags, { knownNodes: nodes, nodeStates }).refusals.map(({ reason }) => reason);

  test('assumes one member per node if no member list is available', () => {
    const silent = without(nodeStateOf('cp1'), 'status', 'members');
    expect(reasons(onto('cp1'), [silent])).toEqual(['left-out-quorum']);
    expect(reasons(onto('cp1', 'cp3'), [silent])).toEqual([]);
  });

  test('ignores learners when counting the old quorum', () => {
    const members = listOf(['cp1', 'cp2', 'cp3', 'cp4', 'cp5'], ['cp4', 'cp5']);
    expect(reasons(onto('cp1 cp4 cp5'), [nodeStateOf('cp1', { members })], knownNodes(names(5)))).toEqual([
      'left-out-quorum',
    ]);
  });

  test("refuses if the left-out nodes would have a quorum according to any member's list", () => {
    const nodeStates = [
      nodeStateOf('cp1', { members: listOf(['cp1']) }),
      nodeStateOf('cp2', { members: listOf(names(5)) }),
    ];
    expect(reasons(onto('cp1 cp2'), nodeStates, knownNodes(names(5)))).toEqual(['left-out-quorum']);
  });

  test('matches a member to its node by address if the names differ', () => {
    const members = listOf(names(3)).map((each) => ({ ...each, name: `infra-${each.name}` }));
    const nodeState = nodeStateOf('cp1', { members });
    const own =
      nodeState.etcd === undefined ? nodeState : { ...nodeState, etcd: { ...nodeState.etcd, name: 'infra-cp1' } };
    expect(reasons(onto('cp1', 'cp2'), [own])).toEqual([]);
    expect(reasons(onto('cp1'), [own])).toEqual(['left-out-quorum']);
  });

  test('accepts and fences a member on an unknown node only if it is declared dead by name', () => {
    const two = knownNodes(names(2));
    const nodeStates = ['cp1', 'cp2'].map((name) => nodeStateOf(name, { members: listOf(names(3)) }));
    expect(selectNodes({ nodes: undefined, dead: [] }, { knownNodes: two, nodeStates }).agentlessMembers).toMatchObject(
      [{ id: 'a003' }],
    );
    const selection = selectNodes({ nodes: undefined, dead: ['cp3'] }, { knownNodes: two, nodeStates });
    expect(selection.agentlessMembers).toEqual([]);
    expect(selection.leftOut).toEqual([{ node: 'cp3', declaredDead: true }]);
  });

  test('promises neither a fence nor a rejoin for a member that is known only by its ID', () => {
    const members = listOf(names(3)).map((member) => (member.name === 'cp3' ? { ...member, name: '' } : member));
    const nodeStates = names(2).map((name) => nodeStateOf(name, { members }));
    const { leftOut } = selectNodes(
      { nodes: undefined, dead: ['a003'] },
      { knownNodes: knownNodes(names(2)), nodeStates },
    );
    const advice = JSON.stringify(planRestore(factsOf(nodeStates, { leftOut })).aftermath);
    expect(advice).toMatch(/member a003 was left out.*keep that machine off/);
    expect(advice).not.toMatch(/rejoin|fenced/);
    expect(describeLeftOut(leftOut)).toBe('left out: a003 (declared dead)');
  });

  test("doesn't require an already fenced node to be declared dead", () => {
    const fenced = (name: string) => nodeStateOf(name, { fencedBy: 'r-2345', members: listOf(names(3)) });
    const own = nodeStateOf('cp1', { members: listOf(['cp1']) });
    expect(reasons(onto('cp1'), [own, fenced('cp2'), fenced('cp3')])).toEqual([]);
    expect(reasons(onto('cp1', 'cp2'), [own, fenced('cp2'), fenced('cp3')])).toEqual(['dead-node-answers']);
  });

  test('refuses to leave out a node whose agent is silent but whose etcd answers', () => {
    const seen = listOf(names(3)).map((each) => ({ ...each, clientUrls: [] }));
    const status = nodeStateOf('cp1').status;
    const liveMembers = seen.map((each) => (each.name === 'cp2' || status === undefined ? each : { ...each, status }));
    const { nodeStates } = inspection(3, ['cp1']);
    const refusals = (selectionFlags: NodeSelectionFlags) =>
      selectNodes(selectionFlags, { knownNodes: known, nodeStates, liveMembers }).refusals.map(
        ({ reason, node }) => `${node ?? ''} ${reason}`,
      );
    expect(refusals(onto('cp1', 'cp2 cp3'))).toEqual(['cp3 dead-node-answers']);
    expect(refusals(onto('cp1', 'cp2'))).toEqual(['cp3 left-out-node-answers']);
    expect(refusals(onto('cp1 cp3', 'cp2'))).toEqual([]);
  });

  test('allows leaving out an answering node that has no etcd', () => {
    const noEtcd = { reason: 'etcd-not-found', what: 'there is no etcd on this node' } as const;
    const empty = without(nodeStateOf('cp3', { noEtcd }), 'etcd', 'status', 'members');
    expect(reasons(onto('cp1 cp2'), [nodeStateOf('cp1'), nodeStateOf('cp2'), empty])).toEqual([]);
  });
});

describe('wrong usage: exit code 2', () => {
  test('refuses a node that is in both --nodes and --dead', () => {
    const flags = { nodes: ['cp1', 'cp2'], dead: ['cp2'] };
    expect(failureOf(() => parseNodeSelection(flags))).toMatchObject({ reason: 'wrong-usage', exit: 2 });
  });

  test.each<[what: string, asked: NodeSelectionFlags, reason: Reason]>([
    ['an unknown node in --nodes', { nodes: ['cp1', 'cp9'], dead: [] }, 'unknown-node'],
    ['an unknown node in --dead', { nodes: ['cp1'], dead: ['cp9'] }, 'unknown-node'],
    ['--dead for all nodes', { nodes: undefined, dead: names(3) }, 'wrong-usage'],
  ])('refuses %s', (_what, selectionFlags, reason) => {
    expect(failureOf(() => selectNodes(selectionFlags, inspection(3, ['cp1'])))).toMatchObject({ reason, exit: 2 });
  });
});

test("never plans a restore if the nodes that are left out but not declared dead could form the old cluster's quorum", () => {
  const cluster = fc
    .integer({ min: 1, max: 7 })
    .chain((count) =>
      fc.record({
        count: fc.constant(count),
        nodes: fc.option(fc.subarray(names(count), { minLength: 1 }), { nil: undefined }),
        dead: fc.subarray(names(count)),
        up: fc.subarray(names(count)),
        lists: fc.boolean(),
      }),
    );
  let plans = 0;
  fc.assert(
    fc.property(cluster, ({ count, nodes, dead, up, lists }) => {
      const asked = { nodes, dead: dead.filter((name) => nodes?.includes(name) !== true) };
      const { knownNodes, nodeStates: full } = inspection(count, up);
      const nodeStates = lists ? full : full.map((nodeState) => without(nodeState, 'members', 'status'));
      const silent = names(count).filter((name) => !up.includes(name));
      const away = (node: string) => new Failure({ reason: 'agent-silent', what: 'it is silent', node });
      let plan;
      try {
        const selection = selectNodes(asked, { knownNodes, nodeStates });
        const unreachableNodes = new Map(silent.map((node) => [node, away(node)]));
        const looked = {
          cluster: prod,
          snapshot: snapshotWith(),
          nodeStates,
          unreachableNodes,
          selection,
          differentCluster: undefined,
        };
        const ready = requireRestorableNodes(looked).map(({ nodeState }) => nodeState);
        plan = planRestore(factsOf(ready, { leftOut: selection.leftOut, uploadNode: ready[0]?.node ?? '' }));
      } catch (error) {
        if (error instanceof Failure && [2, 5].includes(error.exit)) return;
        throw error;
      }
      plans += 1;
      const left = names(count).filter((name) => !plan.nodes.includes(name));
      const undeclared = left.filter((name) => !asked.dead.includes(name));
      expect(undeclared.length * 2).toBeLessThanOrEqual(count);
      // No running etcd is left out, and every left-out node is fenced before the new cluster starts.
      expect(left.filter((name) => up.includes(name))).toEqual([]);
      expect(plan.leftOut?.map(({ node }) => node) ?? []).toEqual(left);
      const at = (name: string) => plan.phases.findIndex((phase) => phase.name === name);
      if (left.length > 0) expect(at('fence')).toBeLessThan(at('start-etcd'));
      expect(at('fence') >= 0).toBe(left.length > 0);
    }),
    { numRuns: 2_000 },
  );
  expect(plans).toBeGreaterThan(50);
});

test.each([
  ['accepts nameless members at old addresses if the data on each node has their ID', ['a001', 'a002', 'a003'], []],
  ['refuses nameless members at old addresses whose ID is on no node', ['a001', 'b', 'c'], ['left-out-quorum']],
  ['does not guess the node of an ID that is on two nodes', ['a001', 'a002', 'a002'], ['left-out-quorum']],
])('%s', (_title, ids, reasons) => {
  const all = names(3);
  const members = listOf(all).map((member, at) => (at === 0 ? member : { ...member, name: '' }));
  const knownNodes = all.map((name, at) => ({ name, addresses: [`10.1.0.${at + 1}`] }));
  const nodeStates = all.map((name, at) => {
    const raft = { clusterId: 'c1', memberId: ids[at] ?? '', revision: 1, source: 'disk' } as const;
    return nodeStateOf(name, { members, raft: { ...raft, commitIndex: 1, appliedIndex: 1 } });
  });
  const { refusals } = selectNodes({ nodes: undefined, dead: [] }, { knownNodes, nodeStates });
  expect(refusals.map(({ reason }) => reason)).toEqual(reasons);
});

test("takes the names that one member's files lack from another member's list", () => {
  const all = names(3);
  const nameless = listOf(all).map((member, at) => (at === 0 ? member : { ...member, name: '' }));
  const knownNodes = all.map((name) => ({ name, addresses: [`${name}.example.com`] }));
  const nodeStates = all.map((name) => {
    const raft = { clusterId: 'c1', memberId: `other-${name}`, revision: 1, source: 'disk' } as const;
    const members = name === 'cp1' ? nameless : listOf(all);
    return nodeStateOf(name, { members, raft: { ...raft, commitIndex: 1, appliedIndex: 1 } });
  });
  expect(selectNodes({ nodes: undefined, dead: [] }, { knownNodes, nodeStates }).refusals).toEqual([]);
});

test('finds the nodes of nameless members by their peer URLs, if their data is damaged and SSH used other addresses', () => {
  const all = names(3);
  const members = listOf(all).map((member, at) => (at === 0 ? member : { ...member, name: '' }));
  const knownNodes = all.map((name) => ({ name, addresses: [`${name}.example.com`] }));
  const nodeStates = all.map((name) => ({ ...nodeStateOf(name, { members }), raft: undefined }));
  expect(selectNodes({ nodes: undefined, dead: [] }, { knownNodes, nodeStates }).refusals).toEqual([]);
});

describe('restoring on cp1 alone, while cp2 and cp3 may still have a quorum', () => {
  const url = (host: number, port = 2380) => `https://10.0.0.${host}:${port}`;
  const raftOf = (memberId: string) =>
    ({ clusterId: 'c1', memberId, revision: 1, source: 'disk', commitIndex: 1, appliedIndex: 1 }) as const;
  interface Story {
    /** The names in the member list. */
    readonly listed: readonly [string, string, string];
    /** The peer URL of the second member, if it isn't at cp2's address. */
    readonly secondUrl?: string;
    readonly cp1?: { readonly name?: string; readonly peerUrls?: string[]; readonly memberId?: string };
    /** A fenced node, cp4, has the second member's data and peer URL. */
    readonly hasFencedCopy?: boolean;
  }

  test.each<[what: string, story: Story]>([
    ["cp1 has taken over cp2's peer URL", { listed: ['cp1', 'cp2', 'cp3'], cp1: { peerUrls: [url(2)] } }],
    ['cp1 has the peer URL of a nameless member', { listed: ['cp1', '', ''], cp1: { peerUrls: [url(2)] } }],
    [
      "cp1 has a nameless member's old peer URL, but other data",
      { listed: ['cp1', '', ''], secondUrl: url(9), cp1: { peerUrls: [url(9)], memberId: 'a001' } },
    ],
    ["a nameless member is on another port of cp1's address", { listed: ['cp1', '', ''], secondUrl: url(1, 2480) }],
    ["cp1 has a copy of a nameless member's data", { listed: ['', '', ''], cp1: { memberId: 'a002' } }],
    [
      'cp1 has a copy of the data of a member on an unknown node',
      { listed: ['a', 'b', 'c'], secondUrl: url(9), cp1: { memberId: 'a002' } },
    ],
    [
      "a fenced node has a copy of a nameless member's data",
      { listed: ['cp1', '', ''], secondUrl: url(9), hasFencedCopy: true },
    ],
    ['all members have the same name', { listed: ['default', 'default', 'default'], cp1: { name: 'default' } }],
  ])('is refused if %s', (_, { listed, secondUrl = url(2), cp1 = {}, hasFencedCopy = false }) => {
    const members = listed.map((name, at) => ({
      id: `a00${at + 1}`,
      name,
      peerUrls: [at === 1 ? secondUrl : url(at + 1)],
    }));
    const stateOf = (node: string, { memberId, ...setup }: NonNullable<Story['cp1']>): NodeState => {
      const state = nodeStateOf(node, { members, raft: memberId === undefined ? undefined : raftOf(memberId) });
      return { ...state, etcd: state.etcd && { ...state.etcd, ...setup } };
    };
    const fenced = { ...stateOf('cp4', { memberId: 'a002', peerUrls: [secondUrl] }), fencedBy: 'r-2345' };
    const nodeStates = [stateOf('cp1', cp1), ...(hasFencedCopy ? [fenced] : [])];
    const { refusals } = selectNodes({ nodes: ['cp1'], dead: [] }, { knownNodes: knownNodes(names(4)), nodeStates });
    expect(refusals.map(({ reason }) => reason)).toEqual(['left-out-quorum']);
  });
});

test("doesn't count a member on a fenced node that only its etcd name identifies", () => {
  const members = listOf(names(3)).map((each) => ({ ...each, name: `infra-${each.name}`, peerUrls: [] }));
  const nodeStates = names(3).map((node): NodeState => {
    const state = nodeStateOf(node, { members, fencedBy: node === 'cp1' ? undefined : 'r-2345' });
    return { ...state, etcd: state.etcd && { ...state.etcd, name: `infra-${node}` } };
  });
  const selection = selectNodes({ nodes: ['cp1'], dead: [] }, { knownNodes: knownNodes(names(3)), nodeStates });
  expect(selection).toMatchObject({ refusals: [], agentlessMembers: [] });
});

test.each([
  ['places the member of a restore without flags on the node that has its data', 'http://localhost:2380', []],
  ['counts a lone member with a real address as left out', 'https://10.9.9.9:2380', ['left-out-quorum']],
])('%s', (_, peerUrl, reasons) => {
  const members = [{ id: 'a009', name: 'default', peerUrls: [peerUrl] }];
  const nodeStates = names(2).map((node) =>
    nodeStateOf(node, { members, raft: { ...storedRaftOf('cp1', '100/7.100'), memberId: 'a009' } }),
  );
  const { refusals } = selectNodes({ nodes: undefined, dead: [] }, { knownNodes: knownNodes(names(2)), nodeStates });
  expect(refusals.map(({ reason }) => reason)).toEqual(reasons);
});

test('finds the node of a member that was restored without flags, even if its database is damaged', () => {
  const members = [{ id: 'a009', name: '', peerUrls: ['http://localhost:2380'] }];
  const own = { folder: '/var/lib/etcd/member', memberId: 'a009', removed: [], newestRevision: 1 };
  const data = { own, setAside: [], peers: [], listenPeerUrls: [] };
  const nodeStates = [{ ...nodeStateOf('cp1', { members, data }), raft: undefined }];
  expect(
    selectNodes({ nodes: undefined, dead: [] }, { knownNodes: knownNodes(names(1)), nodeStates }).refusals,
  ).toEqual([]);
});

test.each([
  ['accepts nameless members whose nodes now run a new cluster at the same peer URLs', 'b', true, []],
  ['refuses nameless members if the new cluster at their peer URLs is stopped', 'b', false, ['left-out-quorum']],
  ['refuses nameless members if another old member has taken their peer URLs', 'a001', true, ['left-out-quorum']],
])('%s', (_, memberId, isRunning, reasons) => {
  const all = names(3);
  const old = listOf(all).map((member, at) => (at === 0 ? member : { ...member, name: '' }));
  const knownNodes = all.map((name) => ({ name, addresses: [`${name}.example.com`] }));
  const raft = { clusterId: 'c2', memberId, revision: 1, source: 'disk', commitIndex: 1, appliedIndex: 1 } as const;
  const startedOver = listOf(all)
    .slice(1)
    .map((member) => ({
      ...nodeStateOf(member.name, { members: [{ ...member, id: memberId }], raft }),
      ...(isRunning ? {} : { status: undefined }),
    }));
  const nodeStates = [nodeStateOf('cp1', { members: old }), ...startedOver];
  const { refusals } = selectNodes({ nodes: undefined, dead: [] }, { knownNodes, nodeStates });
  expect(refusals.map(({ reason }) => reason)).toEqual(reasons);
});

test.each([
  ['is fenced if the register lists its agent', { name: 'cp3' }, {}, true],
  ['is not fenced if the register lacks it', { name: 'cp1' }, {}, false],
  ['is not fenced if it was unregistered', { name: 'cp3', removed: true }, {}, false],
  ['is not fenced if the agents run only in pods', { name: 'cp3' }, { inPod: 'no systemd' }, false],
])('a dead node %s', (_what, record, state, isFenced) => {
  const register = upsertNodeRecord(emptyRegistry, { addresses: [], port: 2378, ...record });
  const { knownNodes, nodeStates } = inspection(3, ['cp1', 'cp2']);
  const { leftOut, formerMembers } = selectNodes(
    { nodes: undefined, dead: ['cp3'] },
    {
      knownNodes,
      nodeStates: nodeStates.map((each) => ({ ...each, ...state })),
      inspectedNodes: [{ access: { node: 'cp1', listening: true, register, reached: ['cp3'] } }],
    },
  );
  expect(describeLeftOut(leftOut).includes('fenced')).toBe(isFenced);
  expect(unfencedWarnings({ leftOut: [...leftOut] })).toHaveLength(isFenced ? 0 : 1);
  expect(formerMembers).toMatchObject([{ node: 'cp3', id: 'a003' }]);
});
