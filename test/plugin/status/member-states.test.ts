/** Members that answer, but are not healthy. */
import { expect, test } from '@jest/globals';
import { assessed, withFacts, inspected, membersOf, nodesNamed } from './cluster.ts';

test('reports that etcd requires authentication instead of suspecting an election', () => {
  const reply = membersOf(['cp1 leader']);
  const members = reply.members.map((member) =>
    member.status === undefined ? member : { ...member, status: { ...member.status, wantsUser: 'user name is empty' } },
  );
  const { document, exit } = assessed(inspected({ ...reply, members }, nodesNamed(['cp1'])));
  expect({ exit, status: document.members[0]?.status }).toEqual({ exit: 3, status: 'wants a user' });
  expect(document.problems.map(({ what }) => what)).toEqual([
    'etcd answers, but requires a user: authentication is enabled (user name is empty)',
  ]);
});

test('a member between two kills is not healthy', () => {
  const { document, exit } = assessed(
    withFacts(inspected(membersOf(['cp1 leader']), nodesNamed(['cp1'])), {
      cp1: { selfCheck: { keepsRestarting: true } },
    }),
  );
  expect(document).toMatchObject({ health: 'degraded', members: [{ status: 'keeps restarting' }] });
  expect(exit).toBe(3);
});

test.each([
  ['through agents, leaves a full database to doctor', {}, /^kubectl etcd doctor$/],
  ['with --endpoints, advises a snapshot before defrag', { isInPlugin: true }, /snapshot save.*defrag/],
] as const)('%s', (_, more, next) => {
  const nodes = nodesNamed(['cp1'], { cp1: { pod: 'agent', ready: true, ...more } });
  const { problems } = assessed(inspected(membersOf(['cp1 leader NOSPACE']), nodes)).document;
  expect(String(problems[0]?.next)).toMatch(next);
});

test.each([
  ['an answer comes too late', { timedOut: true }, 3, 'backups were not checked: late'],
  ["one node's agent is silent", { node: 'cp1' }, 3, 'backups were not checked: late'],
  ['the request fails', {}, 3, 'backups were not checked: late'],
  ['a machine without a member is silent', { node: 'cp9' }, 0, undefined],
  ['the role may not ask', { isForbidden: true }, 0, undefined],
] as const)('a check is skipped because %s', (_, more, code, problem) => {
  const notChecked = [{ what: 'backups', why: 'late', ...more } as const];
  const { document, exit } = assessed({ ...inspected(membersOf(['cp1 leader']), nodesNamed(['cp1'])), notChecked });
  expect([exit, document.problems[0]?.what]).toEqual([code, problem]);
});
