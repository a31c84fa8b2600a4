import { omitUndefined } from '../../core/defined.ts';
import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import type { JournalRecord } from '../../core/operation/journal.ts';
import type { StoredOperation, StepEvent } from '../../core/operation/messages.ts';
import type { NodeStep, Plan } from '../../core/operation/plan.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import { SerialQueue } from '../../core/serial-queue.ts';
import { toExecutableStep } from './steps/drivers.ts';
import type { StepContext } from './steps/step.ts';
import { alreadyClosedRefusal, type OperationStore } from './store.ts';

type Way = 'do' | 'undo';

/** Runs the steps of an operation on this node, one at a time. A step continues if its caller disconnects; asking again returns the same events. */
export class StepRunner {
  readonly #store: OperationStore;
  readonly #contextFor: (plan: Plan, progress: StepContext['progress']) => StepContext;
  readonly #node: string;
  readonly #before: (operation: StoredOperation, step: NodeStep) => Promise<void>;
  /** The running step and the queued ones, keyed by direction, operation and step. */
  readonly #asked = new Map<string, Broadcast>();
  /** Tasks added to this queue run between steps. */
  readonly queue = new SerialQueue();

  constructor(parts: {
    readonly node: string;
    readonly store: OperationStore;
    readonly contextFor: (plan: Plan, progress: StepContext['progress']) => StepContext;
    /** Called right before a step runs. @throws {Failure} if the step must not run. */
    readonly before?: (operation: StoredOperation, step: NodeStep) => Promise<void>;
  }) {
    this.#before = parts.before ?? (() => Promise.resolve());
    this.#node = parts.node;
    this.#store = parts.store;
    this.#contextFor = parts.contextFor;
  }

  /** Whether a step is running or queued. */
  get isBusy(): boolean {
    return this.#asked.size > 0;
  }

  /** Runs or undoes a step. @returns its events, up to the final one. */
  run(operation: string, step: NodeStep, way: Way): AsyncIterable<StepEvent> {
    const key = `${way} ${operation} ${step.id}`;
    const known = this.#asked.get(key);
    if (known !== undefined) return known;
    const events = new Broadcast();
    this.#asked.set(key, events);
    const ended = (event: StepEvent) => {
      // A request that arrives after the final event starts a new run.
      this.#asked.delete(key);
      events.end(event);
    };
    this.queue
      .run(() => this.#perform(operation, step, way, events))
      .then(ended, (thrown: unknown) =>
        ended({ event: 'failed', tookMs: 0, failure: failureToRecord(thrown, this.#node) }),
      );
    return events;
  }

  async #perform(operation: string, step: NodeStep, way: Way, events: Broadcast): Promise<StepEvent> {
    // Read the operation only now: it may have been closed, or switched to rollback, while the step was queued.
    const kept = await this.#store.read(operation);
    const { journal } = kept;
    if (kept.closed) throw alreadyClosedRefusal(operation, this.#node);
    const before = lastOf(journal, step.id);
    if (way === 'do' && isTurnedBack(journal)) throw rollbackInProgressFailure(operation, this.#node);
    if (way === 'do' && before?.event === 'done')
      return { event: 'done', tookMs: before.tookMs, ...omitUndefined({ result: before.result }) };
    if (way === 'undo' && (before === undefined || before.event === 'undone')) return { event: 'done', tookMs: 0 };
    if (journal.some(({ event }) => event === 'failed')) await this.#store.assertMayContinue(operation);
    if (way === 'do') await this.#before(kept, step);

    const write = (record: JournalRecord) => this.#store.append(operation, record);
    const at = () => new Date().toISOString();
    await write({ event: way === 'do' ? 'begun' : 'undoing', step: step.id, at: at() });
    const context = this.#contextFor(kept.plan, (text, doneBytes, totalBytes) =>
      events.progress({ event: 'progress', text, ...omitUndefined({ doneBytes, totalBytes }) }),
    );
    const begunMs = performance.now();
    const sinceMs = () => Math.round(performance.now() - begunMs);
    const driver = toExecutableStep(step.does);
    try {
      let result: unknown;
      if (way === 'do') result = await driver.apply(context);
      else await driver.undo(context);
      const tookMs = sinceMs();
      const done = omitUndefined({ result });
      await write(
        way === 'do'
          ? { event: 'done', step: step.id, at: at(), tookMs, ...done }
          : { event: 'undone', step: step.id, at: at(), tookMs },
      );
      return { event: 'done', tookMs, ...done };
    } catch (thrown) {
      const failed = { tookMs: sinceMs(), failure: failureToRecord(thrown, this.#node) };
      await write({ event: way === 'do' ? 'failed' : 'undo-failed', step: step.id, at: at(), ...failed });
      return { event: 'failed', ...failed };
    }
  }
}

export function rollbackInProgressFailure(operation: string, node: string): Failure {
  return refusalFailure({
    reason: 'being-rolled-back',
    what: `operation ${operation} is being rolled back on this node`,
    node,
    next: advise`continue the rollback: $ kubectl etcd operation rollback ${operation}`,
  });
}

const backwards: ReadonlySet<JournalRecord['event']> = new Set(['undoing', 'undone', 'undo-failed']);

/** Whether this node is rolling back: it was told to, or it has already begun to undo a step. */
function isTurnedBack(journal: readonly JournalRecord[]): boolean {
  const turned = journal.findLast((record) => record.event === 'turned');
  return turned?.way === 'back' || journal.some(({ event }) => backwards.has(event));
}

function lastOf(journal: readonly JournalRecord[], step: string) {
  return journal.filter((record) => 'step' in record).findLast((record) => record.step === step);
}

type ProgressEvent = Extract<StepEvent, { event: 'progress' }>;

const bytesEveryMs = 100;

/**
 * Sends events to any number of listeners. Each gets the latest progress and the final event; a slow listener skips
 * stale progress.
 */
class Broadcast implements AsyncIterable<StepEvent> {
  #newest: ProgressEvent | undefined;
  #newestMs = 0;
  #end: StepEvent | undefined;
  #changed = Promise.withResolvers<undefined>();

  progress(event: ProgressEvent): void {
    // A transfer reports hundreds of times a second, and each report travels through the coordinator to the plugin.
    const isMidway = event.text === this.#newest?.text && event.doneBytes !== event.totalBytes;
    if (isMidway && performance.now() - this.#newestMs < bytesEveryMs) return;
    this.#newestMs = performance.now();
    this.#newest = event;
    this.#change();
  }

  end(event: StepEvent): void {
    this.#end ??= event;
    this.#change();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<StepEvent, void, undefined> {
    let told: StepEvent | undefined;
    for (;;) {
      const changed = this.#changed.promise;
      if (this.#newest !== undefined && this.#newest !== told) {
        told = this.#newest;
        yield told;
      }
      if (this.#end !== undefined) return yield this.#end;
      if (this.#newest === told) await changed;
    }
  }

  #change(): void {
    this.#changed.resolve(undefined);
    this.#changed = Promise.withResolvers();
  }
}
