/** Clusters for tables of cases, a word a node: cp1, cp2 and so on. */
import type { EtcdAccount, KnownMember, NodeAccount } from '../../../core/cluster-view/account.ts';
import type { MemberStatus } from '../../../core/protocol/messages.ts';

/**
 * `abC:leader` answers, and lists the members a and b and the learner c, of which it is the one of its place; `follower`, `no-leader` and `learner` likewise.
 * `@9` is its revision. Who lists itself alone has a cluster id of its own, but for `a=:leader`. The other words are states in which nothing is said of members.
 */
export function accounts(nodes: string): NodeAccount[] {
  return nodes.split(' ').map((word, at) => ({ node: `cp${at + 1}`, name: letters[at], etcd: etcdOf(word, at) }));
}

const letters = 'abcdefg';

function etcdOf(word: string, at: number): EtcdAccount {
  switch (word) {
    case 'silent-agent':
      return { state: 'unknown', why: 'its agent does not answer' };
    case 'silent':
    case 'stopped':
      return { state: word, holds: 'unread' };
    case 'empty':
      return { state: 'stopped', holds: 'nothing' };
    case 'not-found':
    case 'left-out':
      return { state: word };
  }
  const [, list = '', same, role, revision = 1000] = /^(\w+)(=?):([a-z-]+)(?:@(\d+))?$/.exec(word) ?? [];
  if (role === undefined) throw new Error(`what is ${word}?`);
  const membership = {
    clusterId: list.length === 1 && same === '' ? list : 'main',
    memberId: letters[at] ?? '',
    // These do not tell.
    members: role === 'learner' ? [] : Array.from(list, memberOf),
  };
  return { ...membership, state: 'answering', status: statusOf(role, Number(revision), membership.memberId) };
}

function memberOf(letter: string): KnownMember {
  const name = letter.toLowerCase();
  return { id: name, name, learner: name !== letter, peerUrls: [`https://${name}:2380`] };
}

function statusOf(role: string, revision: number, id: string): MemberStatus {
  return {
    version: '3.5.16',
    dbSizeBytes: 1,
    dbInUseBytes: 1,
    raftTerm: 7,
    raftIndex: revision,
    errors: [],
    raftAppliedIndex: revision,
    revision,
    learner: role === 'learner',
    leader: role === 'no-leader' ? '0' : role === 'leader' ? id : 'f',
    ...(role === 'leader' || role === 'follower' ? { readMs: 2 } : {}),
  };
}
