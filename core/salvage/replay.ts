/** Replays the log and checks it against the changes found in the databases. See DESIGN.md. */
import { readFields, tryDecodeProtobuf } from '../protobuf.ts';
import type { LogEntry } from '../wal/entries.ts';
import { listPossibleWrites, type DeleteRangeRequest, type PutRequest, type RaftRequest } from '../wal/request.ts';
import { RequestApplier, type ValueLocator } from './apply.ts';
import type { SalvageScanResult } from './evidence.ts';
import { SalvagedKeyspace } from './keyspace.ts';
import { hasLostNewestChanges, type DatabaseAtCommit } from './read-database.ts';
import { changeFlag, hashKeyValue, type ChangeTable } from './records.ts';
import { decodeLogEntryRequest, type WalInspection } from './inspect-log.ts';

/** Damage affects isolated records, so this many mismatches in a row mean that the replay itself has gone wrong. */
const mostDisputes = 8;
const mostUnexplained = 1000;

type StoredChanges = Pick<SalvageScanResult, 'trees' | 'changes'>;

export class WalReplayer {
  readonly state: SalvagedKeyspace;
  /** Keys that may have changed since the last unconfirmed guess. */
  readonly #atStake = new Set<number>();
  /** Whether log entries are missing whose effects aren't in any database. They could have changed any key. */
  hasLostEntries = false;
  /**
   * Whether a tree that looks complete lacks changes that the log has. A lost write has then left an old page in it,
   * possibly as its root, so the tree proves nothing about any key.
   */
  isContradicted = false;
  /** The number of entries applied after the end of the newest database. */
  replayed = 0;
  /** The number of changes whose copy in the database differed from the log. */
  repaired = 0;
  changesPermissions = false;
  readonly #applier: RequestApplier;
  readonly #records: ChangeTable;
  readonly #evidence: StoredChanges;
  readonly #log: WalInspection;
  /** The trees whose consistent index the replay hasn't reached yet, nearest first. */
  readonly #ahead: DatabaseAtCommit[];
  /** The position of the next unused change in the evidence. */
  #next = 0;
  #index = 0;
  /** Whether `state` is the state after entry `#index`. */
  #isInStep: boolean;
  #confirmed = { length: 0, revision: 1, next: 0 };
  #disputes = 0;
  #isShaky = false;
  /** Whether, since the last unconfirmed guess, the replay has made changes that no database contains. */
  #isUnchecked = false;
  #landmarks: Map<number, number> | undefined;
  /** The most recent requests, collected while `#isInStep` is false. */
  #unexplained: RaftRequest[] = [];

  constructor(records: ChangeTable, evidence: StoredChanges, log: WalInspection) {
    this.state = new SalvagedKeyspace(records, evidence.trees);
    this.#applier = new RequestApplier(this.state);
    [this.#records, this.#evidence, this.#log] = [records, evidence, log];
    this.#ahead = evidence.trees.filter(({ index }) => index > 0).sort((one, other) => one.index - other.index);
    this.#isInStep = this.#applier.knowsLeases = log.isFromCreation;
  }

  /**
   * @param isCertain false if the cluster may not have committed the entry.
   * @returns the puts and deletes that ran.
   */
  async take(entry: LogEntry, locate: ValueLocator, isCertain: boolean): Promise<(PutRequest | DeleteRangeRequest)[]> {
    await this.#pass(entry.index - 1);
    const request = decodeLogEntryRequest(entry);
    this.#index = entry.index;
    if (this.#ahead.length === 0) {
      if (!this.#isInStep) this.#goAdrift();
      this.replayed += 1;
      this.changesPermissions ||= request.kind === 'permissions' || request.kind === 'authentication';
      this.#isShaky ||= !isCertain;
    }
    if (!this.#isInStep) {
      this.#search(request);
      return [];
    }
    const { length } = this.state.history;
    const wasAtStake = request.kind === 'revoke' ? this.#applier.keysAtStake(request) : [];
    const writes = await this.#applier.apply(request, locate);
    if (!this.hasLostEntries) this.#check(request, this.state.history.slice(length), wasAtStake);
    return writes;
  }

  /** Whether the key's state depends on a guess. */
  isDoubted(key: number): boolean {
    return this.#atStake.has(key) || this.#applier.unsettled.has(key);
  }

  async finish(): Promise<void> {
    await this.#pass(Math.max(this.#index, this.#ahead.at(-1)?.index ?? 0));
    if (this.#disputes > 0 && !this.hasLostEntries) this.#fallOutOfStep();
    if (!this.#isInStep || this.#next < this.#evidence.changes.length) {
      this.hasLostEntries ||= this.#log.last > 0 || this.#evidence.trees.length === 0;
      this.#catchUp(Infinity);
    }
  }

  /** Advances to just after entry `index`, handling any trees and missing entries on the way. */
  async #pass(index: number): Promise<void> {
    for (let tree = this.#ahead[0]; tree !== undefined && tree.index <= index; tree = this.#ahead[0]) {
      if (tree.index > this.#index) this.#fallOutOfStep();
      this.#index = tree.index;
      this.#ahead.shift();
      await this.#meet(tree);
    }
    if (index <= this.#index) return;
    if (this.hasLostEntries) this.#applier.forgetLeases();
    else this.#fallOutOfStep();
    // The missing entries may have disarmed an alarm, which would otherwise refuse every later write.
    if (this.#ahead.length === 0) this.state.alarms.clear();
  }

  /** Synchronizes the replay with a tree. The tree shows which revision belongs to its consistent index. */
  async #meet(tree: DatabaseAtCommit): Promise<void> {
    const { state } = this;
    const isUsable = !hasLostNewestChanges(tree);
    // A replay that guessed or disagreed with the databases may be wrong itself, so it proves nothing.
    const isOvertaken = this.#isInStep && !this.#isShaky && this.#disputes === 0 && state.revision > tree.revision;
    this.isContradicted ||= isUsable && isOvertaken && state.completeFrom > 1;
    if (this.#isInStep && state.revision === tree.revision && isUsable) this.#confirm();
    else if (state.revision < tree.revision || this.#disputes > 0) this.#fallOutOfStep();
    if (!this.#isInStep) {
      if (!isUsable || state.revision > tree.revision) return;
      this.#catchUp(tree.revision);
      this.#getInStep();
    }
    state.compacted = Math.max(state.compacted, tree.compacted);
    const applier = this.#applier;
    applier.isAuthEnabled = tree.buckets.get('auth')?.get('authEnabled')?.[0] === 1;
    const [leases, alarms] = [tree.buckets.get('lease'), tree.buckets.get('alarm')];
    if (alarms !== undefined && !applier.knowsLeases) state.alarms = new Set([...alarms.keys()].map(alarmOf));
    if (leases !== undefined && !applier.knowsLeases) {
      state.leases = new Map([...leases.values()].map((lease) => [numberIn(lease, 1), numberIn(lease, 2)]));
      applier.knowsLeases = true;
    }
    for (const request of this.#unexplained.splice(0))
      if (await applier.wouldChange(request)) {
        this.isContradicted = this.#isShaky = true;
        for (const key of applier.keysAtStake(request)) this.#atStake.add(key);
      }
  }

  /** Checks the changes that a request has made against the databases. */
  #check(request: RaftRequest, made: readonly number[], wasAtStake: readonly number[]): void {
    const { state } = this;
    const applier = this.#applier;
    const { guessed } = applier;
    const keysAtStake = () => [
      ...wasAtStake,
      ...made.map((id) => this.#records.get(id).key),
      ...applier.keysAtStake(request),
    ];
    let end = this.#next;
    const { changes } = this.#evidence;
    while (end < changes.length && this.#records.mainOf(changes.get(end) ?? 0) <= state.revision) end += 1;
    const stored = changes.slice(this.#next, end).filter((id) => this.#records.mainOf(id) === state.revision);
    const found = stored.filter((id) => this.#records.get(id).flags <= changeFlag.endsRevision);
    this.#noteTrees(made, stored);
    if (made.length > 0 && found.length === 0) this.#next = end;
    if (made.length > 0 && found.length > 0) {
      const agrees = this.#compare(made, found);
      const isWhollyFound =
        found.length === made.length && this.#records.get(found.at(-1) ?? 0).flags === changeFlag.endsRevision;
      this.#next = end;
      // On a mismatch, trust the log over the database only if nothing was guessed.
      const isGuess = guessed || this.#isShaky;
      if (agrees && !(isGuess && this.#disputes > 0)) {
        if (guessed && !isWhollyFound) for (const key of keysAtStake()) applier.unsettled.add(key);
        this.#confirm();
        for (const id of found) applier.unsettled.delete(this.#records.get(id).key);
        return;
      }
      if (++this.#disputes > mostDisputes || isGuess) {
        this.#fallOutOfStep();
        return;
      }
    }
    // After one uncertain guess, every later revision and revision comparison is uncertain too.
    this.#isShaky ||= guessed;
    applier.isAdrift = this.#isShaky && this.#ahead.length === 0;
    if (!this.#isShaky) return;
    this.#isUnchecked ||= made.length > 0;
    for (const key of keysAtStake()) this.#atStake.add(key);
  }

  /**
   * Records which trees contain the changes that the replay made. A copy with a damaged value counts too: otherwise
   * the change would look as if a compaction had removed it, and its key would be dropped.
   */
  #noteTrees(made: readonly number[], stored: readonly number[]): void {
    for (const { sub, key, trees } of stored.map((id) => this.#records.get(id))) {
      const id = made[sub];
      const change = id === undefined ? undefined : this.#records.get(id);
      if (id !== undefined && change?.key === key) this.#records.set(id, { ...change, trees });
    }
  }

  /**
   * Whether the changes that the replay made match the changes found in the databases. Also copies the details that
   * only the databases have.
   */
  #compare(made: readonly number[], found: readonly number[]): boolean {
    const records = this.#records;
    let agrees = true;
    for (const stored of found.map((id) => records.get(id))) {
      const id = made[stored.sub];
      const change = id === undefined ? undefined : records.get(id);
      if (id === undefined || change?.key !== stored.key) agrees = false;
      else {
        const { create, version } = change.hash === stored.hash && !this.state.isWhole ? stored : change;
        records.set(id, { ...change, create, version });
        agrees &&= change.hash === stored.hash && (stored.flags !== changeFlag.endsRevision || id === made.at(-1));
      }
    }
    return agrees;
  }

  #confirm(): void {
    this.repaired += this.#disputes;
    this.#disputes = 0;
    this.#isShaky = false;
    // Two wrong guesses may cancel out, so a later match doesn't prove that the changes in between were right.
    if (this.#isUnchecked) for (const key of this.#atStake) this.#applier.unsettled.add(key);
    this.#isUnchecked = false;
    if (this.#atStake.size > 0) this.#atStake.clear();
    this.#confirmed = { length: this.state.history.length, revision: this.state.revision, next: this.#next };
  }

  /** Marks the replay as out of sync. Undoes the unconfirmed changes if there is reason to doubt them. */
  #fallOutOfStep(): void {
    this.#applier.forgetLeases();
    if (!this.#isInStep) return;
    const isBehind = this.state.revision < this.#lastKnownRevision() && this.#ahead.length === 0;
    if (this.#disputes > 0 || ((this.#isShaky || isBehind) && this.#next < this.#evidence.changes.length)) {
      const { length, revision, next } = this.#confirmed;
      this.state.truncate(length, revision);
      this.#next = next;
      this.#disputes = 0;
      this.#isUnchecked = false;
      this.#confirm();
    }
    this.#isInStep = false;
  }

  #lastKnownRevision(): number {
    return Math.max(0, ...this.#evidence.trees.map(({ revision }) => revision));
  }

  #getInStep(): void {
    this.#isInStep = true;
    this.#confirm();
  }

  #goAdrift(): void {
    this.#catchUp(Infinity);
    this.hasLostEntries = this.#applier.isAdrift = this.#isInStep = true;
    this.#applier.forgetLeases();
  }

  /** Takes all changes up to a revision from the databases, without replaying them. */
  #catchUp(revision: number): void {
    const { state } = this;
    const { changes } = this.#evidence;
    const from = state.revision;
    for (let id = changes.get(this.#next); id !== undefined; id = changes.get(++this.#next)) {
      const main = this.#records.mainOf(id);
      if (main > revision) break;
      if (main > from) state.adopt(id);
    }
    state.skipTo(revision === Infinity ? this.#lastKnownRevision() : revision);
  }

  /**
   * Tries to resynchronize. A put that occurs exactly once in the log and once in the databases shows which revision
   * belongs to a log index.
   */
  #search(request: RaftRequest): void {
    this.#applier.track(request);
    // A compaction commits the database, so earlier writes can't be part of its last commit.
    if (request.kind === 'compact') this.#unexplained = [];
    const writes = listPossibleWrites(request);
    for (const write of writes) {
      const hash = write.kind === 'put' ? hashKeyValue(write.key, write.value) : undefined;
      const id = hash === undefined ? undefined : this.#landmark(hash);
      if (hash === undefined || id === undefined) continue;
      this.#unexplained = [];
      if (id < 0 || this.#log.timesPut(hash) !== 1) return;
      const { main, key } = this.#records.get(id);
      if (main <= this.state.revision || key !== this.#records.keyOf(write.key)) return;
      this.#catchUp(main);
      this.#getInStep();
      return;
    }
    // Skip requests with large values, which would take too much memory. Only their keys matter.
    const isSmall = writes.every((write) => write.kind !== 'put' || write.value.length < 32 * 1024);
    if (writes.length > 0 && isSmall && this.#unexplained.push(request) > mostUnexplained) this.#unexplained.shift();
  }

  /** The ID of the change with this hash, or -1 if there are several. Considers only uncompacted revisions. */
  #landmark(hash: number): number | undefined {
    if (this.#landmarks === undefined) {
      const from = Math.min(...this.#evidence.trees.map(({ compacted }) => compacted));
      this.#landmarks = new Map();
      for (const id of this.#evidence.changes) {
        const { main, hash: own } = this.#records.get(id);
        if (main >= from && this.#log.timesPut(own) > 0)
          this.#landmarks.set(own | 0, this.#landmarks.has(own | 0) ? -1 : id);
      }
    }
    return this.#landmarks.get(hash | 0);
  }
}

function numberIn(message: Buffer, field: number): bigint {
  const found = tryDecodeProtobuf(() => [...readFields(message)].find(({ number }) => number === field));
  return BigInt.asIntN(64, found?.value ?? 0n);
}

function alarmOf(key: string): string {
  const message = Buffer.from(key, 'latin1');
  return `${numberIn(message, 2)}/${numberIn(message, 1)}`;
}
