/** Members that answer, but are not healthy. */
import { expect, test } from '@jest/globals';
import { assessStatus } from '../../../plugin/status/assess.ts';
import { inspected, membersOf, nodesNamed } from './cluster.ts';

test('reports that etcd requires authentication instead of suspecting an election', () => {
  const reply = membersOf(['cp1 leader']);
  const members = reply.members.map((member) =>
    member.status === undefined ? member : { ...member, status: { ...member.status, wantsUser: 'user name is empty' } },
  );
  const { document, exit } = assessStatus(inspected({ ...reply, members }, nodesNamed(['cp1'])));
  expect({ exit, status: document.members[0]?.status }).toEqual({ exit: 3, status: 'wants a user' });
  expect(document.problems.map(({ what }) => what)).toEqual([
    'etcd answers, but requires a user: authentication is enabled (user name is empty)',
  ]);
});

test('a member between two kills is not healthy', () => {
  const { document, exit } = assessStatus({
    ...inspected(membersOf(['cp1 leader']), nodesNamed(['cp1'])),
    restarting: ['cp1'],
  });
  expect(document).toMatchObject({ health: 'degraded', members: [{ status: 'keeps restarting' }] });
  expect(exit).toBe(3);
});
