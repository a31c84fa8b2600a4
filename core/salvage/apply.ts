/**
 * Applies a request the way etcd does (server/etcdserver/apply and txn), and records whether the outcome was a guess.
 */
import { possibleWrites } from '../wal/request.ts';
import type { Comparison, KeyRange, Operation, Put, Request } from '../wal/request.ts';
import type { Keyspace } from './keyspace.ts';
import { flag, hashOf, type Change } from './records.ts';

/** Finds the position of a put's value in the log. */
export type Locate = (value: Buffer) => { readonly file: number; readonly offset: number };

export const alarmType = { noSpace: 1, corrupt: 2 } as const;
const longestTtlSeconds = 9_000_000_000n;
const noValue = { create: 0, version: 0, lease: 0n, file: 0, offset: 0, lengthBytes: 0 };

export class Applier {
  readonly #state: Keyspace;
  /** Whether `Keyspace.leases` has every lease. */
  knowsLeases = true;
  /** Keys that an earlier guess may have left wrong. */
  readonly unsettled = new Set<number>();
  /** Set once our revision numbers may differ from etcd's ("adrift" in DESIGN.md). */
  isAdrift = false;
  isAuthEnabled = false;
  /** Whether the last request's outcome was a guess. */
  guessed = false;
  /** The leases granted (true) or revoked (false) since the last gap in the log. */
  readonly #seenLeases = new Map<bigint, boolean>();
  /** Used while `isAdrift`: the revision that each key's last update compared against. */
  readonly #expected = new Map<number, number>();
  #changes = 0;

  constructor(state: Keyspace) {
    this.#state = state;
  }

  forgetLeases(): void {
    this.knowsLeases = false;
    this.#seenLeases.clear();
  }

  /** Tracks leases, alarms and authentication, which don't depend on the keys. */
  track(request: Request): void {
    const { leases, alarms } = this.#state;
    if (request.kind === 'authentication') this.isAuthEnabled = request.isEnabled;
    else if (request.kind === 'alarm')
      alarms[request.isRaised ? 'add' : 'delete'](`${request.alarm}/${request.member}`);
    else if (this.#isRaised(alarmType.corrupt)) return;
    else if (request.kind === 'revoke') {
      leases.delete(request.lease);
      this.#seenLeases.set(request.lease, false);
    } else if (request.kind === 'grant') {
      const { lease, ttlSeconds } = request;
      if (lease === 0n || ttlSeconds > longestTtlSeconds || this.#isRaised(alarmType.noSpace)) return;
      if (!leases.has(lease)) leases.set(lease, ttlSeconds);
      this.#seenLeases.set(lease, true);
    }
  }

  async apply(request: Request, locate: Locate): Promise<void> {
    const state = this.#state;
    [this.guessed, this.#changes] = [false, 0];
    if (this.#isRaised(alarmType.corrupt)) {
      this.track(request);
      return;
    }
    if (request.kind === 'compact') {
      if (request.revision <= state.revision) state.compacted = Math.max(state.compacted, request.revision);
    } else if (request.kind === 'revoke') {
      // The lease may have had keys that we don't know about.
      this.guessed = !state.isWhole || this.unsettled.size > 0;
      this.#delete(state.keysOf(request.lease));
    } else if (request.kind === 'put' || request.kind === 'delete' || request.kind === 'transaction') {
      const all = request.kind === 'transaction' ? [...request.success, ...request.failure] : [request];
      if (this.#isRaised(alarmType.noSpace) && all.some(({ kind }) => kind === 'put')) return;
      const operations = await this.#chosen(request);
      if (operations.every((operation) => this.#isValid(operation)))
        for (const operation of operations)
          if (operation.kind === 'put') this.#put(operation, locate);
          else if (operation.kind === 'delete') this.#delete(this.#keysIn(operation));
    }
    // etcd checks permissions only when it applies an entry, so the log also contains requests that were denied.
    if (this.isAuthEnabled && request.user !== 'root' && this.#changes > 0) this.guessed = true;
    const { last } = state.history;
    if (this.#changes > 0 && last !== undefined) {
      const change = state.records.get(last);
      state.records.set(last, { ...change, flags: change.flags | flag.endsRevision });
    }
    this.track(request);
  }

  /** The keys that a request could change, regardless of how its comparisons turn out. */
  keysAtStake(request: Request): number[] {
    if (request.kind === 'revoke') return this.#state.keysOf(request.lease);
    return possibleWrites(request).flatMap((write) =>
      write.kind === 'put' || write.end === '' ? [this.#state.records.keyOf(write.key)] : this.#keysIn(write),
    );
  }

  /** Whether a request would change anything now. */
  async wouldChange(request: Request): Promise<boolean> {
    if (request.kind !== 'put' && request.kind !== 'delete' && request.kind !== 'transaction') return false;
    const operations = await this.#chosen(request);
    if (!operations.every((operation) => this.#isValid(operation))) return false;
    return operations.some((each) => each.kind === 'put' || (each.kind === 'delete' && this.#keysIn(each).length > 0));
  }

  #isKnown(key: number): boolean {
    return this.#state.isKnown(key) && !this.unsettled.has(key);
  }

  #isRaised(type: number): boolean {
    const { alarms } = this.#state;
    return alarms.size > 0 && [...alarms].some((alarm) => alarm.startsWith(`${type}/`));
  }

  /** etcd evaluates all comparisons, nested ones included, before it runs any operation. */
  async #chosen(operation: Operation): Promise<Operation[]> {
    if (operation.kind !== 'transaction') return [operation];
    let holds = true;
    for (const comparison of operation.comparisons) holds &&= await this.#holds(comparison);
    const chosen: Operation[] = [];
    for (const each of holds ? operation.success : operation.failure) chosen.push(...(await this.#chosen(each)));
    return chosen;
  }

  async #holds(comparison: Comparison): Promise<boolean> {
    const { target, result, number, key, end } = comparison;
    const state = this.#state;
    const keys = this.#keysIn(comparison);
    if (target === 'mod' && result === 'equal' && end === '' && number > 0n) {
      const id = state.records.keyOf(key);
      if (this.isAdrift || !this.#isKnown(id)) return this.#probablyHasRevision(id, Number(number));
    }
    if (keys.length === 0) return target !== 'value' && isAsAsked(comparison, sign(-number));
    for (const change of keys.flatMap((id) => state.live(id) ?? [])) {
      const { main: mod, create, version, lease } = change;
      if (target === 'value' && change.flags > flag.endsRevision) this.guessed = true;
      const order =
        target === 'value'
          ? (await state.records.valueOf(change)).compare(comparison.value)
          : target === undefined
            ? 0
            : sign(BigInt({ mod, create, version, lease }[target]) - number);
      if (!isAsAsked(comparison, order)) return false;
    }
    return true;
  }

  /**
   * Guesses the result of a revision comparison. Clients compare against a revision that they have read, so assume a
   * match unless we know that the key changed later.
   */
  #probablyHasRevision(key: number, revision: number): boolean {
    this.guessed = true;
    const last = this.#state.last(key);
    const expected = this.#expected.get(key);
    const holds =
      expected === undefined ? revision >= (last?.main ?? 0) + (last?.version === 0 ? 1 : 0) : revision > expected;
    if (holds && this.isAdrift) this.#expected.set(key, revision);
    return holds;
  }

  #isValid(operation: Operation): boolean {
    const state = this.#state;
    if (operation.kind === 'read')
      return operation.revision <= 0 || (operation.revision <= state.revision && operation.revision >= state.compacted);
    if (operation.kind !== 'put') return true;
    const { key, lease, keepsValue, keepsLease } = operation;
    if ((keepsValue || keepsLease) && this.#keysIn({ key, end: '' }).length === 0) return false;
    if (lease === 0n) return true;
    const exists = this.knowsLeases ? state.leases.has(lease) : this.#seenLeases.get(lease);
    this.guessed ||= exists === undefined;
    return exists ?? true;
  }

  #keysIn(range: KeyRange): number[] {
    const state = this.#state;
    const { records } = state;
    if (range.end === '') {
      const key = records.keyOf(range.key);
      this.guessed ||= !this.#isKnown(key);
      return state.live(key) === undefined ? [] : [key];
    }
    this.guessed ||= !state.isWhole || this.unsettled.size > 0;
    return records.keysIn(range).filter((key) => state.live(key) !== undefined);
  }

  #put({ key: name, value, lease, keepsValue, keepsLease }: Put, locate: Locate): void {
    const { records } = this.#state;
    const key = records.keyOf(name);
    const before = this.#state.live(key);
    if (this.isAdrift && !this.#expected.has(key)) this.#expected.set(key, before?.main ?? 0);
    const kept = keepsValue ? before : undefined;
    const { file, offset } = kept ?? locate(value);
    this.#push((main) => ({
      key,
      file,
      offset,
      create: before?.create ?? main,
      version: (before?.version ?? 0) + 1,
      lease: keepsLease ? (before?.lease ?? 0n) : lease,
      lengthBytes: kept?.lengthBytes ?? value.length,
      hash: kept?.hash ?? hashOf(name, value),
      flags: (kept?.flags ?? 0) & ~flag.endsRevision,
    }));
  }

  /** Deletes in key order, because etcd assigns sub-revisions in that order. */
  #delete(keys: readonly number[]): void {
    const named = keys.map((key) => ({ key, name: this.#state.records.nameOf(key) }));
    for (const { key, name } of named.sort((one, other) => (one.name < other.name ? -1 : 1)))
      this.#push(() => ({ ...noValue, key, hash: hashOf(name), flags: 0 }));
  }

  #push(change: (main: number) => Omit<Change, 'main' | 'sub' | 'trees'>): void {
    const state = this.#state;
    const main = state.revision + (this.#changes === 0 ? 1 : 0);
    state.push(state.records.add({ ...change(main), main, sub: this.#changes++, trees: 0 }));
  }
}

function sign(difference: bigint): number {
  return Math.sign(Number(difference));
}

function isAsAsked({ result }: Comparison, order: number): boolean {
  return (
    result === undefined ||
    { equal: order === 0, 'not-equal': order !== 0, greater: order > 0, less: order < 0 }[result]
  );
}
