import { expect, test } from '@jest/globals';
import { collectVotes } from '../../../agent/backup/member-comparer.ts';
import { haveMembersAgreedRecently } from '../../../core/backups/comparisons.ts';
import type { RunRecord } from '../../../core/backups/node-state.ts';

/**
 * @param members one word for each member, ours first: its digest, or `-` if it is down. A suffix marks a member that
 * has compacted the revision once (`c`) or every time (`C`), a learner (`l`), or one of another cluster (`x`).
 */
async function vote(members: string) {
  const words = members.split(' ');
  const asked: string[] = [];
  const digestOf = (node: string) => {
    const word = words[Number(node.slice(1))] ?? '-';
    const isCompacted = word.endsWith('C') || (word.endsWith('c') && !asked.includes(node));
    asked.push(node);
    const etcdClusterId = word.endsWith('x') ? 'other' : 'ours';
    const digest = isCompacted ? undefined : Number.parseInt(word);
    return { node, memberId: node, etcdClusterId, revision: 7, digest };
  };
  const nodes = words.map((_, index) => `n${index}`);
  const outcome = await collectVotes({
    voters: nodes.filter((_, index) => words[index]?.endsWith('l') !== true),
    peers: nodes.slice(1),
    digestOwn: () => Promise.resolve(digestOf('n0')),
    digestPeer: (node) => Promise.resolve(words[nodes.indexOf(node)] === '-' ? undefined : digestOf(node)),
  });
  return { ...outcome, asked: asked.join(' ') };
}

test.each<[what: string, members: string, expected: object]>([
  ['stops at a majority', '1 1 1', { result: 'agrees', dissenters: [], asked: 'n0 n1' }],
  ['names a member that differs', '1 2 1', { result: 'agrees', dissenters: ['n1'] }],
  ['is outvoted', '2 1 1', { result: 'outvoted', why: 'its data differs from that of n1 and n2 at revision 7' }],
  ['needs no member beyond the majority', '1 - 1', { result: 'agrees' }],
  ['blames nobody if two differ and the third is down', '1 2 -', { result: 'disputed' }],
  ['blames nobody in a cluster of two', '1 2', { result: 'disputed' }],
  ['blames nobody if all differ', '1 2 3', { result: 'disputed' }],
  ['counts a majority of all voters, not of those that answer', '2 1 1 - -', { result: 'disputed' }],
  ['takes no minority for an agreement', '1 1 - - -', { result: 'unknown' }],
  ['gives a learner no vote', '1l 1 2 2', { result: 'outvoted' }],
  ["ignores another cluster's members", '1 2x 2x', { result: 'unknown' }],
  ['starts again after a compaction', '1 1c 1c', { result: 'agrees', dissenters: [], asked: 'n0 n1 n2 n0 n1' }],
  ['starts again after its own compaction', '1c 1 1', { result: 'agrees', asked: 'n0 n0 n1' }],
  ['gives up if the others always compact the revision', '1 1C 1C', { result: 'unknown' }],
  ['is not outvoted without a digest of its own', '1C 1 1', { result: 'unknown' }],
])('%s: %s', async (_what, members, expected) => {
  expect(await vote(members)).toMatchObject(expected);
});

test.each<[what: string, runs: string[], mayWait: boolean]>([
  ['an agreement two hours ago', ['2 main agrees'], true],
  ['an agreement and a later attempt that came to nothing', ['4 main agrees', '2 main unknown'], true],
  ["yesterday's daily backup", ['23 main agrees'], false],
  ["another schedule's agreement", ['2 hourly agrees'], false],
  ['an attempt that came to nothing', ['2 main unknown'], false],
  ['a dispute', ['4 main agrees', '2 main disputed'], false],
  ['an agreement by a clock that was far ahead', ['-100 main agrees'], false],
])('whether a large database may skip the comparison after %s', (_what, lines, mayWait) => {
  const nowMs = Date.now();
  const runs = lines.map((line) => {
    const [hoursAgo, schedule, result] = line.split(' ');
    const time = new Date(nowMs - Number(hoursAgo) * 3_600_000).toISOString();
    return { schedule, startedAt: time, endedAt: time, compared: { result } } as RunRecord;
  });
  expect(haveMembersAgreedRecently(runs, 'main', nowMs)).toBe(mayWait);
});
