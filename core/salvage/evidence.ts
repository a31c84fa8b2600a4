/** Merges the changes from all database files into one list, ordered by revision. */
import type { RandomAccessSource } from '../files/source.ts';
import { markDoubtedValues } from './correct-values.ts';
import type { DiskBackedNumberList } from './numbers.ts';
import { readDatabase, type SalvagedDatabase, type DatabaseAtCommit } from './read-database.ts';
import { changeFlag, type MvccChangeRecord, type ChangeTable } from './records.ts';
import type { WalInspection } from './inspect-log.ts';

export interface FallbackCopyUsage {
  readonly name: string;
  /**
   * `proven`: the log shows that this copy shares the database's history. `unproven`: its changes may fill gaps, but
   * count as guesses.
   */
  readonly use: 'proven' | 'unproven' | 'other-history';
  /** The revision of its last change. */
  readonly revision: number;
}

export interface SalvageScanResult {
  readonly own: SalvagedDatabase | undefined;
  /** The trees known to belong to this history. The damaged database's own trees come first. */
  readonly trees: readonly DatabaseAtCommit[];
  /** IDs in `ChangeTable`, one for each revision and sub-revision. */
  readonly changes: DiskBackedNumberList;
  /** The changes of unproven copies that are newer than all of `changes`. A restore may have undone them. */
  readonly ahead: DiskBackedNumberList;
  readonly donors: readonly FallbackCopyUsage[];
}

/**
 * The most donors (backups and other members' databases) that can be used. Each file takes two of the 16 bits in
 * `Change.trees`.
 */
const maxFallbackCopies = 7;
const doubts = changeFlag.suspect | changeFlag.broken;

export async function scanSalvageSources(options: {
  readonly records: ChangeTable;
  readonly database: RandomAccessSource | undefined;
  /** Where `database` has values that are known to be altered. */
  readonly doubtedOffsets: ReadonlySet<number>;
  readonly donors: readonly RandomAccessSource[];
  readonly log: WalInspection;
  /** See `ReadOptions`. Doesn't apply to the donors. */
  readonly ignoresRoot: boolean;
  readonly onBytes: (count: number) => void;
}): Promise<SalvageScanResult> {
  const { records, database, log, ignoresRoot, onBytes } = options;
  const own = database && (await readDatabase(database, { records, bit: 1, ignoresRoot, onBytes }));
  const markDoubtedCopies = markDoubtedValues(records, options.doubtedOffsets);
  const trees = [...(own?.trees ?? [])];
  let changes = merged(records, addedSince(0, records));
  const donors: FallbackCopyUsage[] = [];
  const ahead = records.newList();
  for (const [at, source] of options.donors.slice(0, maxFallbackCopies).entries()) {
    const first = records.count;
    const donor = await readDatabase(source, { records, bit: 4 ** (at + 1), onBytes });
    markDoubtedCopies(first);
    const offered = merged(records, addedSince(first, records));
    const use = useOf(records, { offered, changes, log });
    const newest = offered.findLast((id) => (records.get(id).flags & doubts) === 0);
    donors.push({ name: source.name, use, revision: newest === undefined ? 0 : records.mainOf(newest) });
    if (use === 'other-history') continue;
    if (use === 'proven') trees.push(...donor.trees);
    const isGuess = use === 'unproven';
    const last = isGuess && changes.last !== undefined ? records.mainOf(changes.last) : Infinity;
    for (const id of offered) {
      if (isGuess) update(records, id, ({ flags }) => ({ flags: flags & doubts, trees: 0 }));
      (records.mainOf(id) > last ? ahead : changes).push(id);
    }
    changes = merged(records, changes);
  }
  // The last change on a page isn't the last change of its revision if that revision continues on the next page, even
  // if that page is unreadable.
  const cuts = new Map(trees.flatMap(({ gaps }) => gaps.map(({ from }) => [from?.main, from?.sub ?? 0] as const)));
  for (let at = 0; at < changes.length; at++) {
    const id = changes.get(at) ?? 0;
    const [main, next] = [records.mainOf(id), changes.get(at + 1)];
    const isContinued = next !== undefined && records.mainOf(next) === main;
    if (isContinued || records.get(id).sub < (cuts.get(main) ?? 0))
      update(records, id, ({ flags }) => ({ flags: flags & ~changeFlag.endsRevision }));
  }
  return { own, trees, changes, ahead, donors };
}

function addedSince(first: number, records: ChangeTable): DiskBackedNumberList {
  const ids = records.newList();
  for (let id = first; id < records.count; id++) ids.push(id);
  return ids;
}

function update(records: ChangeTable, id: number, edit: (change: MvccChangeRecord) => Partial<MvccChangeRecord>): void {
  const change = records.get(id);
  records.set(id, { ...change, ...edit(change) });
}

/** Sorts the changes and keeps the best copy of each. If two plausible copies differ, marks the change as suspect. */
function merged(records: ChangeTable, ids: DiskBackedNumberList): DiskBackedNumberList {
  const kept = records.newList();
  for (const id of ids.sorted((one, other) => records.compare(one, other))) {
    const { last } = kept;
    if (last === undefined || records.compare(last, id) !== 0) {
      kept.push(id);
      continue;
    }
    const [one, other] = [records.get(last), records.get(id)];
    const best = (other.flags & doubts) < (one.flags & doubts) ? other : one;
    const isDisputed = one.hash !== other.hash && ((one.flags | other.flags) & doubts) === 0;
    const flags =
      best.flags | ((one.flags | other.flags) & changeFlag.endsRevision) | (isDisputed ? changeFlag.suspect : 0);
    records.set(last, { ...best, flags, trees: one.trees | other.trees });
  }
  return kept;
}

/**
 * Decides whether a donor (a backup or another member's database) has the same history as the damaged database. A
 * restore reuses revisions, so even a backup of the same cluster may have a different history.
 */
function useOf(
  records: ChangeTable,
  { offered, changes, log }: { offered: DiskBackedNumberList; changes: DiskBackedNumberList; log: WalInspection },
): FallbackCopyUsage['use'] {
  let [same, different, at] = [0, 0, 0];
  for (const id of offered) {
    while (at < changes.length && records.compare(changes.get(at) ?? 0, id) < 0) at += 1;
    const known = changes.get(at);
    if (known === undefined || records.compare(known, id) !== 0) continue;
    const [one, other] = [records.get(known), records.get(id)];
    if (one.hash === other.hash) same += 1;
    else if (one.key !== other.key) different += 1;
  }
  if (different > 2 || different > same) return 'other-history';
  const newest = offered.findLast((id) => records.get(id).version > 0);
  if (newest !== undefined && log.timesPut(records.get(newest).hash) > 0) return 'proven';
  if (same > 0) return 'unproven';
  // Having nothing in common shows another history only if there was something to compare.
  const revision = newest === undefined ? 0 : records.mainOf(newest);
  const isComparable = (id: number) => records.mainOf(id) <= revision && records.get(id).trees !== 0;
  if (changes.findLast(isComparable) !== undefined) return 'other-history';
  if (!log.isFromCreation) return 'unproven';
  const isLogged = (id: number) => log.timesPut(records.get(id).hash) > 0;
  return log.damagedPlaces > 0 && offered.findLast(isLogged) !== undefined ? 'unproven' : 'other-history';
}
