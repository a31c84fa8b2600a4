import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { retryWhileUnreachable, type AgentConnections } from '../../../core/api/coordination/agents.ts';
import {
  coordinateOperation,
  type CoordinatorContext,
  failureRecordOf,
  isRollingBackUnattended,
  rollBackAfter,
} from '../../../core/api/coordination/coordinate.ts';
import { claimOperationOnNodes } from '../../../core/api/coordination/requests.ts';
import { exitCode, Failure, messageOf, refusalFailure } from '../../../core/base/errors/failure.ts';
import {
  type CoordinatorEvent,
  type CoordinatorJob,
  type CoordinatorPrompt,
  type OperationResult,
  type PromptAnswer,
  coordinatorJob,
} from '../../../core/cluster/operation/coordinator-messages.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../../core/cluster/operation/state.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { assertStepRequirements } from '../needs.ts';
import type { NodeOperationContext } from '../node-operations.ts';
import { coordinatorReplacedFailure, writeStateFile } from './claims.ts';

/** This file exists only while the job should be running. It tells a restarted agent to resume the job. */
export const runningJobFileName = 'job.json';
export const savedJobSchema = v.object({ job: coordinatorJob, aliveAtMs: v.number() });

const heartbeatIntervalMs = 5_000;
/**
 * How long to wait for the plugin to answer each kind of question. For `silence`, the plugin waits 2 s for a dead node
 * to respond. `stopping`, which is asked before the first stop, takes longer because the plugin inspects the whole
 * cluster.
 */
const promptTimeoutsMs = { silence: 4_000, stopping: 30_000 };
/**
 * The timeout for checking the steps' requirements. It is long because an agent may have to read its whole database to
 * measure the live data.
 */
const requirementsTimeoutMs = 120_000;

function interruption(): Failure {
  return new Failure({ reason: 'interrupted', what: 'interrupted', exit: exitCode.interrupted });
}

/** One job that this node coordinates, from start to finish. */
export class RunningCoordinatorJob {
  readonly plan: Plan;
  readonly job: CoordinatorJob;
  readonly subscribers = new ProgressSubscribers();
  /** `left` means that this node gave up the unfinished job, and another coordinator must continue it. */
  state: 'running' | 'ended' | 'left' = 'running';
  readonly #operations: NodeOperationContext;
  readonly #stopController = new AbortController();
  readonly #fileQueue = new SerialQueue();
  readonly #journalsRead = Promise.withResolvers<undefined>();
  #mayHaveMadeChanges = true;

  constructor(operations: NodeOperationContext, plan: Plan, job: CoordinatorJob) {
    this.#operations = operations;
    this.plan = plan;
    this.job = job;
  }

  get isCoordinating(): boolean {
    return this.state === 'running' && !this.#stopController.signal.aborted;
  }

  /** Coordinates the job, and publishes its result to the subscribers. Never throws. */
  async run(agents: AgentConnections): Promise<void> {
    const { log } = this.#operations.dependencies;
    const { id } = this.plan;
    const heartbeatTimer = setInterval(() => void this.#heartbeat(), heartbeatIntervalMs).unref();
    await this.#heartbeat();
    const result = await this.#coordinate(agents).catch((error: unknown) => {
      log(`cannot coordinate operation ${id}: ${messageOf(error)}`);
    });
    clearInterval(heartbeatTimer);
    if (this.state === 'running') {
      if (this.isCoordinating) await this.#deleteJobFile();
      this.state = result === undefined ? 'left' : 'ended';
      if (result !== undefined) this.subscribers.publish({ event: 'ended', ending: result });
      if (result?.end === 'finished' && result.rolledBackAfter !== undefined) {
        log(`${id} rolled back: ${failureFromRecord(result.rolledBackAfter, undefined).message}`);
      } else if (result !== undefined && result.end !== 'finished') {
        log(`${id} ${result.end}: ${failureFromRecord(result.failure, undefined).message}`);
      }
    }
    this.#journalsRead.resolve(undefined);
    this.subscribers.end();
  }

  /**
   * Handles Ctrl-C from the plugin.
   * @returns false if the job keeps running, because stopping now would lock the user out.
   */
  async interrupt(): Promise<boolean> {
    if (this.job.mustFinish) await this.#journalsRead.promise;
    if (this.isCoordinating && this.job.mustFinish && this.#mayHaveMadeChanges) return false;
    await this.stop(interruption());
    return true;
  }

  /** Starts no further step, even after a restart of the agent. */
  async stop(reason: Failure): Promise<void> {
    if (!this.isCoordinating) return;
    this.#stopController.abort(reason);
    await this.#deleteJobFile();
  }

  /** Starts no further step, and leaves the job to the agent that replaces this one. */
  leave(): void {
    if (!this.isCoordinating) return;
    this.state = 'left';
    this.#stopController.abort(coordinatorReplacedFailure(this.plan.id, this.#operations.node));
  }

  /** @returns undefined if another coordinator must continue the job. */
  async #coordinate(agents: AgentConnections): Promise<OperationResult | undefined> {
    const { plan, job } = this;
    const { nodes, isUnattended } = job;
    // The agent may have restarted in the middle of its own rollback.
    const { journal } = await this.#operations.store.read(plan.id);
    const isRollingBack = job.goal === 'done' && isUnattended === true && isRollingBackUnattended(journal);
    const goal = isRollingBack ? 'rolled-back' : job.goal;
    const { signal } = this.#stopController;
    const claim = { term: job.term, by: this.#operations.node };
    const { journals, objection } = await retryWhileUnreachable(async () => {
      const claimResult = await claimOperationOnNodes(agents, { plan, nodes, claim, goal });
      // Fail if we couldn't get the journal of a node that has steps in the plan. Otherwise its steps would appear not
      // to have started.
      for (const [node, failure] of claimResult.objection === undefined ? claimResult.failures : []) {
        if (allSteps(plan).some((step) => step.node === node)) throw failure;
      }
      return claimResult;
    }, signal);
    if (objection !== undefined) return { end: 'replaced', failure: failureRecordOf(objection) };
    const { steps: states, touched } = operationStateOf(plan, journals);
    this.#mayHaveMadeChanges = touched;
    this.#journalsRead.resolve(undefined);
    const context: CoordinatorContext = {
      isUnattended,
      agents,
      plan,
      claim,
      goal,
      nodes,
      states,
      signal,
      assertCoordinating: async (direction) => {
        const currentGoal = direction === 'do' ? 'done' : 'rolled-back';
        const claimResult = await claimOperationOnNodes(agents, { plan, nodes, claim, goal: currentGoal });
        if (claimResult.objection !== undefined) throw claimResult.objection;
      },
      emit: (event) => this.subscribers.publish(event),
      requireNeeds: (steps) =>
        assertStepRequirements(this.#operations, plan, { steps, nodes, timeoutMs: requirementsTimeoutMs }),
      askPlugin: async (question) => {
        if (question.about === 'silence' || job.asksBeforeStopping) await this.#askPlugin(question);
        if (question.about === 'stopping') this.#mayHaveMadeChanges = true;
      },
    };
    if (!isRollingBack) return await coordinateOperation(context);
    const { failure = failureRecordOf(interruption()) } =
      [...journals.values()].flat().findLast((record) => record.event === 'failed') ?? {};
    return await rollBackAfter(failure, { ...context, nodes: [...journals.keys()] });
  }

  /**
   * Asks the plugin a question, and throws if it objects. An unanswered `silence` question is fine, because the nodes
   * also check that the dead nodes don't respond. An unanswered `stopping` question fails, because only the plugin can
   * confirm a stop.
   */
  async #askPlugin(question: CoordinatorPrompt): Promise<void> {
    const answer = await this.subscribers.ask(question, promptTimeoutsMs[question.about]);
    if (answer?.objection !== undefined) throw failureFromRecord(answer.objection, undefined);
    if (answer === undefined && question.about === 'stopping') {
      throw refusalFailure({
        reason: 'link-lost',
        what: 'the command that resumed the operation disconnected before it confirmed that the plan is still valid',
        next: 'run the original command again: it makes a new plan',
      });
    }
  }

  async #heartbeat(): Promise<void> {
    this.subscribers.publish({ event: 'alive' });
    if (this.isCoordinating) {
      await this.#fileQueue.run(() => writeStateFile(this.#jobFile, { job: this.job, aliveAtMs: Date.now() }));
    }
  }

  async #deleteJobFile(): Promise<void> {
    await this.#fileQueue
      .run(() => rm(this.#jobFile, { force: true }))
      .catch((error: unknown) => this.#operations.dependencies.log(messageOf(error)));
  }

  get #jobFile(): string {
    return join(this.#operations.store.folderOf(this.plan.id), runningJobFileName);
  }
}

/**
 * Sends a coordinator's progress and questions to the plugins that are watching it. Waits only briefly for an answer.
 */
class ProgressSubscribers {
  /** Holds one event for each step and phase, but only the newest progress of each node. */
  readonly #events = new Map<string, { readonly serial: number; readonly event: CoordinatorEvent }>();
  #serial = 0;
  #hasEnded = false;
  #changed = Promise.withResolvers<undefined>();
  #pendingPrompt:
    | { readonly question: CoordinatorPrompt; readonly resolve: (answer: PromptAnswer) => void }
    | undefined;

  publish(event: CoordinatorEvent): void {
    this.#serial += 1;
    const key = coalescingKeyOf(event) ?? String(this.#serial);
    this.#events.delete(key);
    this.#events.set(key, { serial: this.#serial, event });
    this.#wake();
  }

  end(): void {
    this.#hasEnded = true;
    this.#wake();
  }

  /** Yields all events so far, then new ones as they happen. */
  async *events(): AsyncGenerator<CoordinatorEvent, void, undefined> {
    for (let lastSerial = 0; lastSerial < this.#serial || !this.#hasEnded;) {
      if (lastSerial === this.#serial) await this.#changed.promise;
      const newEvents = this.#eventsAfter(lastSerial);
      lastSerial = this.#serial;
      yield* newEvents;
    }
  }

  /** @returns undefined if no plugin answers in time. */
  async ask(question: CoordinatorPrompt, timeoutMs: number): Promise<PromptAnswer | undefined> {
    const { promise, resolve } = Promise.withResolvers<PromptAnswer | undefined>();
    const timer = setTimeout(() => resolve(undefined), timeoutMs);
    this.#pendingPrompt = { question, resolve };
    this.publish({ event: 'question', question });
    const answer = await promise;
    clearTimeout(timer);
    this.#events.delete('question');
    return answer;
  }

  /** Ignores an answer to an earlier question. */
  answer(answer: PromptAnswer): void {
    const { about, phase } = answer.question;
    if (this.#pendingPrompt?.question.about === about && this.#pendingPrompt.question.phase === phase) {
      this.#pendingPrompt.resolve(answer);
    }
  }

  #eventsAfter(lastSerial: number): CoordinatorEvent[] {
    return [...this.#events.values()].filter(({ serial }) => serial > lastSerial).map(({ event }) => event);
  }

  #wake(): void {
    this.#changed.resolve(undefined);
    this.#changed = Promise.withResolvers();
  }
}

/**
 * The key for coalescing events: a new event replaces the stored event with the same key. Undefined for events that are
 * all kept.
 */
function coalescingKeyOf(event: CoordinatorEvent): string | undefined {
  if (event.event === 'progress') return `progress ${event.node}`;
  return event.event === 'alive' || event.event === 'question' ? event.event : undefined;
}
