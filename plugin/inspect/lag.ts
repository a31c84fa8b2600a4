/** How far members are behind the leader, and whether that gets less. Pure. */
import { Failure } from '../../core/failure.ts';
import type { MemberAnswer, MembersReply } from '../../core/protocol/messages.ts';
import type { Observation } from './inspection.ts';

/** Entries of the log. A healthy follower is some dozens behind, in a busy cluster. */
const farBehind = 1_000;
/** One that catches up does so within seconds. */
const shareThatStays = 0.9;

export interface Lag {
  readonly id: string;
  readonly entries: number;
}

/** Of the voters that hear the leader, as one agent has asked them at one moment: whom it does not reach lacks a network, not data. */
function lags(members: readonly MemberAnswer[]): Lag[] {
  const leader = members.find(({ id, status }) => status?.leader === id);
  const ahead = leader?.status?.raftIndex;
  if (leader === undefined || ahead === undefined) return [];
  return members.flatMap(({ id, learner, status }) =>
    learner || status?.leader !== leader.id ? [] : [{ id, entries: ahead - status.raftAppliedIndex }],
  );
}

/** Those who are so far behind that it is worth looking again. */
export function farBehindIn({ members }: Pick<MembersReply, 'members'>): Lag[] {
  return lags(members).filter(({ entries }) => entries >= farBehind);
}

export interface StuckMember extends Lag {
  /** Some seconds later. */
  readonly entriesLater: number;
}

/** Members that were far behind, and still are, though nobody is sending them the whole database: where that is not known, it may be so. */
export function stuckBehind({ nodes, later }: Pick<Observation, 'nodes' | 'later'>): StuckMember[] {
  const before = nodes.find(({ name }) => name === later?.node)?.seen;
  if (later === undefined || before === undefined || before instanceof Failure) return [];
  const since = new Map(lags(later.members).map(({ id, entries }) => [id, entries]));
  const leftAlone = new Set(
    nodes.flatMap(({ examination }) =>
      !(examination instanceof Failure) && examination.receivesSnapshot === false ? [examination.member?.memberId] : [],
    ),
  );
  return farBehindIn(before).flatMap(({ id, entries }) => {
    const entriesLater = since.get(id) ?? 0;
    return leftAlone.has(id) && entriesLater >= entries * shareThatStays ? [{ id, entries, entriesLater }] : [];
  });
}
