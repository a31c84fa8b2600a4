import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { inLines } from '../../../core/advice.ts';
import { isUnreachable } from '../../../core/coordination/agents.ts';
import { failureRecordOf, type CoordinatorContext } from '../../../core/coordination/coordinate.ts';
import {
  coordinatorEvent,
  coordinatorPath,
  maxCoordinatorAbsenceMs,
  type OperationResult,
  type CoordinatorJob,
  type CoordinatorPrompt,
} from '../../../core/coordination/messages.ts';
import { advise, exitCode, Failure, catchFailure, formatFailureSummary, isOneOf } from '../../../core/failure.ts';
import { wholeQueryParam } from '../../../core/operation/understood.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/protocol/json-lines.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { Terminal } from '../../report/terminal.ts';
import { isHungUp } from '../view.ts';
import { respondingCandidates, fetchCoordinatorCandidates } from './candidates.ts';

const againAfterMs = 500;
const acceptedWithinMs = 8_000;
/** Long enough for an agent to restart, and to continue by itself. */
const silentForMs = scaledDelayMs(8_000);
/** How long to try to reconnect. A large restore keeps the API server down for minutes. */
const patienceMs = { direct: scaledDelayMs(120_000), throughApiServer: scaledDelayMs(600_000) };

export interface CoordinatorWatchOptions extends Pick<
  CoordinatorContext,
  'agents' | 'plan' | 'goal' | 'nodes' | 'tell' | 'askPlugin' | 'signal'
> {
  readonly connection: ClusterConnection;
  readonly terminal: Terminal;
  /** The coordinator. */
  readonly node: string;
  /** The job to give it. Undefined if it is already running. */
  readonly job: CoordinatorJob | undefined;
}

/** The coordinator is gone, or can't be told to stop. */
export interface CoordinatorLostResult {
  readonly end: 'lost';
  readonly failure: Failure;
  /** Whether it was heard so recently that the operation may continue without asking the user. */
  readonly isRecent: boolean;
}

/** Shows the progress of a coordinating node, passes Ctrl-C on to it, and reconnects when the connection breaks. */
export class CoordinatorWatcher {
  readonly #run: CoordinatorWatchOptions;
  /** Aborted when the command ends although the operation continues. */
  readonly #left = new AbortController();
  /** The events that were shown. Each new connection repeats them. */
  readonly #shown = new Set<string>();
  #unsent: CoordinatorJob | undefined;
  /** By the wall clock, which also counts the time that a laptop sleeps. */
  #heardAtMs = Date.now();
  #lostAtMs: number | undefined;

  constructor(run: CoordinatorWatchOptions) {
    this.#run = run;
    this.#unsent = run.job;
  }

  /** @throws {Failure} `not-followed` if the command ends before the operation. */
  async untilEnd(): Promise<OperationResult | CoordinatorLostResult> {
    const { connection, signal, terminal, node } = this.#run;
    const isDirect = connection.hasOnlyApiServer !== true;
    for (;;) {
      const failure = await catchFailure(this.#listen());
      if (!(failure instanceof Failure)) return failure;
      this.#left.signal.throwIfAborted();
      if (isOneOf(failure.reason, 'taken-over', 'being-rolled-back')) throw failure;
      if (failure.reason === 'coordinator-lost') return this.#lost(failure);
      // An API server that is starting fails in many ways, and even denies access for a moment.
      if (isHungUp(signal) || (isDirect && !isUnreachable(failure)))
        throw this.#notFollowed(formatFailureSummary(failure));
      if (this.#lostAtMs === undefined)
        terminal.note(
          isDirect
            ? `Lost the connection to ${node}; reconnecting.`
            : `Waiting for the API server to come back; ${node} continues meanwhile.`,
        );
      const lostMs = performance.now() - (this.#lostAtMs ??= performance.now());
      if (isDirect && (signal.aborted || lostMs > silentForMs) && (await this.#isReplaceable()))
        return this.#lost(failure);
      if (signal.aborted || lostMs > patienceMs[isDirect ? 'direct' : 'throughApiServer'])
        throw this.#notFollowed(formatFailureSummary(failure));
      await sleep(againAfterMs);
    }
  }

  async #listen(): Promise<OperationResult> {
    const { connection, plan, node, signal, tell, terminal } = this.#run;
    using session = await openSession(connection, getNodeByName(connection, node), this.#left.signal);
    if (this.#unsent !== undefined && this.#isRecent && !signal.aborted) {
      const send = { method: 'POST', json: this.#unsent } as const;
      const target = `${coordinatorPath(plan.id, 'job')}?${wholeQueryParam}`;
      await session.get(target, v.unknown(), { timeoutMs: acceptedWithinMs, send });
      this.#unsent = undefined;
      terminal.note(`${node} coordinates ${plan.id}, and will finish it even if this command is disconnected.`);
    }
    const { bytes } = await session.stream(this.#pathOf('events'), this.#left.signal);
    // If the request to stop fails, reconnect, which sends it again.
    const onInterrupt = () => void this.#interrupt().catch(() => session[Symbol.dispose]());
    if (signal.aborted) onInterrupt();
    signal.addEventListener('abort', onInterrupt);
    try {
      for await (const event of parseJsonLines(bytes, coordinatorEvent, { what: "the coordinator's report", node })) {
        [this.#heardAtMs, this.#lostAtMs] = [Date.now(), undefined];
        if (event.event === 'ended') return event.ending;
        if (event.event === 'question') await this.#answer(event.question);
        else if (event.event === 'progress' || (event.event !== 'alive' && this.#isNew(event))) tell(event);
      }
    } finally {
      signal.removeEventListener('abort', onInterrupt);
    }
    throw truncatedResponseFailure("the coordinator's report", node);
  }

  #pathOf(what: 'events' | 'answer' | 'stop'): string {
    const { plan, goal, job } = this.#run;
    return `${coordinatorPath(plan.id, what)}?goal=${goal}&since=${job?.term ?? 0}`;
  }

  #isNew(event: object): boolean {
    const { size } = this.#shown;
    return this.#shown.add(JSON.stringify(event)).size > size;
  }

  async #answer(question: CoordinatorPrompt): Promise<void> {
    // Only the command that gave the job knows what to check before the first stop.
    if (question.about === 'stopping' && this.#run.job === undefined) return;
    const objection = await this.#run.askPlugin(question).then(() => undefined, failureRecordOf);
    // A check that was cut short by a signal has no result.
    if (objection?.exit !== exitCode.interrupted) await this.#post('answer', { question, objection });
  }

  async #interrupt(): Promise<void> {
    if (isHungUp(this.#run.signal)) this.#left.abort(this.#notFollowed('the terminal was closed'));
    else if ((await this.#post('stop', {})).stops === false)
      this.#left.abort(
        this.#notFollowed('stopping now would leave the API server down, which is your only way to the nodes'),
      );
  }

  async #post(what: 'answer' | 'stop', json: object) {
    const { agents, node } = this.#run;
    const schema = v.object({ stops: v.optional(v.boolean()) });
    return await agents.ask(
      node,
      { target: this.#pathOf(what), schema, send: { method: 'POST', json } },
      this.#left.signal,
    );
  }

  /** If the other nodes still reach the coordinator, only our own connection is broken, and taking over would stall it. */
  async #isReplaceable(): Promise<boolean> {
    const { connection, plan, node, nodes, signal } = this.#run;
    const asked = { id: plan.id, nodes: nodes.filter((each) => each !== node), peers: [node] };
    const others = respondingCandidates(await fetchCoordinatorCandidates(connection, asked, this.#left.signal));
    return others.length > 0 && (signal.aborted || others.every(({ unreached }) => unreached.includes(node)));
  }

  get #isRecent(): boolean {
    return Date.now() - this.#heardAtMs < maxCoordinatorAbsenceMs;
  }

  #lost(failure: Failure): CoordinatorLostResult {
    return { end: 'lost', failure, isRecent: this.#isRecent };
  }

  #notFollowed(why: string): Failure {
    const { plan, node, goal } = this.#run;
    return new Failure({
      reason: 'not-followed',
      what: `this command no longer watches operation ${plan.id}, but has not stopped it. The agent on ${node} continues the operation if it can`,
      why,
      next: inLines([
        advise`check the operation's progress, from here or as root on a control-plane node:\n$ kubectl etcd operation show ${plan.id}`,
        advise`wait for its result: $ kubectl etcd operation ${goal === 'done' ? 'resume' : 'rollback'} ${plan.id}`,
      ]),
      exit: exitCode.resumable,
    });
  }
}
