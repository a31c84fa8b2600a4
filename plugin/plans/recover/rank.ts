/** Which of the members that are left holds most of what was committed. Pure. */
import type { NodeSurvey } from '../../../core/operation/messages.ts';

export type Raft = NonNullable<NodeSurvey['raft']>;

export interface Survivor {
  readonly node: string;
  readonly raft: Raft;
}

/** The last entry of which it knows that it is committed: by its log, or because it has applied it. */
export function knownCommitted({ commitIndex, appliedIndex }: Pick<Raft, 'commitIndex' | 'appliedIndex'>): number {
  return Math.max(commitIndex, appliedIndex);
}

/** The end of its log. Where that cannot be read, what was committed is there all the same, of a term that nobody can say. */
export function newestEntry(raft: Raft): { readonly term: number; readonly index: number } {
  const { term, index } = raft.lastEntry ?? { term: 0, index: 0 };
  return { term, index: Math.max(index, knownCommitted(raft)) };
}

/** Whether the log has what `other` knows to be committed. */
export function holdsCommittedOf(raft: Raft, other: Raft): boolean {
  const committed = knownCommitted(other);
  const [own, others] = [newestEntry(raft), newestEntry(other)];
  return committed <= knownCommitted(raft) || (committed <= own.index && others.term <= own.term);
}

/**
 * Raft's own order, by which members vote: whose newest entry is of the latest term, then whose log is longest; before that, who cannot have all that
 * another knows to be committed comes last. The commit index itself says little, as it lags behind what was acknowledged; and the current term nothing: a 3.4
 * member that is cut off raises it with every election that it loses, while its data grows old.
 * @returns for sorting, the best first; 0 where two hold the same.
 */
export function byWhatTheyHold(candidates: readonly Survivor[]): (one: Survivor, other: Survivor) => number {
  const committed = Math.max(0, ...candidates.map(({ raft }) => knownCommitted(raft)));
  return (one, other) => {
    const [first, second] = [newestEntry(one.raft), newestEntry(other.raft)];
    return (
      Number(first.index < committed) - Number(second.index < committed) ||
      second.term - first.term ||
      second.index - first.index
    );
  };
}

export function ranked<Candidate extends Survivor>(candidates: readonly Candidate[]): Candidate[] {
  const compared = byWhatTheyHold(candidates);
  return candidates.toSorted(
    (one, other) =>
      compared(one, other) || knownCommitted(other.raft) - knownCommitted(one.raft) || (one.node < other.node ? -1 : 1),
  );
}
