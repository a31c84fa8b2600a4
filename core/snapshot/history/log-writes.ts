/**
 * Works out which requests in a write-ahead log succeeded, and at which revisions, without a database to replay them on.
 * Pure. DESIGN.md explains the rules.
 */
import { isInRange, possibleWrites, type Action, type Delete, type Put } from '../../wal/request.ts';

/** A request that may have created a revision. */
export interface LoggedWrite<Place> {
  /** Undefined if the request isn't understood, or only revokes a lease. */
  readonly key: string | undefined;
  readonly end: string;
  /** The location of a put's value. */
  readonly place: Place | undefined;
  /** The revision that the write required the key to have; undefined for an unconditional write. */
  readonly expected: number | undefined;
  outcome: 'done' | 'maybe' | 'failed';
  /** 0 until it is known. */
  revision: number;
  isEstimate: boolean;
}

interface KeyState<Place> {
  readonly key: string;
  last: LoggedWrite<Place>;
  /** The highest revision that a write to this key has expected. */
  expected: number;
}

export class LogWrites<Place> {
  readonly #writes: LoggedWrite<Place>[] = [];
  readonly #keys = new Map<string, KeyState<Place>>();

  /** Adds the next request of the log. */
  add(action: Action, placeOf: (value: Buffer) => Place): void {
    const [write, ...more] = possibleWrites(action);
    if (write === undefined && action.kind !== 'revoke') return;
    const expected = write && expectedBy(action, write);
    // Keys with a lease disappear without a trace in the log.
    const isLeased = write?.kind === 'put' && (write.lease !== 0n || write.keepsValue);
    if (write === undefined || more.length > 0 || expected === 'other' || isLeased) {
      for (const each of possibleWrites(action)) this.#keys.delete(each.key);
      this.#push({ key: undefined, end: '', place: undefined, expected: undefined }, 'maybe');
    } else this.#addWrite(write, expected, write.kind === 'put' ? placeOf(write.value) : undefined);
  }

  /**
   * @param revision etcd's revision after the last request.
   * @returns the writes that took effect, oldest first, and the revision from which they are complete.
   */
  finish(revision: number): { readonly from: number; readonly writes: LoggedWrite<Place>[] } {
    this.#judgeFirstWrites(revision);
    const all = this.#writes.filter(({ outcome }) => outcome !== 'failed');
    let [start, after]: [number, number | undefined] = [0, undefined];
    for (const [at, write] of all.entries()) {
      if (write.revision === 0) continue;
      number(all.slice(start, at), after, write.revision);
      [start, after] = [at + 1, write.revision];
    }
    number(all.slice(start), after, revision + 1);
    const from = (all.find(({ outcome }) => outcome === 'done')?.revision ?? revision + 1) - 1;
    const isUsable = (write: LoggedWrite<Place>) =>
      // Skip the estimate for a key's last version: the database has that version, with its exact revision.
      write.place === undefined
        ? write.outcome !== 'failed'
        : write.outcome === 'done' && !(write.isEstimate && this.#keys.get(write.key ?? '')?.last === write);
    return { from, writes: all.filter((write) => write.key !== undefined && write.revision > from && isUsable(write)) };
  }

  #addWrite(write: Put | Delete, expected: number | undefined, place: Place | undefined): void {
    const end = write.kind === 'delete' ? write.end : '';
    const state = end === '' ? this.#keys.get(write.key) : undefined;
    const exists = state && state.last.place !== undefined;
    if (state !== undefined && expected !== undefined) {
      if (expected === 0 ? exists === true : expected <= state.expected) return;
      // After a deletion that is known to have succeeded, only a write that creates the key can succeed.
      if (expected > 0 && exists === false && state.last.outcome === 'done') return;
      if (expected > 0 && exists === false && state.last.expected === undefined) return;
      if (expected > 0 && exists === false) state.last.outcome = 'failed';
      else if (expected > 0) state.last.revision = expected;
    }
    if (exists === false && place === undefined && expected === undefined) return;
    const isSure = expected === undefined ? place !== undefined || exists === true : state !== undefined;
    const key = state?.key ?? write.key;
    const last = this.#push({ key, end, place, expected }, isSure ? 'done' : 'maybe');
    if (end === '') this.#keys.set(key, { key, last, expected: Math.max(expected ?? 0, state?.expected ?? 0) });
    else
      for (const each of this.#keys.values())
        if (write.kind === 'delete' && isInRange(each.key, write)) {
          if (each.last.place !== undefined) last.outcome = 'done';
          each.last = last;
        }
  }

  #push(write: Pick<LoggedWrite<Place>, 'key' | 'end' | 'place' | 'expected'>, outcome: 'done' | 'maybe') {
    const { key, end, place, expected } = write;
    const pushed: LoggedWrite<Place> = { key, end, place, expected, outcome, revision: 0, isEstimate: false };
    this.#writes.push(pushed);
    return pushed;
  }

  /** Marks a key's first write in the log as failed if the next write expects a revision from before the log begins. */
  #judgeFirstWrites(lastRevision: number): void {
    const first = this.#writes.findIndex(({ outcome, revision }) => outcome === 'done' && revision > 0);
    const known = this.#writes[first]?.revision ?? lastRevision + 1;
    const knownAt = first < 0 ? this.#writes.length : first;
    for (const [at, write] of this.#writes.entries()) {
      if (write.outcome !== 'maybe' || write.revision === 0) continue;
      write.outcome = write.revision >= (at < knownAt ? known - (knownAt - at) : known) ? 'done' : 'failed';
    }
  }
}

/**
 * Assigns revisions to the writes between two known revisions. The size of that gap may also show whether the uncertain
 * writes succeeded.
 */
function number(writes: readonly LoggedWrite<unknown>[], after: number | undefined, before: number): void {
  const sure = writes.filter(({ outcome }) => outcome === 'done').length;
  const count = after === undefined ? undefined : before - after - 1;
  if (count === writes.length) for (const write of writes) write.outcome = 'done';
  else if (count === sure) for (const write of writes) if (write.outcome === 'maybe') write.outcome = 'failed';
  const isEstimate = count === undefined ? sure < writes.length : count !== sure && count !== writes.length;
  let revision = after ?? before - sure - 1;
  for (const write of writes) {
    if (write.outcome === 'done') revision += 1;
    write.revision = Math.max(0, Math.min(write.outcome === 'done' ? revision : revision + 1, before - 1));
    write.isEstimate = isEstimate;
  }
}

/**
 * The revision that a write is conditional on. Kubernetes always uses this one form of transaction; any other form
 * gives `other`.
 */
function expectedBy(action: Action, { key }: Put | Delete): number | 'other' | undefined {
  if (action.kind !== 'transaction') return undefined;
  const [only, ...more] = action.comparisons;
  const isUsual = only?.key === key && only.end === '' && only.target === 'mod' && only.result === 'equal';
  const writesOnSuccess = action.success.some(({ kind }) => kind === 'put' || kind === 'delete');
  return isUsual && more.length === 0 && writesOnSuccess ? Number(only.number) : 'other';
}
