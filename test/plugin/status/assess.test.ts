import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { buildClusterView } from '../../../core/cluster/view/view.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { AgentReport } from '../../../core/base/protocol/messages.ts';
import { renderStatus } from '../../../plugin/status/show.ts';
import { observations } from '../../core/cluster/view/observations.ts';
import { asText } from '../../support/local/as-text.ts';
import { assessed, withFacts, membersOf, nodesNamed, inspected, pluginVersion, reportOf } from './cluster.ts';

interface Case {
  readonly is: string;
  readonly members: readonly string[];
  /**
   * The expected result: the health, the exit code, how many members are healthy, how many are needed, and how many may
   * fail.
   */
  readonly then: string;
}

const cases: readonly Case[] = [
  {
    is: 'healthy if all three members are up',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower'],
    then: 'healthy 0: 3/3 needs 2, may lose 1',
  },
  {
    is: 'degraded if one of three members is down',
    members: ['cp1 leader', 'cp2 follower', 'cp3 down'],
    then: 'degraded 3: 2/3 needs 2, may lose 0',
  },
  {
    is: 'quorum lost if two of three members are down',
    members: ['cp1 no-leader', 'cp2 down', 'cp3 down'],
    then: 'quorum-lost 4: 0/3 needs 2, may lose 0',
  },
  {
    is: 'quorum lost if two of three members are down and the leader has not noticed yet',
    members: ['cp1 leader slow', 'cp2 down', 'cp3 down'],
    then: 'quorum-lost 4: 0/3 needs 2, may lose 0',
  },
  {
    is: 'degraded, not quorum lost, if two members are unreachable but a linearizable read succeeds',
    members: ['cp1 leader', 'cp2 down', 'cp3 down'],
    then: 'degraded 3: 1/3 needs 2, may lose 0',
  },
  {
    is: 'quorum lost while no member has a leader',
    members: ['cp1 no-leader', 'cp2 no-leader', 'cp3 no-leader'],
    then: 'quorum-lost 4: 0/3 needs 2, may lose 0',
  },
  {
    is: 'degraded if one member is cut off from the leader',
    members: ['cp1 leader', 'cp2 follower', 'cp3 no-leader'],
    then: 'degraded 3: 2/3 needs 2, may lose 0',
  },
  {
    is: 'degraded if one member cannot serve linearizable reads',
    members: ['cp1 leader', 'cp2 follower', 'cp3 slow'],
    then: 'degraded 3: 2/3 needs 2, may lose 1',
  },
  {
    is: 'healthy with a learner, which does not count towards quorum',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 learner'],
    then: 'healthy 0: 3/3 needs 2, may lose 1',
  },
  {
    is: 'degraded if a learner is down',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 learner down'],
    then: 'degraded 3: 3/3 needs 2, may lose 1',
  },
  {
    is: 'degraded if a learner was never started',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', '? learner unstarted'],
    then: 'degraded 3: 3/3 needs 2, may lose 1',
  },
  {
    is: 'quorum lost if one of two voters was never started',
    members: ['cp1 leader slow', '? unstarted'],
    then: 'quorum-lost 4: 0/2 needs 2, may lose 0',
  },
  {
    is: 'degraded if one member has a NOSPACE alarm',
    members: ['cp1 leader', 'cp2 follower NOSPACE', 'cp3 follower'],
    then: 'degraded 3: 2/3 needs 2, may lose 1',
  },
  {
    is: 'degraded, with quorum intact, if all members have a NOSPACE alarm',
    members: ['cp1 leader NOSPACE', 'cp2 follower NOSPACE', 'cp3 follower NOSPACE'],
    then: 'degraded 3: 0/3 needs 2, may lose 1',
  },
  {
    is: 'degraded, with no fault tolerance, if one of three members has a CORRUPT alarm',
    members: ['cp1 leader', 'cp2 follower CORRUPT', 'cp3 follower'],
    then: 'degraded 3: 2/3 needs 2, may lose 0',
  },
  { is: 'healthy for a single member', members: ['cp1 leader'], then: 'healthy 0: 1/1 needs 1, may lose 0' },
  {
    is: 'healthy, with no fault tolerance, for two members',
    members: ['cp1 leader', 'cp2 follower'],
    then: 'healthy 0: 2/2 needs 2, may lose 0',
  },
  {
    is: 'healthy, tolerating only one failure, for four members',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 follower'],
    then: 'healthy 0: 4/4 needs 3, may lose 1',
  },
  {
    is: 'healthy, tolerating two failures, for five members',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 follower', 'cp5 follower'],
    then: 'healthy 0: 5/5 needs 3, may lose 2',
  },
  {
    is: 'degraded if two of five members are down',
    members: ['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 down', 'cp5 down'],
    then: 'degraded 3: 3/5 needs 3, may lose 0',
  },
  {
    is: 'quorum lost if three of five members are down',
    members: ['cp1 no-leader', 'cp2 no-leader', 'cp3 down', 'cp4 down', 'cp5 down'],
    then: 'quorum-lost 4: 0/5 needs 3, may lose 0',
  },
];

test.each(cases)('reports $is', ({ members, then }) => {
  expect(inShort(inspected(membersOf(members), nodesNamed(['cp1', 'cp2', 'cp3', 'cp4', 'cp5'])))).toBe(then);
});

function inShort(cluster: ReturnType<typeof inspected>): string {
  const { document, exit } = assessed(cluster);
  const { health, quorum } = document;
  if (quorum === null) return `${health} ${exit}`;
  return `${health} ${exit}: ${quorum.healthy}/${quorum.members} needs ${quorum.needed}, may lose ${quorum.canLose}`;
}

const silence = new Failure({
  reason: 'no-member-answers',
  what: 'no agent can list the members',
  why: 'connection refused',
});
const three = nodesNamed(['cp1', 'cp2', 'cp3']);

test.each([
  {
    is: 'quorum lost if every etcd is down',
    reports: [reportOf('cp1', 'x'), reportOf('cp2', 'x'), reportOf('cp3', 'x')],
    then: 'quorum-lost 4: 0/3 needs 2, may lose 0',
  },
  {
    is: 'quorum lost if two members are down and the third has no report',
    reports: [reportOf('cp1', 'x'), reportOf('cp2', 'x')],
    then: 'quorum-lost 4: 0/3 needs 2, may lose 0',
  },
  {
    is: 'unknown health if one member is down and the other nodes are off',
    reports: [reportOf('cp1', 'x')],
    off: ['cp2', 'cp3'],
    then: 'unknown 1',
  },
  { is: 'unknown health if no agent is reachable', reports: [], off: ['cp1', 'cp2', 'cp3'], then: 'unknown 1' },
  { is: 'unknown if one member is down and two have no report', reports: [reportOf('cp1', 'x')], then: 'unknown 1' },
  { is: 'unknown health if there are no reports', reports: [], then: 'unknown 1' },
])('without a member list, reports $is', ({ reports, off = [], then }) => {
  const silent = new Failure({ reason: 'agent-silent', what: 'the agent does not answer within 3 s' });
  const asked: [string, AgentReport | Failure][] = [
    ...reports.map((report): [string, AgentReport] => [report.node, report]),
    ...off.map((node): [string, Failure] => [node, silent]),
  ];
  expect(inShort(inspected(silence, three, asked))).toBe(then);
});

test("uses the agent's report to explain why a member doesn't answer", () => {
  const reply = membersOf(['cp1 leader', 'cp2 follower', 'cp3 down']);
  const { document } = assessed(inspected(reply, three, [['cp3', reportOf('cp3', 'walpb: crc mismatch')]]));
  expect(document.members[2]).toMatchObject({
    name: 'cp3',
    healthy: false,
    status: 'etcd exits: "walpb: crc mismatch" (6 restarts)',
    errors: ['connection refused'],
    version: null,
    lag: null,
  });
});

test("doesn't attribute one member's alarm to the others", () => {
  const { document } = assessed(inspected(membersOf(['cp1 leader', 'cp2 follower NOSPACE', 'cp3 follower']), three));
  expect(document.members.map(({ name, alarms, errors, status }) => ({ name, alarms, errors, status }))).toEqual([
    { name: 'cp1', alarms: [], errors: [], status: 'healthy' },
    { name: 'cp2', alarms: ['NOSPACE'], errors: [], status: 'alarm NOSPACE' },
    { name: 'cp3', alarms: [], errors: [], status: 'healthy' },
  ]);
});

test('reports degraded for an alarm that names no listed member', () => {
  const { members, ...reply } = membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']);
  const errors = ['memberID:0 alarm:CORRUPT '];
  const alarmed = members.map((member) => ({ ...member, status: member.status && { ...member.status, errors } }));
  expect(assessed(inspected({ ...reply, members: alarmed }, three))).toMatchObject({
    exit: 3,
    document: { problems: [{ node: null, what: expect.stringContaining('alarm CORRUPT') }] },
  });
});

test('measures lag from the leader, and never reports negative lag', () => {
  const { document } = assessed(inspected(membersOf(['cp1 follower', 'cp2 leader', 'cp3 follower']), three));
  // The leader's index is 4999; cp1, asked later, has applied 5000 already.
  expect(document.members.map(({ lag }) => lag)).toEqual([0, 1, 3]);
});

test('reports missing, unready, silent and outdated agents without changing the exit code', () => {
  const nodes = nodesNamed(['cp1', 'cp2', 'cp3', 'cp4'], {
    cp1: undefined,
    cp2: { pod: 'agent-cp2', ready: false, reason: 'ImagePullBackOff' },
    cp3: { pod: 'agent-cp3', ready: true, version: '0.0.9' },
  });
  const reply = membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower', 'cp4 follower']);
  const silent = new Failure({ reason: 'agent-silent', what: 'the agent does not answer within 3 s' });
  const { document, exit } = assessed(
    withFacts(inspected(reply, nodes, [['cp4', silent]]), { cp3: { agentVersion: '0.0.9' } }),
  );
  expect(exit).toBe(0);
  expect(document.agents).toEqual({ missing: ['cp1'], notReady: ['cp2', 'cp4'], otherVersion: ['cp3'] });
  expect(asText(document.problems)).toEqual([
    { node: 'cp1', what: 'no agent on this node', next: 'kubectl etcd install' },
    { node: 'cp2', what: 'the agent is not ready: ImagePullBackOff', next: null },
    { node: 'cp4', what: 'the agent is not ready: the agent does not answer within 3 s', next: null },
    {
      node: 'cp3',
      what: 'the agent on cp3 is older than this plugin',
      next: 'upgrade the agents: kubectl etcd install',
    },
  ]);
});

test('reports a node fenced by a restore, whether known from the register or from its own agent', () => {
  const nodes = nodesNamed(['cp1', 'cp2', 'cp3', 'cp4']);
  const at = '2026-11-21T00:00:00.000Z';
  const fence = { node: 'cp3', operation: 'r-2345', at, by: 'anna' };
  const fences = [fence, { ...fence, node: 'cp4', lifted: { at, by: 'anna' } }];
  const register = {
    nodes: [{ name: 'cp3', version: 1, addresses: [], port: 2378 }],
    certificates: [],
    revocations: [],
    fences,
  };
  const keptStopped = { reason: 'fence-lifted', what: 'the fence was lifted', next: 'mv a b' } as const;
  const report = { protocol: 1, version: pluginVersion, node: 'cp4', keptStopped };
  const { document, exit } = assessed({
    ...inspected(membersOf(['cp1 leader', 'cp2 follower']), nodes, [['cp4', report]]),
    access: { state: { node: 'cp1', listening: true, register, reached: ['cp3'] }, file: undefined },
  });
  expect(exit).toBe(0);
  expect(document.nodesWithoutMember).toEqual(['cp3', 'cp4']);
  expect(asText(document.problems.filter(({ what }) => !what.startsWith('no agent')))).toEqual([
    {
      node: 'cp3',
      what: expect.stringMatching(/^fenced by operation r-2345, which left it out/),
      next: 'kubectl etcd operation show r-2345',
    },
    { node: 'cp4', what: 'the fence was lifted', next: 'mv a b' },
    { node: null, what: expect.stringMatching(/^don't run the installer[^:]* cp3 has rejoined[^:]*$/), next: null },
  ]);
});

test('reports an unfinished operation first and only once, whether or not etcd answers', () => {
  const nodes = nodesNamed(['cp1', 'cp2', 'cp3']);
  const openOperation = { id: 'r-2345', title: 'restore a.db', by: 'anna@laptop' };
  const report = (node: string) => ({ protocol: 1, version: pluginVersion, node, openOperation });
  const named = {
    node: null,
    what: expect.stringMatching(/^operation r-2345 is not finished: restore a.db/) as unknown,
    next: 'kubectl etcd operation list',
  };
  const silent = new Failure({ reason: 'no-member-answers', what: 'no agent can list the members' });
  const stopped = assessed(
    inspected(silent, nodes, [
      ['cp1', report('cp1')],
      ['cp2', report('cp2')],
    ]),
  ).document;
  expect(asText(stopped.problems[0])).toEqual(named);
  expect(stopped.problems.filter(({ what }) => what.includes('r-2345'))).toHaveLength(1);
  const running = { ...membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']), openOperation };
  expect(asText(assessed(inspected(running, nodes)).document.problems[0])).toEqual(named);
});

test('reports members without a node and nodes without a member', () => {
  const nodes = [
    ...nodesNamed(['cp1']),
    { name: 'cp9', addresses: ['10.9.9.9'], controlPlane: true, agent: undefined },
  ];
  const { document } = assessed(inspected(membersOf(['cp1 leader', 'infra3 follower']), nodes));
  expect(document.nodesWithoutMember).toEqual(['cp9']);
  expect(document.members[1]).toMatchObject({ name: 'infra3', node: null });
  expect(document.problems.map(({ node, what }) => `${node ?? '-'}: ${what}`)).toEqual([
    '-: member infra3 answers, but is not on any control-plane node of this cluster',
    'cp9: this node has no etcd member',
    'cp9: no agent on this node',
  ]);
});

test('without quorum, suggests saving from the survivor with the highest applied index', () => {
  const reply = membersOf(['cp1 no-leader', 'cp2 no-leader', 'cp3 down', 'cp4 down', 'cp5 down']);
  const members = reply.members.map((member) =>
    member.name === 'cp2' && member.status
      ? { ...member, status: { ...member.status, raftAppliedIndex: 6000 } }
      : member,
  );
  const { document } = assessed(inspected({ ...reply, members }, nodesNamed(['cp1', 'cp2', 'cp3', 'cp4', 'cp5'])));
  expect(asText(document.problems[0]?.next)).toBe('kubectl etcd snapshot save --node cp2');
});

test('reports a member that restarted with data missing, even if the cluster is healthy', () => {
  const had = { at: '2026-11-21T10:00:00Z', term: 7, index: 5000 };
  const setBack = { foundAt: had.at, had, missing: 'something' } as const;
  const seen = inspected(membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']), nodesNamed(['cp1', 'cp2', 'cp3']));
  const { document, exit } = assessed(withFacts(seen, { cp2: { selfCheck: { setBack } } }));
  expect(exit).toBe(0);
  expect(asText(document.problems)).toEqual([
    {
      node: 'cp2',
      what: 'etcd on cp2 restarted with data missing, but is still a voting member: acknowledged writes are lost',
      next: 'kubectl etcd doctor',
    },
  ]);
});

test('reports a database near its quota', () => {
  const reply = membersOf(['cp1 leader']);
  const small = reportOf('cp1');
  const report = { ...small, ...(small.etcd ? { etcd: { ...small.etcd, quotaBytes: 1.2 * 1024 ** 3 } } : {}) };
  const { document, exit } = assessed(inspected(reply, nodesNamed(['cp1']), [['cp1', report]]));
  expect(exit).toBe(0);
  expect(document.problems.map(({ what }) => what)).toEqual([
    "member cp1's database uses 91 % of its 1.2 GiB quota; at the quota etcd refuses writes",
  ]);
});

test('sorts members by node name, comparing numbers numerically', () => {
  const reply = membersOf(['cp10 leader', 'cp9 follower', 'cp1 follower']);
  const { document } = assessed(inspected({ ...reply, node: 'cp10' }, nodesNamed(['cp1', 'cp9', 'cp10'])));
  expect(document.members.map(({ node }) => node)).toEqual(['cp1', 'cp9', 'cp10']);
});

test('keeps the quorum figures consistent for any combination of member states', () => {
  const voters = ['leader', 'follower', 'down', 'no-leader', 'slow', 'follower NOSPACE', 'follower CORRUPT'];
  const kind = fc.constantFrom(...voters, 'learner', 'learner down');
  fc.assert(
    fc.property(fc.array(kind, { minLength: 1, maxLength: 9 }), (kinds) => {
      // The list comes from a voter that answers.
      fc.pre(kinds.some((kind) => !/down|learner/.test(kind)));
      const members = kinds.map((kind, at) => `cp${at} ${kind}`);
      const { document, exit } = assessed(inspected(membersOf(members), nodesNamed(['cp0'])));
      const { quorum, health } = document;
      if (quorum === null) throw new Error('the list was there');
      expect(quorum.needed * 2).toBeGreaterThan(quorum.members);
      expect((quorum.needed - 1) * 2).toBeLessThanOrEqual(quorum.members);
      expect(quorum.healthy).toBeLessThanOrEqual(quorum.voting);
      expect(quorum.canLose).toBeLessThanOrEqual(Math.max(0, quorum.voting - quorum.needed));
      expect(exit).toBe({ healthy: 0, degraded: 3, 'quorum-lost': 4, divided: 1, abandoned: 1, unknown: 1 }[health]);
      expect(health === 'healthy').toBe(
        kinds.every((kind) => ['leader', 'follower', 'learner'].includes(kind)) && health !== 'quorum-lost',
      );
      expect(document.members).toHaveLength(kinds.length);
    }),
  );
});

test('when the leader has just gone silent, first reports that no member can confirm a read', () => {
  const reply = membersOf(['cp1 leader', 'cp2 slow', 'cp3 slow']);
  const members = reply.members.map(({ status, ...member }) =>
    member.name === 'cp1' || status === undefined
      ? { ...member, error: 'no answer within 2 s' }
      : { ...member, status },
  );
  const { document, exit } = assessed(inspected({ ...reply, node: 'cp2', memberId: 'a002', members }, three));
  expect(exit).toBe(3);
  expect(asText(document.problems[0])).toEqual({
    node: null,
    what: 'cp2, cp3 answer but do not serve consistent reads',
    next: 'unless an election ends it within seconds: kubectl etcd doctor',
  });
  expect(document.members[0]?.status).toBe('does not answer within 2 s');
});

describe('when it is unclear which members form the cluster', () => {
  const shown = (nodes: string, silent: readonly string[] = []) => {
    const view = buildClusterView(observations(nodes));
    const failure = new Failure({ reason: 'agent-silent', what: 'the agent does not answer within 3 s' });
    const reports = silent.map((node) => [node, failure] as const);
    return assessed({ ...inspected(membersOf(['cp1 leader']), three, reports), view });
  };

  test('reports three one-member clusters as divided, with no member healthy', () => {
    const { document, exit } = shown('a:leader@5 b:leader@7 c:leader@6');
    expect({ exit, health: document.health, quorum: document.quorum }).toEqual({
      exit: 1,
      health: 'divided',
      quorum: null,
    });
    expect(document.members.map(({ node, healthy, status }) => [node, healthy, status])).toEqual(
      ['cp1', 'cp2', 'cp3'].map((node) => [node, false, 'lists itself alone']),
    );
    expect(asText(document.problems)).toEqual([
      {
        node: null,
        what: 'there are 3 clusters, and it is unclear which one is right: cp2 (revision 7); cp3 (revision 6); cp1 (revision 5)',
        next: 'kubectl etcd doctor',
      },
    ]);
    expect(String(renderStatus(document, { format: 'table' }))).toMatch(
      /^CLUSTER prod-eu1 {3}DIVIDED INTO SEVERAL CLUSTERS\n/,
    );
  });

  test('reports unknown health when one member lists only itself and the others are silent', () => {
    const { document, exit } = shown('a:leader silent-agent silent-agent', ['cp2', 'cp3']);
    expect({ exit, health: document.health }).toEqual({ exit: 1, health: 'unknown' });
    expect(document.problems[0]?.what).toMatch(/^cp1 lists only itself, and may have been wiped/);
  });
});

test('calls a cluster degraded while an unfinished operation has yet to join its other members', () => {
  const nodes = nodesNamed(['cp1', 'cp2', 'cp3']);
  const openOperation = { id: 'c-2345', title: 'recover', by: 'anna@laptop' };
  expect(assessed(inspected(membersOf(['cp1 leader']), nodes)).exit).toBe(0);
  expect(assessed(inspected({ ...membersOf(['cp1 leader']), openOperation }, nodes)).exit).toBe(3);
});
