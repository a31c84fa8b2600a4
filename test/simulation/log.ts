/** What a member holds: a log of which each entry knows the one before it. Two logs that share an entry share all before it, as raft has it. */

export interface Member {
  readonly id: string;
  /** Empty until it has been started. */
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  readonly learner: boolean;
}

/** An entry, and what is the case once it is applied. */
export interface Entry {
  readonly term: number;
  readonly index: number;
  /** The one before it; of the first in a log that was made from a snapshot the last that was in it. */
  readonly before: Entry | undefined;
  /** How many come before it, those of the snapshot among them. */
  readonly depth: number;
  readonly revision: number;
  readonly members: readonly Member[];
  readonly removed: ReadonlySet<string>;
  /** By the ids of the members that have raised them: no write goes through while there is one. */
  readonly alarms: readonly string[];
  /** Whether authentication is switched on: Kubernetes has no user of etcd's, and nor have agents. */
  readonly wantsUser: boolean;
  /** Those that have had a hand in it, up to here: by a restore, by a change of the members. */
  readonly operations: readonly string[];
  /** Of these, those that have made a cluster anew: from a snapshot, from one member, or by leaving an etcd without its data. */
  readonly founders: readonly string[];
  readonly isWrite: boolean;
  readonly atMs: number;
}

/** The data of one member, as its directory has it. */
export interface Held {
  readonly clusterId: string;
  readonly memberId: string;
  /** The end of its log; undefined where it has none yet. */
  head: Entry | undefined;
  /** The last that it knows to be committed. */
  commit: Entry | undefined;
  term: number;
  changedMs: number;
}

export function next(head: Entry, term: number, more: Partial<Entry> & Pick<Entry, 'atMs'>): Entry {
  const { index, depth, revision, members, removed, alarms, wantsUser, operations, founders } = head;
  return {
    term,
    index: index + 1,
    before: head,
    depth: depth + 1,
    revision,
    members,
    removed,
    alarms,
    wantsUser,
    operations,
    founders,
    isWrite: false,
    ...more,
  };
}

/** An operation has a hand in what comes after this; nobody, where none runs. */
export function touchedBy(operations: readonly string[], operation: string | undefined): readonly string[] {
  return operation === undefined || operations.includes(operation) ? operations : [...operations, operation];
}

/** Raft's own order: who has the newer one is elected. */
export function isNewer(one: Entry | undefined, other: Entry | undefined): boolean {
  const [term, otherTerm] = [one?.term ?? 0, other?.term ?? 0];
  return term > otherTerm || (term === otherTerm && (one?.index ?? 0) > (other?.index ?? 0));
}

/** Whether a log that ends in `head` has this entry. */
export function holds(head: Entry | undefined, entry: Entry): boolean {
  let at = head;
  while (at !== undefined && at.depth > entry.depth) at = at.before;
  return at === entry;
}

/** The last entry that both have; undefined where they have nothing in common. */
export function lastShared(one: Entry | undefined, other: Entry | undefined): Entry | undefined {
  let [left, right] = [one, other];
  while (left !== right) {
    if (left === undefined || right === undefined) return undefined;
    if (left.depth >= right.depth) left = left.before;
    else right = right.before;
  }
  return left;
}

export function voters({ commit }: Pick<Held, 'commit'>): Member[] {
  return commit?.members.filter(({ learner }) => !learner) ?? [];
}

/** As many as were written. */
export function keysIn(head: Entry | undefined): number {
  let count = 0;
  for (let at = head; at !== undefined; at = at.before) if (at.isWrite) count += 1;
  return count;
}
