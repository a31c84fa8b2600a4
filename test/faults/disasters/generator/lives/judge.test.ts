/** Shows that each way in which a life can fail is noticed: in what a round has left, and in what the plugin prints. */
import { expect, test } from '@jest/globals';
import type { Ran } from '../../../../support/local/run-plugin.ts';
import type { Advised } from '../runbooks/report.ts';
import { judgeRound, type Round } from './judge.ts';
import { Broken, User } from './user.ts';

const set = (letters: string) => new Set(letters.split(''));
const copies = (writes: string, keys = 'K') => ({ writes: set(writes), keys: set(keys) });
const sound: Round = {
  owed: set('ab'),
  isExact: false,
  backedUp: set('a'),
  owedKeys: set(''),
  before: copies('abx'),
  after: copies('abx'),
  served: set('ab'),
  settings: [{ increments: 30 }, { increments: 30 }],
};

test.each<[string, Partial<Round>, string[]]>([
  ['nothing is lost', {}, []],
  ['a write died with its machines', { before: copies('a'), served: set('a') }, []],
  ['a write is on a disk, but not served', { served: set('a') }, ['loses-writes']],
  ['a write is in a backup, but not served', { before: copies(''), served: set('') }, ['loses-writes']],
  ['old data was deleted, not set aside', { after: copies('ab') }, ['loses-copy']],
  ['a key was deleted', { after: copies('abx', '') }, ['loses-key']],
  ['a key was replaced', { before: copies('abx', ''), after: copies('abx', 'N'), owedKeys: set('K') }, ['loses-key']],
  ['a restore kept later writes', { owed: set('a'), isExact: true }, ['false-success']],
  ['the increments are off', { settings: [{ increments: 30 }, {}] }, ['settings-changed']],
])('judges a round in which %s', (_, change, kinds) => {
  expect(judgeRound({ ...sound, ...change }).map(({ kind }) => kind)).toEqual(kinds);
});

const ran = (code: number, stdout = '', stderr = ''): Ran => ({ code, signal: null, stdout, stderr, tookMs: 0 });
const report = (...problems: Advised[][]) => {
  const findings = problems.map((advice) => ({
    severity: 'critical',
    rule: 'member-down',
    what: '',
    evidence: [],
    commands: [],
    advice,
  }));
  return ran(findings.length, JSON.stringify({ cluster: 'local', findings }, null, 2));
};
const rejoin = { args: ['member', 'rejoin', 'n1'] };
const ifGone = { when: 'if it is gone for good', args: ['member', 'remove', 'n1'] };
const ifLossAccepted = ran(5, '', 'error: n1 has writes; to accept losing them: --allow-data-loss');

/** The last reply is repeated. The cluster works once the user has typed `member rejoin n1`. */
test.each<[string, replies: Ran[], verdict: string]>([
  ['advice that helps', [report([ifGone, rejoin]), ran(0), report()], 'cured'],
  ['advice that needs consent', [report([rejoin]), ifLossAccepted, ran(0), report()], 'cured'],
  ['advice in an error', [ran(1, '', 'error: no\n  next  kubectl etcd member rejoin n1'), ran(0), report()], 'cured'],
  ['the same advice again', [report([rejoin]), ran(0), report([rejoin])], 'loop'],
  ['refused advice', [report([rejoin]), ran(5)], 'refused-advice'],
  ['advice with a wrong flag', [report([rejoin]), ran(2)], 'refused-advice'],
  ['no advice', [report([{ note: 'look into it' }])], 'dead-end'],
  ['advice with a placeholder', [report([{ args: ['member', 'add', 'NODE'] }])], 'dead-end'],
  ['advice for a machine that is gone', [report([ifGone])], 'dead-end'],
  ['no problem in a broken cluster', [report()], 'false-health'],
])('the user who gets %s', async (_, replies, verdict) => {
  const typed: string[] = [];
  const user = new User({
    clusterName: 'local',
    dead: new Set(),
    retired: new Set(),
    chores: new Set(),
    placeholders: {},
    plugin: (words) => Promise.resolve(replies[Math.min(typed.push(words.join(' ')), replies.length) - 1] ?? ran(1)),
    sshFlags: () => [],
    shell: () => Promise.resolve(''),
    whyNotWorking: () =>
      Promise.resolve(typed.some((line) => line.startsWith('member rejoin n1')) ? undefined : 'down'),
    say: () => undefined,
    signal: new AbortController().signal,
  });
  const kindOf = (error: unknown) => (error instanceof Broken ? error.violations[0]?.kind : error);
  expect(await user.repair().then(() => 'cured', kindOf)).toBe(verdict);
});
