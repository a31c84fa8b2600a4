import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { inLines } from '../../../core/advice.ts';
import { isUnreachable } from '../../../core/coordination/agents.ts';
import {
  coordinateOperation,
  failureRecordOf,
  runPhases,
  type CoordinatorContext,
} from '../../../core/coordination/coordinate.ts';
import {
  type CoordinatorCandidate,
  type OperationResult,
  type OperationGoal,
  coordinatorEvent,
  coordinatorPath,
  maxCoordinatorAbsenceMs,
  type CoordinatorJob,
  type CoordinatorPrompt,
} from '../../../core/coordination/messages.ts';
import { claimOperationOnNodes } from '../../../core/coordination/requests.ts';
import { advise, exitCode, Failure, catchFailure, formatFailureSummary, isOneOf } from '../../../core/failure.ts';
import { allSteps, type NodeStep, type Plan } from '../../../core/operation/plan.ts';
import { operationStateOf, type StepState } from '../../../core/operation/state.ts';
import { wholeQueryParam } from '../../../core/operation/understood.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/protocol/json-lines.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { type ClusterConnection, getNodeByName, openSession } from '../../connect/agent/connection.ts';
import { runOnNodeAdvice } from '../../connect/container-nodes.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { Terminal } from '../../report/terminal.ts';
import { buildPreflightRequests, assertPreflightPasses } from '../needs.ts';
import { agentConnectionsOf, fetchOperationRecords } from '../session.ts';
import { assertDeadNodesUnreachable } from '../verify.ts';
import { OperationProgressDisplay, isHungUp } from '../view.ts';
import { respondingCandidates, fetchCoordinatorCandidates, chooseCoordinator } from './candidates.ts';
import { mustFinish } from './only-api-server.ts';
import { AgentConnectionRelay } from './relay.ts';

export interface ExecuteOperationOptions extends Pick<CoordinatorContext, 'plan' | 'before'> {
  readonly connection: ClusterConnection;
  readonly context: CommandContext;
  /** Called right before the first phase that stops something. Throws to end the operation there. */
  readonly beforeStopping?: (() => Promise<void>) | undefined;
  /** Step states from an earlier run, when resuming or rolling back. */
  readonly states?: ReadonlyMap<string, StepState>;
  /** Only follow this node, which is coordinating already. */
  readonly coordinator?: string;
}

interface Task {
  readonly goal: OperationGoal;
  /** The nodes of the plan that still take part. */
  readonly nodes: readonly string[];
  /** Opens the operation on the nodes. Called once it is known that somebody can coordinate it. */
  readonly open?: () => Promise<void>;
}

/** Brings an operation to its goal: a node coordinates it if one can, and otherwise this plugin does. */
export async function executeOperation(parts: ExecuteOperationOptions, task: Task): Promise<OperationResult> {
  const { connection, plan, context } = parts;
  const { terminal, signal } = context;
  const { goal, nodes } = task;
  const candidates = await fetchCoordinatorCandidates(connection, { id: plan.id, nodes }, signal);
  const known = respondingCandidates(candidates);
  const running =
    parts.coordinator ??
    known.find(({ coordinates }) => coordinates?.goal === goal && coordinates.version === (plan.version ?? 0))?.node;
  const choice = running === undefined ? chooseCoordinator(candidates, parts) : { node: running };
  // Created first, so that a Ctrl-C while the operation is being opened gets an answer too.
  using view = new OperationProgressDisplay(terminal, plan, { signal, mayContinue: mustFinish(plan, connection) });
  await task.open?.();

  const lastTerm = Math.max(0, ...known.map(({ term }) => term));
  const run = fromHere(parts, { ...task, view, term: lastTerm + 1 });
  const isAllDone = goal === 'done' && allSteps(plan).every(({ id }) => run.states.get(id) === 'done');
  // Only the closing is left, and the chosen node may have closed the operation already.
  if (isAllDone && running === undefined) return await coordinateOperation(run);
  if ('whyNot' in choice) {
    terminal.note(`Keep this command running: it coordinates ${plan.id} itself (${choice.whyNot}).`);
    using relay = new AgentConnectionRelay(connection);
    const isCutOff = ({ unreached }: CoordinatorCandidate) => known.some(({ node }) => unreached.includes(node));
    await relay.offerTo(known.filter(isCutOff).map(({ node }) => node));
    const objection = lastTerm > 0 ? (await claimOperationOnNodes(run.agents, run)).objection : undefined;
    if (objection !== undefined) throw objection;
    return await coordinateOperation(run);
  }

  const stopped = goal === 'done' ? await runPhases(run, phasesForPlugin(parts)) : undefined;
  if (stopped !== undefined) return stopped;
  const asksBeforeStopping = parts.beforeStopping !== undefined;
  const job = {
    term: lastTerm + 2,
    goal,
    nodes: [...nodes],
    asksBeforeStopping,
    mustFinish: mustFinish(plan, connection),
  };
  const following = { ...run, ...choice, connection, terminal, job: running === undefined ? job : undefined };
  const ending = await new CoordinatorWatcher(following).untilEnd();
  if (ending.end !== 'lost') return ending;
  const claim = { ...run.claim, term: (running === undefined ? job.term : lastTerm) + 1 };
  const mayTakeOver = ending.isRecent && connection.hasOnlyApiServer !== true && parts.coordinator === undefined;
  if (!mayTakeOver && !(signal.aborted && connection.hasOnlyApiServer !== true))
    return await readEnding(connection, run, ending);
  if (signal.aborted && ending.failure.reason !== 'coordinator-lost')
    terminal.note(
      `warning: ${choice.node} was not told to stop, and may continue with its own steps until it hears from another node`,
    );
  if (!signal.aborted)
    terminal.note(`${choice.node} no longer coordinates ${plan.id}. Keep this command running: it takes over.`);
  return await takeOver({ ...run, claim });
}

/** This plugin as the coordinator. Its `states` stay up to date, also while a node coordinates. */
function fromHere(
  { connection, plan, context: { signal }, before, beforeStopping, states: earlier }: ExecuteOperationOptions,
  { goal, nodes, view, term }: Task & { readonly view: OperationProgressDisplay; readonly term: number },
): CoordinatorContext {
  const states = new Map(earlier);
  return {
    plan,
    goal,
    nodes,
    states,
    before,
    signal,
    agents: agentConnectionsOf(connection),
    claim: { term, by: `${defaultAccessFileOwner()} (process ${process.pid})` },
    tell: (event) => {
      if (event.event === 'step-done') states.set(event.step, event.way === 'do' ? 'done' : 'undone');
      view.show(event);
    },
    requireNeeds: (steps) => assertPreflightPasses(connection, buildPreflightRequests(plan, steps), signal),
    askPlugin: async ({ about, phase }) => {
      if (about === 'stopping') await beforeStopping?.();
      else
        await assertDeadNodesUnreachable(
          connection,
          plan.phases.find(({ name }) => name === phase)?.assumes ?? [],
          signal,
        );
    },
  };
}

/** `before` must run for the uploads, so a node takes over only after their phases. */
function phasesForPlugin({ plan, before }: ExecuteOperationOptions): Plan['phases'] {
  if (before === undefined) return [];
  return plan.phases.slice(0, plan.phases.findLastIndex(({ steps }) => steps.some(isUpload)) + 1);
}

function isUpload({ does }: NodeStep): boolean {
  return does.kind === 'receive' && does.from === undefined;
}

async function takeOver(run: CoordinatorContext): Promise<OperationResult> {
  const { plan } = run;
  const { journals, objection } = await claimOperationOnNodes(run.agents, run);
  if (objection !== undefined) throw objection;
  const { steps } = operationStateOf(plan, journals);
  const states = new Map([...run.states, ...steps]);
  // A phase that has begun since we last heard shows that the silent nodes finished the phases before it.
  const newest = plan.phases.findLastIndex((phase) =>
    phase.steps.some(({ id }) => steps.has(id) && !run.states.has(id)),
  );
  const passed = run.goal === 'done' ? plan.phases.slice(0, Math.max(0, newest)) : [];
  for (const { id, node } of passed.flatMap((phase) => phase.steps)) if (!journals.has(node)) states.set(id, 'done');
  return await coordinateOperation({ ...run, states, mayBeBehind: true });
}

/** Finds out from the journals how far a lost coordinator came. */
async function readEnding(
  connection: ClusterConnection,
  { plan, goal, nodes }: CoordinatorContext,
  lost: CoordinatorLostResult,
): Promise<OperationResult> {
  const { kept } = await fetchOperationRecords(connection, plan.id, new AbortController().signal);
  const { closed, phase, served } = operationStateOf(
    plan,
    new Map([...kept].map(([node, { journal }]) => [node, journal])),
  );
  const failure = failureRecordOf(lost.failure);
  const isClosedAs = (outcome: OperationGoal) => nodes.every((node) => closed.get(node) === outcome);
  if (isClosedAs(goal)) return { end: 'finished' };
  if (isClosedAs('withdrawn')) return { end: 'withdrawn', failure };
  return { end: 'stopped', phase: (phase ?? plan.phases.at(-1))?.name ?? '', failure, served };
}

const againAfterMs = 500;
const acceptedWithinMs = 8_000;
/** Long enough for an agent to restart, and to continue by itself. */
const silentForMs = scaledDelayMs(8_000);
/** How long to try to reconnect. A large restore keeps the API server down for minutes. */
const patienceMs = { direct: scaledDelayMs(120_000), throughApiServer: scaledDelayMs(600_000) };

interface CoordinatorWatchOptions extends Pick<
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
interface CoordinatorLostResult {
  readonly end: 'lost';
  readonly failure: Failure;
  /** Whether it was heard so recently that the operation may continue without asking the user. */
  readonly isRecent: boolean;
}

/** Shows the progress of a coordinating node, passes Ctrl-C on to it, and reconnects when the connection breaks. */
class CoordinatorWatcher {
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
    const { connection, plan, node, goal } = this.#run;
    return new Failure({
      reason: 'not-followed',
      what: `this command no longer watches operation ${plan.id}, but has not stopped it. The agent on ${node} continues the operation if it can`,
      why,
      next: inLines([
        advise`check the operation's progress:\n$ kubectl etcd operation show ${plan.id}`,
        advise`or ${runOnNodeAdvice(connection, ['operation', 'show', plan.id])}`,
        advise`wait for its result: $ kubectl etcd operation ${goal === 'done' ? 'resume' : 'rollback'} ${plan.id}`,
      ]),
      exit: exitCode.resumable,
    });
  }
}
