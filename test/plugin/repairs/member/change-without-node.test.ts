import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { MemberStatus, MemberWithStatus } from '../../../../core/base/protocol/messages.ts';
import { MemberDialer } from '../../../../plugin/connect/endpoints/member-dialer.ts';
import { judgeMembers } from '../../../../plugin/connect/endpoints/survey-members.ts';
import {
  checkMemberChange,
  clearLeftoverAlarms,
  learnerLimitAdvice,
  type MemberChange,
} from '../../../../plugin/repairs/member/change-without-node.ts';
import { failureOf } from '../../../support/local/failures.ts';

const status: MemberStatus = {
  version: '3.5.21',
  dbSizeBytes: 1,
  dbInUseBytes: 1,
  leader: 'a1',
  raftTerm: 2,
  raftIndex: 9,
  raftAppliedIndex: 9,
  revision: 1,
  learner: false,
  errors: [],
  readMs: 1,
};
const answers = { up: { status }, down: { error: 'refused' }, unasked: { isUnreached: true } };

/** @param states one word for each of n1, n2 and so on: a key of `answers`, with `+` for a learner. */
function surveyOf(states: string, liveIds?: readonly string[]) {
  const members = states
    .split(' ')
    .map((state, index): MemberWithStatus => ({
      id: `a${index + 1}`,
      name: `n${index + 1}`,
      peerUrls: [`http://n${index + 1}:2380`],
      clientUrls: ['http://127.0.0.1:2379'],
      learner: state.endsWith('+'),
      ...Object.entries(answers).find(([name]) => state.startsWith(name))?.[1],
    }));
  return { clusterId: 'c', viaId: 'a1', leaderId: 'a1', members: judgeMembers(members, 'a1', liveIds) };
}

function outcomeOf(change: MemberChange, states: string, liveIds?: readonly string[]): string {
  try {
    const { changed, warnings } = checkMemberChange(change, surveyOf(states, liveIds));
    return `${changed ? 'allowed' : 'unchanged'}${warnings.length > 0 ? ', with a warning' : ''}`;
  } catch (error) {
    if (error instanceof Failure) return error.reason;
    throw error;
  }
}

const add = (isLearner = false, url = 'http://new:2380') =>
  ({ does: 'add', name: 'new', peerUrls: [url], isLearner }) as const;
const update = (member: string, url = 'http://new:2380') => ({ does: 'update', member, peerUrls: [url] }) as const;
const remove = (member: string) => ({ does: 'remove', member }) as const;
const promote = (member: string) => ({ does: 'promote', member }) as const;
const lead = (member: string) => ({ does: 'move-leader', member }) as const;

test.each<[MemberChange, string, string]>([
  [add(), 'up', 'allowed, with a warning'],
  [add(true), 'up', 'allowed'],
  [add(), 'up unasked', 'allowed'],
  [add(), 'up up down', 'another-member-down'],
  [add(), 'up up unasked', 'member-health-unknown'],
  [add(true), 'up unasked unasked', 'allowed'],
  [add(true, 'http://n1:2380'), 'up', 'peer-url-taken'],
  [add(true, 'new:2380'), 'up', 'wrong-usage'],
  [remove('n1'), 'up up+', 'only-member'],
  [remove('n2'), 'up down+', 'allowed'],
  [remove('00A2'), 'up up', 'allowed'],
  [remove('n3'), 'up up down', 'allowed, with a warning'],
  [remove('n2'), 'up up down', 'would-lose-quorum'],
  [remove('n2'), 'up up unasked', 'member-health-unknown'],
  [remove('n5'), 'up up up unasked down', 'allowed, with a warning'],
  [remove('n9'), 'up up', 'no-member-here'],
  [{ ...remove('n2'), isId: true }, 'up up', 'no-member-here'],
  [{ ...remove('a2'), isId: true }, 'up up', 'allowed'],
  [update('n1'), 'up', 'allowed'],
  [update('n2'), 'up up unasked', 'member-health-unknown'],
  [update('n3'), 'up up unasked', 'allowed'],
  [update('n4'), 'up unasked unasked down+', 'allowed'],
  [update('n2'), 'up up', 'allowed, with a warning'],
  [update('n3'), 'up up down', 'allowed'],
  [update('n2'), 'up up down', 'would-lose-quorum'],
  [update('n2', 'http://n2:2380'), 'up up down', 'unchanged'],
  [promote('n2'), 'up up+', 'allowed'],
  [promote('n2'), 'up down+', 'member-not-well'],
  [promote('n2'), 'up unasked+', 'member-health-unknown'],
  [promote('n3'), 'up up unasked+', 'allowed'],
  [promote('n2'), 'up up', 'unchanged'],
  [lead('n2'), 'up up+', 'not-a-voter'],
  [lead('n3'), 'up up down', 'member-not-well'],
  [lead('n1'), 'up up', 'unchanged'],
])('%j with members that are %s: %s', (change, states, outcome) => {
  expect(outcomeOf(change, states)).toBe(outcome);
});

describe.each([
  ['up', false],
  ['unasked', false],
  ['down', true],
])('if the member in the way is %s, its removal is offered: %s', (state, isOffered) => {
  test.each([update('n3', 'http://n2:2380'), add(true, 'http://n2:2380')])('$does with its peer URL', (change) => {
    const { next = '' } = failureOf(() => checkMemberChange(change, surveyOf(`up ${state} up`)));
    expect(next).toContain('check --peer-urls for a typo');
    expect(next.includes('member remove a2')).toBe(isOffered);
  });

  test('add of one learner too many', () => {
    const advice = learnerLimitAdvice(surveyOf(`up ${state}+ up`).members).join();
    expect(advice).toMatch(/^n2 at http:\/\/n2:2380 is already a learner.*member promote a2/);
    expect(advice.includes('member remove a2')).toBe(isOffered);
  });
});

test("etcd's metrics decide only about the members that we couldn't ask", () => {
  expect(outcomeOf(remove('n3'), 'up unasked unasked', ['a2'])).toMatch(/^allowed/);
  expect(outcomeOf(remove('n2'), 'up unasked unasked', ['a2'])).toBe('would-lose-quorum');
  expect(outcomeOf(remove('n2'), 'up up down', ['a2', 'a3'])).toBe('would-lose-quorum');
});

test("reports a doubt, and no failure, if a removed member's alarms can't be checked", async () => {
  const doubts: string[] = [];
  const etcd = () => Promise.reject(new Error('no answer'));
  await clearLeftoverAlarms(
    { id: 'a2', name: 'n2' },
    { etcd, note: () => undefined, doubt: (message) => doubts.push(String(message)) },
  );
  expect(doubts).toEqual([expect.stringMatching(/^n2 was removed.*no answer/)]);
});

test.each([
  { url: 'http://n2:2379', hasUser: false, skipsVerification: false, isDialed: true },
  { url: 'https://n2:2379', hasUser: true, skipsVerification: false, isDialed: true },
  { url: 'http://n2:2379', hasUser: true, skipsVerification: false, isDialed: false },
  { url: 'https://n2:2379', hasUser: true, skipsVerification: true, isDialed: false },
])(
  'a password goes to an advertised URL only over verified TLS: %j',
  ({ url, hasUser, skipsVerification, isDialed }) => {
    const dialer = new MemberDialer({
      url: 'https://n1:2379',
      credentials: { skipsVerification },
      user: hasUser ? { name: 'root', password: 'secret' } : undefined,
      dialTimeoutMs: 1,
      commandTimeoutMs: undefined,
      signal: new AbortController().signal,
    });
    expect(dialer.forAdvertisedUrl(url) !== undefined).toBe(isDialed);
  },
);
