import { setTimeout as sleep } from 'node:timers/promises';
import type * as v from 'valibot';
import { isUnreachable } from '../../../core/api/coordination/agents.ts';
import {
  coordinateOperation,
  failureRecordOf,
  runPhases,
  type CoordinatorContext,
} from '../../../core/api/coordination/coordinate.ts';
import { claimOperationOnNodes } from '../../../core/api/coordination/requests.ts';
import type { AgentRequest } from '../../../core/api/routes/endpoint.ts';
import { coordinatorApi } from '../../../core/api/routes/operations.ts';
import { exitCode, Failure, catchFailure, formatFailureSummary, isOneOf } from '../../../core/base/errors/failure.ts';
import {
  type CoordinatorCandidate,
  type CoordinatorJob,
  type CoordinatorPrompt,
  maxCoordinatorAbsenceMs,
  type OperationGoal,
  type OperationResult,
} from '../../../core/cluster/operation/coordinator-messages.ts';
import { allSteps, isUpload, type Plan } from '../../../core/cluster/operation/plan.ts';
import { operationStateOf, type StepState } from '../../../core/cluster/operation/state.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/base/protocol/json-lines.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { type ClusterConnection, getNodeByName, openSession } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { Terminal } from '../../report/terminal.ts';
import { buildPreflightRequests, assertPreflightPasses } from '../preflight.ts';
import { fetchOwnOperation } from '../resume/merged-operation.ts';
import { agentConnectionsOf } from '../session.ts';
import { assertDeadNodesUnreachable } from '../dead-nodes.ts';
import { OperationProgressDisplay } from '../progress-display.ts';
import {
  currentCoordinator,
  respondingCandidates,
  fetchCoordinatorCandidates,
  chooseCoordinator,
} from './candidates.ts';
import { mustFinish } from './only-api-server.ts';
import { AgentConnectionRelay } from './relay.ts';

export interface ExecuteOperationOptions extends Pick<CoordinatorContext, 'plan' | 'prepareStep'> {
  readonly connection: ClusterConnection;
  readonly context: CommandContext;
  /** Called right before the first phase that stops something. Throws to end the operation there. */
  readonly beforeStopping?: (() => Promise<void>) | undefined;
  /** Step states from an earlier run, when resuming or rolling back. */
  readonly states?: ReadonlyMap<string, StepState>;
  /** The node that is already coordinating the operation. If set, we only follow that node's progress. */
  readonly coordinator?: string;
}

interface Task {
  readonly goal: OperationGoal;
  /** The nodes of the plan that still take part. */
  readonly nodes: readonly string[];
  /** Opens the operation on the nodes. Called once a coordinator has been chosen. */
  readonly open?: () => Promise<void>;
}

/**
 * Runs an operation until it is done or rolled back, as `task.goal` says. A node coordinates the operation if possible;
 * otherwise this plugin does.
 * @returns how it ended for this command: `replaced` if it may be running without us.
 * @throws {Failure} if it could not begin.
 */
export async function executeOperation(options: ExecuteOperationOptions, task: Task): Promise<OperationResult> {
  const result = await catchFailure(coordinateOrWatch(options, task));
  if (!(result instanceof Failure)) return result;
  if (!isOneOf(result.reason, 'not-followed', 'taken-over')) throw result;
  return { end: 'replaced', failure: failureRecordOf(result) };
}

/**
 * Whether the signal that has arrived is no request to stop the operation. A terminal goes away with its SSH session,
 * and a script gets SIGTERM when its job runs out of time. In both cases nobody is left to end an outage.
 */
function letsFinish({ signal, onFailure }: CommandContext): boolean {
  const cause = signal.reason instanceof Failure ? signal.reason.cause : undefined;
  return cause === 'SIGHUP' || (cause === 'SIGTERM' && onFailure === 'unattended');
}

async function coordinateOrWatch(options: ExecuteOperationOptions, task: Task): Promise<OperationResult> {
  const { connection, plan, context } = options;
  const { terminal, signal } = context;
  const { goal, nodes } = task;
  const candidates = await fetchCoordinatorCandidates(connection, { id: plan.id, nodes }, signal);
  const responders = respondingCandidates(candidates);
  const current = currentCoordinator(candidates);
  const hasSameJob = current?.coordinates?.goal === goal && current.coordinates.version === (plan.version ?? 0);
  const activeCoordinator = options.coordinator ?? (hasSameJob ? current.node : undefined);
  const choice = activeCoordinator === undefined ? chooseCoordinator(candidates, options) : { node: activeCoordinator };
  // Create the display before opening the operation, so that the user also gets feedback for a Ctrl-C during the
  // opening.
  using display = new OperationProgressDisplay(terminal, plan, {
    signal,
    mayContinue: mustFinish(plan, connection),
    letsFinish: () => letsFinish(context),
  });
  await task.open?.();

  const lastTerm = Math.max(0, ...responders.map(({ term }) => term));
  const coordinatorContext = localCoordinatorContext(options, { ...task, display, term: lastTerm + 1 });
  const isAllDone = goal === 'done' && allSteps(plan).every(({ id }) => coordinatorContext.states.get(id) === 'done');
  // If all steps are done, close the operation from here. We can't hand that to the chosen node, which may have closed
  // the operation already.
  if (isAllDone && activeCoordinator === undefined) return await coordinateOperation(coordinatorContext);
  if ('whyNot' in choice) {
    terminal.note(`Keep this command running: it coordinates ${plan.id} itself (${choice.whyNot}).`);
    using relay = new AgentConnectionRelay(connection);
    const isCutOff = ({ unreached }: CoordinatorCandidate) => responders.some(({ node }) => unreached.includes(node));
    await relay.offerTo(responders.filter(isCutOff).map(({ node }) => node));
    const objection =
      lastTerm > 0 ? (await claimOperationOnNodes(coordinatorContext.agents, coordinatorContext)).objection : undefined;
    if (objection !== undefined) throw objection;
    return await coordinateOperation(coordinatorContext);
  }

  const earlyResult = goal === 'done' ? await runPhases(coordinatorContext, phasesForPlugin(options)) : undefined;
  if (earlyResult !== undefined) return earlyResult;
  const asksBeforeStopping = options.beforeStopping !== undefined;
  const job = {
    term: lastTerm + 2,
    goal,
    nodes: [...nodes],
    asksBeforeStopping,
    mustFinish: mustFinish(plan, connection),
    isUnattended: coordinatorContext.isUnattended,
  };
  const watchOptions = {
    ...coordinatorContext,
    ...choice,
    connection,
    terminal,
    signal,
    letsFinish: () => letsFinish(context),
    job: activeCoordinator === undefined ? job : undefined,
  };
  const result = await new CoordinatorWatcher(watchOptions).watchUntilEnd();
  if (result.end !== 'lost') return result;
  const claim = { ...coordinatorContext.claim, term: (activeCoordinator === undefined ? job.term : lastTerm) + 1 };
  const mayTakeOver = result.isRecent && connection.hasOnlyApiServer !== true && options.coordinator === undefined;
  if (!mayTakeOver && !(signal.aborted && connection.hasOnlyApiServer !== true)) {
    return await readResultFromJournals(connection, coordinatorContext, result);
  }
  if (signal.aborted && result.failure.reason !== 'coordinator-lost') {
    terminal.note(
      `warning: ${choice.node} was not told to stop, and may continue with its own steps until it hears from another node`,
    );
  }
  if (!signal.aborted) {
    terminal.note(`${choice.node} no longer coordinates ${plan.id}. Keep this command running: it takes over.`);
  }
  return await takeOver({ ...coordinatorContext, claim });
}

/**
 * Builds the context in which this plugin acts as the coordinator. The context's `states` stay up to date even while a
 * node coordinates.
 */
function localCoordinatorContext(
  { connection, plan, context, prepareStep, beforeStopping, states: previousStates }: ExecuteOperationOptions,
  { goal, nodes, display, term }: Task & { readonly display: OperationProgressDisplay; readonly term: number },
): CoordinatorContext {
  const states = new Map(previousStates);
  // Once something may be stopped, only a request to stop ends the work. Until then, any signal withdraws the operation.
  let mayHaveStopped = plan.phases.some(
    ({ touches, steps }) => touches === true && steps.some(({ id }) => states.has(id)),
  );
  // A resume finds the cluster already changed. Clients may have used the new data since, or through a node that is now
  // dead, and the journals wouldn't show it.
  const isUnattended = !mayHaveStopped && (context.onFailure === 'unattended' || context.onFailure === 'roll-back');
  const stopController = new AbortController();
  const { signal } = stopController;
  const onSignal = () => {
    if (!mayHaveStopped || !letsFinish(context)) stopController.abort(context.signal.reason);
  };
  if (context.signal.aborted) onSignal();
  else context.signal.addEventListener('abort', onSignal, { once: true });
  return {
    plan,
    goal,
    nodes,
    states,
    prepareStep,
    signal,
    isUnattended,
    agents: agentConnectionsOf(connection),
    claim: { term, by: `${defaultAccessFileOwner()} (process ${process.pid})` },
    emit: (event) => {
      if (event.event === 'step-done') states.set(event.step, event.way === 'do' ? 'done' : 'undone');
      if (event.event === 'phase') {
        mayHaveStopped ||= plan.phases.some(({ name, touches }) => name === event.phase && touches === true);
      }
      display.show(event);
    },
    requireNeeds: (steps) => assertPreflightPasses(connection, buildPreflightRequests(plan, steps), signal),
    askPlugin: async ({ about: topic, phase }) => {
      if (topic === 'stopping') await beforeStopping?.();
      else {
        await assertDeadNodesUnreachable(
          connection,
          plan.phases.find(({ name }) => name === phase)?.assumes ?? [],
          signal,
        );
      }
    },
  };
}

/**
 * The phases that the plugin runs itself before a node takes over: all phases up to the last upload. Uploads need
 * `prepareStep`, which runs in the plugin.
 */
function phasesForPlugin({ plan, prepareStep }: ExecuteOperationOptions): Plan['phases'] {
  if (prepareStep === undefined) return [];
  return plan.phases.slice(0, plan.phases.findLastIndex(({ steps }) => steps.some(isUpload)) + 1);
}

async function takeOver(coordinatorContext: CoordinatorContext): Promise<OperationResult> {
  const { plan } = coordinatorContext;
  const { journals, objection } = await claimOperationOnNodes(coordinatorContext.agents, coordinatorContext);
  if (objection !== undefined) return { end: 'replaced', failure: failureRecordOf(objection) };
  const { steps } = operationStateOf(plan, journals);
  const states = new Map([...coordinatorContext.states, ...steps]);
  // Infer the step states of nodes that don't answer. If a phase has begun since the coordinator's last event, those
  // nodes must have finished all earlier phases.
  const newestPhaseIndex = plan.phases.findLastIndex((phase) =>
    phase.steps.some(({ id }) => steps.has(id) && !coordinatorContext.states.has(id)),
  );
  const completedPhases = coordinatorContext.goal === 'done' ? plan.phases.slice(0, Math.max(0, newestPhaseIndex)) : [];
  for (const { id, node } of completedPhases.flatMap((phase) => phase.steps)) {
    if (!journals.has(node)) states.set(id, 'done');
  }
  return await coordinateOperation({ ...coordinatorContext, states, mayBeBehind: true });
}

/** Reads the journals to find out how far a lost coordinator got. */
async function readResultFromJournals(
  connection: ClusterConnection,
  { plan, goal, nodes }: CoordinatorContext,
  lostResult: CoordinatorLostResult,
): Promise<OperationResult> {
  const { closed: outcomeByNode, phase, served } = (await fetchOwnOperation(connection, plan)).state;
  const failure = failureRecordOf(lostResult.failure);
  const isClosedAs = (outcome: OperationGoal) => nodes.every((node) => outcomeByNode.get(node) === outcome);
  if (isClosedAs(goal)) return { end: 'finished' };
  if (goal === 'done' && isClosedAs('rolled-back')) return { end: 'finished', rolledBackAfter: failure };
  if (isClosedAs('withdrawn')) return { end: 'withdrawn', failure };
  return { end: 'stopped', phase: (phase ?? plan.phases.at(-1))?.name ?? '', failure, served };
}

const retryDelayMs = 500;
const jobSubmitTimeoutMs = 8_000;
/**
 * How long the coordinator may be unreachable before we consider taking over. This is long enough for its agent to
 * restart and continue by itself.
 */
const maxSilenceMs = scaledDelayMs(8_000);
/** How long to try to reconnect. A large restore keeps the API server down for minutes. */
const reconnectTimeoutMs = { direct: scaledDelayMs(120_000), throughApiServer: scaledDelayMs(600_000) };

interface CoordinatorWatchOptions extends Pick<
  CoordinatorContext,
  'agents' | 'plan' | 'goal' | 'nodes' | 'emit' | 'askPlugin' | 'signal'
> {
  readonly connection: ClusterConnection;
  readonly terminal: Terminal;
  readonly letsFinish: () => boolean;
  /** The coordinator. */
  readonly node: string;
  /** The job for the coordinator. Undefined if the job is already running. */
  readonly job: CoordinatorJob | undefined;
}

/** The coordinator is gone, or can't be told to stop. */
interface CoordinatorLostResult {
  readonly end: 'lost';
  readonly failure: Failure;
  /** Whether the coordinator's last event is so recent that the operation may continue without asking the user. */
  readonly isRecent: boolean;
}

/** Shows the progress of a coordinating node, passes Ctrl-C on to it, and reconnects when the connection breaks. */
class CoordinatorWatcher {
  readonly #options: CoordinatorWatchOptions;
  /** Aborted when the command ends although the operation continues. */
  readonly #detachController = new AbortController();
  /**
   * The events already shown. We use them to skip duplicates, because the coordinator replays its events on each new
   * connection.
   */
  readonly #shownEvents = new Set<string>();
  #unsentJob: CoordinatorJob | undefined;
  /**
   * When the coordinator's last event arrived. This is wall-clock time, which keeps advancing while a laptop sleeps.
   */
  #lastEventAtMs = Date.now();
  #disconnectedAtMs: number | undefined;

  constructor(options: CoordinatorWatchOptions) {
    this.#options = options;
    this.#unsentJob = options.job;
  }

  /** @throws {Failure} `not-followed` if the command ends before the operation. */
  async watchUntilEnd(): Promise<OperationResult | CoordinatorLostResult> {
    const { connection, signal, terminal, node } = this.#options;
    const isDirect = connection.hasOnlyApiServer !== true;
    for (;;) {
      const resultOrFailure = await catchFailure(this.#listen());
      if (!(resultOrFailure instanceof Failure)) return resultOrFailure;
      this.#detachController.signal.throwIfAborted();
      if (isOneOf(resultOrFailure.reason, 'taken-over', 'being-rolled-back')) throw resultOrFailure;
      if (resultOrFailure.reason === 'coordinator-lost') return this.#lostResult(resultOrFailure);
      // Give up on an unexpected error only if the connection is direct. An API server that is starting fails in many
      // ways, and even denies access for a moment, so we retry its errors.
      if (this.#options.letsFinish() || (isDirect && !isUnreachable(resultOrFailure))) {
        throw this.#notFollowedFailure(formatFailureSummary(resultOrFailure));
      }
      if (this.#disconnectedAtMs === undefined) {
        terminal.note(
          isDirect
            ? `Lost the connection to ${node}; reconnecting.`
            : `Waiting for the API server to come back; ${node} continues meanwhile.`,
        );
      }
      const disconnectedMs = performance.now() - (this.#disconnectedAtMs ??= performance.now());
      if (isDirect && (signal.aborted || disconnectedMs > maxSilenceMs) && (await this.#canTakeOver())) {
        return this.#lostResult(resultOrFailure);
      }
      if (signal.aborted || disconnectedMs > reconnectTimeoutMs[isDirect ? 'direct' : 'throughApiServer']) {
        throw this.#notFollowedFailure(formatFailureSummary(resultOrFailure));
      }
      await sleep(retryDelayMs);
    }
  }

  async #listen(): Promise<OperationResult> {
    const { connection, plan, node, signal, emit, terminal } = this.#options;
    using session = await openSession(connection, getNodeByName(connection, node), this.#detachController.signal);
    if (this.#unsentJob !== undefined && this.#hasRecentEvent && !signal.aborted) {
      const request = coordinatorApi.startJob.request({ params: { id: plan.id }, body: this.#unsentJob });
      await session.ask(request, { timeoutMs: jobSubmitTimeoutMs });
      this.#unsentJob = undefined;
      terminal.note(`${node} coordinates ${plan.id}, and will finish it even if this command is disconnected.`);
    }
    const eventsRequest = coordinatorApi.events.request(this.#jobRequestParams());
    const { bytes } = await session.stream(eventsRequest, this.#detachController.signal);
    // If the stop request fails, close the session. We then reconnect, and send the request again.
    const onInterrupt = () => void this.#interrupt().catch(() => session[Symbol.dispose]());
    if (signal.aborted) onInterrupt();
    signal.addEventListener('abort', onInterrupt);
    try {
      for await (const event of parseJsonLines(bytes, coordinatorApi.events.lines, {
        what: "the coordinator's report",
        node,
      })) {
        [this.#lastEventAtMs, this.#disconnectedAtMs] = [Date.now(), undefined];
        if (event.event === 'ended') return event.ending;
        if (event.event === 'question') await this.#answerPrompt(event.question);
        else if (event.event === 'progress' || (event.event !== 'alive' && this.#markShownIfNew(event))) emit(event);
      }
    } finally {
      signal.removeEventListener('abort', onInterrupt);
    }
    throw truncatedResponseFailure("the coordinator's report", node);
  }

  #jobRequestParams() {
    const { plan, goal, job } = this.#options;
    return { params: { id: plan.id }, query: { goal, minTerm: job?.term ?? 0 } };
  }

  #markShownIfNew(event: object): boolean {
    const { size } = this.#shownEvents;
    return this.#shownEvents.add(JSON.stringify(event)).size > size;
  }

  async #answerPrompt(question: CoordinatorPrompt): Promise<void> {
    // Don't answer if we are only following the job. Only the command that submitted the job knows what to check before
    // anything is stopped.
    if (question.about === 'stopping' && this.#options.job === undefined) return;
    const objection = await this.#options.askPlugin(question).then(() => undefined, failureRecordOf);
    // Send no answer if a signal interrupted the check, because the check then has no result.
    if (objection?.exit === exitCode.interrupted) return;
    await this.#askCoordinator(
      coordinatorApi.answer.request({ ...this.#jobRequestParams(), body: { question, objection } }),
    );
  }

  async #interrupt(): Promise<void> {
    if (this.#options.letsFinish()) {
      this.#detachController.abort(this.#notFollowedFailure('the command was terminated, or its terminal was closed'));
    } else if (
      (await this.#askCoordinator(coordinatorApi.stop.request({ ...this.#jobRequestParams(), body: {} }))).stops ===
      false
    ) {
      this.#detachController.abort(
        this.#notFollowedFailure('stopping now would leave the API server down, which is your only way to the nodes'),
      );
    }
  }

  async #askCoordinator<Schema extends v.GenericSchema>(request: AgentRequest<Schema>): Promise<v.InferOutput<Schema>> {
    const { agents, node } = this.#options;
    return await agents.ask(node, request, this.#detachController.signal);
  }

  /**
   * Whether this plugin may take over from the coordinator. If the other nodes can still reach the coordinator, only
   * our own connection is broken, and taking over would stall the operation.
   */
  async #canTakeOver(): Promise<boolean> {
    const { connection, plan, node, nodes, signal } = this.#options;
    const query = { id: plan.id, nodes: nodes.filter((name) => name !== node), peers: [node] };
    const otherCandidates = respondingCandidates(
      await fetchCoordinatorCandidates(connection, query, this.#detachController.signal),
    );
    return (
      otherCandidates.length > 0 &&
      (signal.aborted || otherCandidates.every(({ unreached }) => unreached.includes(node)))
    );
  }

  get #hasRecentEvent(): boolean {
    return Date.now() - this.#lastEventAtMs < maxCoordinatorAbsenceMs;
  }

  #lostResult(failure: Failure): CoordinatorLostResult {
    return { end: 'lost', failure, isRecent: this.#hasRecentEvent };
  }

  #notFollowedFailure(why: string): Failure {
    const { plan, node } = this.#options;
    return new Failure({
      reason: 'not-followed',
      what: `this command no longer watches operation ${plan.id}, but has not stopped it. The agent on ${node} continues the operation if it can`,
      why,
      exit: exitCode.resumable,
    });
  }
}
