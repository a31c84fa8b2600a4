import { link, mkdir, open, readdir, readFile, rename, rm, stat, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import {
  advise,
  Failure,
  messageOf,
  refusalFailure,
  systemErrorCode,
  wrongUsageFailure,
  fallbackOn,
} from '../../core/failure.ts';
import { parseJournal, type JournalRecord } from '../../core/operation/journal.ts';
import { isOperationIdOfKind } from '../../core/operation/kinds.ts';
import type { StoredOperation } from '../../core/operation/messages.ts';
import { allSteps, isNewerPlan, plan, type Plan } from '../../core/operation/plan.ts';
import { stallOf } from '../../core/operation/state.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { operationId } from '../../core/protocol/names.ts';
import { fsyncPath, writeDurably } from '../host/fs/durable.ts';
import {
  ClosedOperationCache,
  savedSnapshotsInJournal,
  type ClosedOperation,
  type SavedSnapshot,
  type ClusterReplacements,
} from './closed-operations.ts';

const planFile = 'plan.json';
const journalFile = 'journal.jsonl';
/** A cache next to the operations' directories. Safe to delete at any time. */
export const closedOperationsFileName = 'closed-operations.jsonl';
/** Operations per page of history. A page takes about half a second to read and is about 3 MB. */
const pageLength = 100;
/** Limits the number of open files, and leaves time for the agent's other work. */
const readAtOnce = 16;
/** Steps that leave nothing to undo. */
const repeatable: ReadonlySet<string> = new Set(['check', 'defragment', 'disarm', 'write']);

export type RetainedSnapshotFile = SavedSnapshot & { readonly path: string; readonly sizeBytes: number };

/**
 * The operations on this node's disk: one directory each, with plan, journal and files. Only one can be open at a time,
 * except that a component can be repaired while the operation that waits for it has stalled.
 */
export class OperationStore {
  readonly #folder: string;
  readonly #node: string;
  readonly #closed: ClosedOperationCache;

  constructor({ stateDirectory, node }: { readonly stateDirectory: string; readonly node: string }) {
    this.#folder = join(stateDirectory, 'operations');
    this.#node = node;
    this.#closed = new ClosedOperationCache({
      folder: this.#folder,
      file: join(stateDirectory, closedOperationsFileName),
    });
  }

  folderOf(id: string): string {
    return join(this.#folder, v.parse(operationId, id));
  }

  /**
   * All operations, newest first, except closed ones that this version can't read.
   * @param isWanted filters the closed ones, of which there may be thousands.
   * @throws {Failure} `operation-unreadable` if an unreadable operation may be open.
   */
  async all(isWanted: (closed: ClosedOperation) => boolean = () => true): Promise<StoredOperation[]> {
    const kept = await Array.fromAsync(this.each(isWanted));
    return kept.sort((one, other) => (one.plan.createdAt < other.plan.createdAt ? 1 : -1));
  }

  /** Like `all`, but keeps only a few in memory. Yields open operations first, then the most recently closed. */
  async *each(isWanted: (closed: ClosedOperation) => boolean = () => true): AsyncGenerator<StoredOperation> {
    const { closed, others } = await this.#ids();
    for (const id of others) yield await this.read(id);
    yield* this.#history(closed.filter(isWanted));
  }

  /**
   * Like `all`, but paginated, with open operations first.
   * @param after the previous page's `next`; empty for the first page.
   */
  async page(after: string): Promise<{ readonly operations: StoredOperation[]; readonly next?: string }> {
    const { closed, others } = await this.#ids();
    const placeOf = ({ at, id }: ClosedOperation) => `${at} ${id}`;
    const left = after === '' ? closed : closed.filter((each) => placeOf(each) < after);
    const [piece, last] = [left.slice(0, pageLength), left[pageLength - 1]];
    const open = after === '' ? await Promise.all(others.map((id) => this.read(id))) : [];
    return {
      operations: [...open, ...(await Array.fromAsync(this.#history(piece)))],
      ...(last === undefined || left.length === pageLength ? {} : { next: placeOf(last) }),
    };
  }

  /** The open operation, if any. Doesn't read closed ones. @throws {Failure} `operation-unreadable`. */
  async open(): Promise<StoredOperation | undefined> {
    const { others } = await this.#ids();
    // An operation may have been closed since the listing.
    const open = (await Promise.all(others.map((id) => this.read(id)))).filter(({ closed }) => !closed);
    return open.find((each) => each.plan.kind === 'config-repair') ?? open[0];
  }

  /** @throws {Failure} `operation-open` if this operation must wait for a repair that began while it was stalled. */
  async assertMayContinue(id: string): Promise<void> {
    const open = await this.open();
    if (open !== undefined && open.plan.id !== id) throw this.#other(open);
  }

  /** The safety snapshots of all operations that still exist on disk. */
  async snapshots(): Promise<RetainedSnapshotFile[]> {
    const { closed, others } = await this.#ids();
    const open = await Promise.all(others.map((id) => this.read(id).catch(() => undefined)));
    const all = [
      ...open.flatMap((each) =>
        each === undefined ? [] : [{ id: each.plan.id, snapshots: savedSnapshotsInJournal(each.journal) }],
      ),
      ...closed.filter(({ snapshots }) => snapshots.length > 0),
    ];
    const there = await Promise.all(
      all.map(async ({ id, snapshots }) => {
        const found = (await Promise.all(snapshots.map((each) => this.#found(id, each)))).flat();
        if (found.length === 0) this.#closed.forgetSnapshots(id);
        return found;
      }),
    );
    return there.flat();
  }

  /** Which cluster replaced which, across all operations. @param of extracts this from one operation. */
  async successions(of: (operation: StoredOperation) => ClusterReplacements): Promise<ClusterReplacements> {
    const { closed, others } = await this.#ids();
    const open = await Promise.all(others.map((id) => this.read(id)));
    const unread = closed.filter(({ succeeded }) => succeeded === undefined);
    // Cache an empty result for unreadable operations, so that they aren't read again.
    const found = new Map<string, ClusterReplacements>(unread.map(({ id }) => [id, []]));
    for await (const each of this.#history(unread)) found.set(each.plan.id, of(each));
    await this.#closed.amend(found);
    return [...open.flatMap(of), ...closed.flatMap(({ id, succeeded }) => succeeded ?? found.get(id) ?? [])];
  }

  /** The plans of the `readdress` operations that are done. */
  async completedMoves(): Promise<Plan[]> {
    const moves = await this.all(({ id, outcome }) => outcome === 'done' && isOperationIdOfKind('readdress', id));
    return moves.flatMap((each) => (each.closed ? each.plan : []));
  }

  /** The last operation that built a new cluster. The user has accepted what that one lost. */
  async lastDataReplacement(): Promise<StoredOperation | undefined> {
    for await (const operation of this.each(({ outcome, succeeded }) => outcome === 'done' && succeeded?.length !== 0))
      if (operation.closed && allSteps(operation.plan).some(({ does }) => does.kind === 'exchange')) return operation;
    return undefined;
  }

  async #found(id: string, snapshot: SavedSnapshot): Promise<RetainedSnapshotFile[]> {
    const path = join(this.folderOf(id), snapshot.file);
    const status = await stat(path).catch(() => undefined);
    return status === undefined ? [] : [{ ...snapshot, path, sizeBytes: status.size }];
  }

  async #ids(): Promise<{ readonly closed: readonly ClosedOperation[]; readonly others: readonly string[] }> {
    const names = await readdir(this.#folder).catch(fallbackOn(['ENOENT'], []));
    const ids = names.filter((name) => v.is(operationId, name));
    const closed = await this.#closed.among(ids);
    const isClosed = new Set(closed.map(({ id }) => id));
    return { closed, others: ids.filter((id) => !isClosed.has(id)) };
  }

  /** Skips operations that this version can't read. */
  async *#history(closed: readonly ClosedOperation[]): AsyncGenerator<StoredOperation> {
    for (let at = 0; at < closed.length; at += readAtOnce) {
      const some = closed.slice(at, at + readAtOnce).map(({ id }) => this.read(id));
      for (const each of await Promise.allSettled(some)) if (each.status === 'fulfilled') yield each.value;
    }
  }

  /** @throws {Failure} `unknown-operation`, `operation-unreadable`. */
  async read(id: string): Promise<StoredOperation> {
    const folder = this.folderOf(id);
    let texts: [string, string];
    try {
      texts = await Promise.all([
        readFile(join(folder, planFile), 'utf8'),
        readFile(join(folder, journalFile), 'utf8'),
      ]);
    } catch (cause) {
      if (systemErrorCode(cause) === 'ENOENT') throw this.#unknown(id);
      throw this.#unreadable(id, cause);
    }
    try {
      const journal = parseJournal(texts[1]);
      const closed = journal.some(({ event }) => event === 'closed');
      return { plan: decodeJson(plan, texts[0], { what: planFile }), journal, closed };
    } catch (cause) {
      throw this.#unreadable(id, cause);
    }
  }

  /**
   * Opens an operation, so that no other can begin. @returns false if it was open already. @throws {Failure} `operation-open`; `operation-differs` if
   * the id is known with another plan.
   */
  async takeUp(wanted: Plan): Promise<boolean> {
    const open = await this.open();
    const repairsStall = open !== undefined && wanted.kind === 'config-repair' && stallOf(open) !== undefined;
    if (open !== undefined && open.plan.id !== wanted.id && !repairsStall) throw this.#other(open);
    const known = await this.read(wanted.id).catch((thrown: unknown) => {
      if (thrown instanceof Failure && thrown.reason === 'unknown-operation') return undefined;
      throw thrown;
    });
    if (known !== undefined) {
      if (JSON.stringify(known.plan) === JSON.stringify(wanted) && !known.closed) return false;
      throw refusalFailure({
        reason: 'operation-differs',
        what: `operation ${wanted.id} already exists here, ${known.closed ? 'and is closed' : 'with another plan'}`,
        node: this.#node,
        next: advise`$ kubectl etcd operation list`,
      });
    }
    const part = join(this.#folder, `.${wanted.id}.part`);
    await mkdir(this.#folder, { recursive: true, mode: 0o700 });
    await rm(part, { recursive: true, force: true });
    await mkdir(part, { mode: 0o700 });
    await writeDurably(join(part, planFile), `${JSON.stringify(wanted, null, 1)}\n`);
    await writeDurably(join(part, journalFile), '');
    await fsyncPath(part);
    await rename(part, this.folderOf(wanted.id));
    await fsyncPath(this.#folder);
    return true;
  }

  /**
   * Replaces the plan of an open operation, to continue without dead nodes. The old plan is kept.
   * @throws {Failure} `unknown-operation`; `operation-differs` if the plan isn't newer, or drops a step that has
   * started here.
   */
  async change(wanted: Plan): Promise<void> {
    const { plan: known, journal, closed } = await this.read(wanted.id);
    if (JSON.stringify(known) === JSON.stringify(wanted)) return;
    const stepsHere = new Map(allSteps(wanted).map((step) => [step.id, JSON.stringify(step)]));
    const begun = new Set(journal.flatMap((record) => ('step' in record ? [record.step] : [])));
    const lost = allSteps(known).filter(
      (step) =>
        begun.has(step.id) && !repeatable.has(step.does.kind) && stepsHere.get(step.id) !== JSON.stringify(step),
    );
    if (closed || !isNewerPlan(wanted, known) || lost.length > 0)
      throw refusalFailure({
        reason: 'operation-differs',
        what: `operation ${wanted.id} cannot continue on this node with a changed plan`,
        node: this.#node,
        why: closed
          ? 'it is closed'
          : lost.map(({ id }) => `${id} has started`).join(', ') || 'this node has a newer plan',
        next: advise`$ kubectl etcd operation show ${wanted.id}`,
      });
    const folder = this.folderOf(wanted.id);
    const part = join(folder, `.${planFile}.part`);
    await writeDurably(part, `${JSON.stringify(wanted, null, 1)}\n`);
    const before = join(folder, `plan-${known.version ?? 1}.json`);
    await rm(before, { force: true });
    await link(join(folder, planFile), before);
    await rename(part, join(folder, planFile));
    await fsyncPath(folder);
  }

  /** Appends one record, and syncs it to disk before returning. */
  async append(id: string, record: JournalRecord): Promise<void> {
    const path = join(this.folderOf(id), journalFile);
    await dropTornLine(path);
    await using file = await open(path, 'a');
    await file.writeFile(`${JSON.stringify(record)}\n`);
    await file.datasync();
  }

  /** Deletes files that an operation no longer needs once it is closed. */
  async dropFiles(id: string, names: readonly string[]): Promise<void> {
    for (const name of names) await rm(join(this.folderOf(id), name), { force: true, recursive: true });
  }

  #other({ plan: { id, title, by } }: StoredOperation): Failure {
    return refusalFailure({
      reason: 'operation-open',
      what: `operation ${id} is not finished`,
      node: this.#node,
      why: `${title}, started by ${by}; only one operation can run at a time`,
      next: [{ args: ['operation', 'show', id] }, 'then resume, roll back or abandon the operation'],
    });
  }

  #unknown(id: string): Failure {
    return wrongUsageFailure({
      reason: 'unknown-operation',
      what: `there is no operation ${id}`,
      node: this.#node,
      next: advise`$ kubectl etcd operation list`,
    });
  }

  #unreadable(id: string, cause: unknown): Failure {
    return new Failure({
      reason: 'operation-unreadable',
      what: `cannot read the records of operation ${id}`,
      node: this.#node,
      why: messageOf(cause),
      next: advise`on the node: $ ls -l ${this.folderOf(id)}`,
      cause,
    });
  }
}

/** The failure for a request about a closed operation. */
export function alreadyClosedRefusal(id: string, node: string): Failure {
  const what = `operation ${id} is closed`;
  return refusalFailure({ reason: 'operation-closed', what, node, next: advise`$ kubectl etcd operation show ${id}` });
}

/** Drops a partial last line left by a power failure, so that the next record starts on its own line. */
async function dropTornLine(path: string): Promise<void> {
  const bytes = await readFile(path);
  const wholeBytes = bytes.lastIndexOf(0x0a) + 1;
  if (wholeBytes < bytes.length) await truncate(path, wholeBytes);
}
