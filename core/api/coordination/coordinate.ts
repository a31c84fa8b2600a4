import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { operationApi } from '../routes/operations.ts';
import { catchFailure, Failure, messageOf } from '../../base/errors/failure.ts';
import type {
  CoordinatorClaim,
  CoordinatorPrompt,
  OperationGoal,
  OperationProgressEvent,
  OperationResult,
  RunDirection,
} from '../../cluster/operation/coordinator-messages.ts';
import type { StepEvent } from '../../cluster/operation/messages.ts';
import type { JournalRecord } from '../../cluster/operation/journal.ts';
import { allSteps, type NodeStep, stepsOnNode, type Phase, type Plan } from '../../cluster/operation/plan.ts';
import { operationStateOf, shouldRollBackUnattended, type StepState } from '../../cluster/operation/state.ts';
import { failureToRecord, failureFromRecord } from '../../base/protocol/failure-record.ts';
import { parseJsonLines } from '../../base/protocol/json-lines.ts';
import type { FailureRecord } from '../../base/protocol/messages.ts';
import { type AgentConnections, retryDelayMs, isUnreachable, unreachableTimeoutMs } from './agents.ts';
import { closeOperationOnNodes, fetchJournals, turnBackOnNodes, verifyPhaseOnNodes } from './requests.ts';

export interface CoordinatorContext extends PhaseContext {
  readonly goal: OperationGoal;
  /** The nodes of the plan that still take part. */
  readonly nodes: readonly string[];
  readonly states: ReadonlyMap<string, StepState>;
  /** Set after taking over from an unresponsive node, which may have made more progress than `states` shows. */
  readonly mayBeBehind?: boolean;
  /** See `CoordinatorJob`. */
  readonly isUnattended?: boolean | undefined;
}

/** Runs or undoes the remaining steps of an open operation, and closes it. */
export async function coordinateOperation(context: CoordinatorContext): Promise<OperationResult> {
  const earlyResult = await (context.goal === 'done' ? runPhases(context) : undoPhases(context));
  if (earlyResult !== undefined) return earlyResult;
  const [failure] = (
    await closeOperationOnNodes(context.agents, { ...context, outcome: context.goal, by: context.plan.by })
  ).values();
  return { end: 'finished', notClosed: failure && failureRecordOf(failure) };
}

/**
 * Runs the pending steps of `phases`. If a step fails before anything has been stopped, withdraws the operation. If it
 * fails later, and nobody attends the operation, rolls it back if that is safe.
 * @returns undefined if all of `phases` are done.
 */
export async function runPhases(
  context: CoordinatorContext,
  phases = context.plan.phases,
): Promise<OperationResult | undefined> {
  try {
    for (const phase of phases) await runPhase(context, phase, 'do', ({ id }) => context.states.get(id) !== 'done');
    return undefined;
  } catch (error) {
    if (!(error instanceof PhaseFailure)) throw error;
    return takeoverResultOf(error) ?? (await endAfterFailure(context, error));
  }
}

async function undoPhases(context: CoordinatorContext): Promise<OperationResult | undefined> {
  const isStarted = ({ id, node }: NodeStep) =>
    context.nodes.includes(node) && !['open', 'undone'].includes(context.states.get(id) ?? 'open');
  try {
    for (const phase of context.plan.phases.toReversed()) await runPhase(context, phase, 'undo', isStarted);
    return undefined;
  } catch (error) {
    if (!(error instanceof PhaseFailure)) throw error;
    const failure = failureRecordOf(error.failure);
    return takeoverResultOf(error) ?? { end: 'stopped', phase: error.phase.name, failure, served: false };
  }
}

function takeoverResultOf(phaseFailure: PhaseFailure): OperationResult | undefined {
  const failure = failureRecordOf(phaseFailure.failure);
  return failure.reason === 'taken-over' ? { end: 'replaced', failure } : undefined;
}

async function endAfterFailure(context: CoordinatorContext, phaseFailure: PhaseFailure): Promise<OperationResult> {
  const { agents, plan } = context;
  const failure = failureRecordOf(phaseFailure.failure);
  // A fresh signal, so that this also runs after Ctrl-C. Each request still has its own timeout.
  const { signal } = new AbortController();
  const request = operationApi.get.request({ params: { id: plan.id } });
  const { journals } = await fetchJournals(plan.nodes, (node) => agents.ask(node, request, signal));
  const state = operationStateOf(plan, journals);
  const mayHaveTouched = phaseFailure.hasStarted && phaseFailure.phase.touches === true;
  // If no phase up to the failed one touches the cluster, we don't need every node's journal. A phase begins only when
  // the previous one is done on every node, so an unreachable node can't be further ahead.
  const isStillPreparing =
    context.mayBeBehind !== true &&
    plan.phases.slice(0, plan.phases.indexOf(phaseFailure.phase) + 1).every((phase) => phase.touches !== true);
  const isSurelyUntouched =
    !state.touched && !mayHaveTouched && (isStillPreparing || journals.size === plan.nodes.length);
  // Don't withdraw if the cluster may have been changed, or if a rollback is in progress. The coordinator that started
  // the rollback must finish it.
  if (!isSurelyUntouched || state.undoing) {
    // A node that doesn't answer may have served the new data, and would keep it.
    const isKnown = allSteps(plan).every(({ node }) => journals.has(node));
    const rollsBack = context.isUnattended === true && isKnown && shouldRollBackUnattended(plan, state);
    const nodes = context.nodes.filter((node) => journals.has(node));
    const rollback = rollsBack ? await rollBackAfter(failure, { ...context, nodes }) : undefined;
    return rollback ?? { end: 'stopped', phase: phaseFailure.phase.name, failure, served: state.served };
  }
  const undoResult = await coordinateOperation({
    ...context,
    goal: 'withdrawn',
    nodes: plan.nodes,
    states: state.steps,
    signal,
  });
  if (undoResult.end === 'replaced') return undoResult;
  return { end: 'withdrawn', failure, left: undoResult.end === 'finished' ? undoResult.notClosed : undoResult.failure };
}

/** Marks the rollbacks in the journals that no person has asked for. */
const unattendedRollbackAuthor = 'the coordinator, after a failure';

/** Whether a coordinator has begun to roll back by itself, according to one node's journal. */
export function isRollingBackUnattended(journal: readonly JournalRecord[]): boolean {
  const turn = journal.findLast((record) => record.event === 'turned');
  return turn?.way === 'back' && turn.by === unattendedRollbackAuthor;
}

/**
 * Rolls back an unattended operation, or continues to. Ignores Ctrl-C, which would leave the cluster down.
 * @returns undefined if a node objects. Nothing is undone then.
 */
export async function rollBackAfter(
  failure: FailureRecord,
  context: CoordinatorContext,
): Promise<OperationResult | undefined> {
  const { agents, plan, nodes } = context;
  const { signal } = new AbortController();
  const turn = { plan, nodes, by: unattendedRollbackAuthor, force: false, signal };
  if ((await catchFailure(turnBackOnNodes(agents, turn))) instanceof Failure) return undefined;
  // Read the journals only now. A step whose connection broke may have been running until its node was turned.
  const request = operationApi.get.request({ params: { id: plan.id } });
  const { journals, failures } = await fetchJournals(nodes, (node) => agents.ask(node, request, signal));
  if (failures.size > 0) return undefined;
  const states = operationStateOf(plan, journals).steps;
  const result = await coordinateOperation({ ...context, goal: 'rolled-back', states, signal });
  return result.end === 'finished' || result.end === 'stopped' ? { ...result, rolledBackAfter: failure } : result;
}

/** Converts a coordinator's error to a record. Unlike a step's failure, it may have no associated node. */
export function failureRecordOf(error: unknown): FailureRecord {
  if (error instanceof Failure) return { ...failureToRecord(error, ''), node: error.node };
  return { reason: 'stopped-half-way', what: 'the operation cannot continue', why: messageOf(error) };
}

interface PhaseContext {
  readonly agents: AgentConnections;
  readonly plan: Plan;
  readonly claim: CoordinatorClaim;
  readonly emit: (event: OperationProgressEvent) => void;
  /** Throws unless the nodes meet the prerequisites of these steps. */
  readonly requireNeeds: (steps: readonly NodeStep[]) => Promise<unknown>;
  /** Sends what a step needs, before the step is requested. */
  readonly prepareStep?: ((step: NodeStep, onBytes: (doneBytes: number) => void) => Promise<void>) | undefined;
  /** Asks the plugin whether to continue, and throws if it declines. */
  readonly askPlugin: (question: CoordinatorPrompt) => Promise<void>;
  /**
   * Called before a phase's steps. Throws if any node reports that another coordinator has taken over, including nodes
   * that have no step in this phase.
   */
  readonly assertCoordinating?: (direction: RunDirection) => Promise<void>;
  readonly signal: AbortSignal;
}

/** The first failure in a phase. The phase tells callers whether anything was touched. */
class PhaseFailure extends Error {
  readonly phase: Phase;
  readonly failure: unknown;
  /** Whether any step of the phase was started in this run. */
  readonly hasStarted: boolean;
  constructor(phase: Phase, failure: unknown, hasStarted = true) {
    super(`stopped in ${phase.name}`);
    this.phase = phase;
    this.failure = failure;
    this.hasStarted = hasStarted;
  }
}

/**
 * Runs or undoes the pending steps of a phase, if there are any, on all nodes at once. Ctrl-C stops before the next
 * step.
 * @throws {PhaseFailure}
 */
async function runPhase(
  context: PhaseContext,
  phase: Phase,
  direction: RunDirection,
  isPending: (step: NodeStep) => boolean,
): Promise<void> {
  if (!phase.steps.some(isPending)) return;
  const { plan, emit } = context;
  const startMs = performance.now();
  emit({ event: 'phase', phase: phase.name, way: direction });
  if (direction === 'do') await verifyPhase(context, phase, isPending);
  if (phase.touches === true) {
    await context.assertCoordinating?.(direction).catch((error: unknown) => {
      throw new PhaseFailure(phase, error, false);
    });
  }
  const isSequential = direction === 'do' ? phase.inTurn : phase.undoneInTurn;
  let previousNodeRun = Promise.resolve();
  const outcomes = await Promise.allSettled(
    plan.nodes.map((node) => {
      const runOnNode = async () => {
        const steps = stepsOnNode(phase, node).filter(isPending);
        for (const step of direction === 'do' ? steps : steps.reverse()) await runOneStep(context, step, direction);
      };
      if (isSequential !== true) return runOnNode();
      // When rolling back, continue after a failed node, because every node that can be restarted helps.
      return (previousNodeRun =
        direction === 'do' ? previousNodeRun.then(runOnNode) : previousNodeRun.then(runOnNode, runOnNode));
    }),
  );
  const rejection = outcomes.find((outcome) => outcome.status === 'rejected');
  if (rejection !== undefined) throw new PhaseFailure(phase, rejection.reason);
  emit({ event: 'phase-done', phase: phase.name, way: direction, tookMs: performance.now() - startMs });
}

/**
 * Verifies a phase before running any of its steps, so that nothing is stopped if any node reports a change or an unmet
 * need.
 */
async function verifyPhase(
  { agents, plan, requireNeeds, askPlugin, signal }: PhaseContext,
  phase: Phase,
  isPending: (step: NodeStep) => boolean,
): Promise<void> {
  try {
    signal.throwIfAborted();
    const isFirstChange = phase === plan.phases.find(({ touches }) => touches === true);
    // Check the prerequisites again before the first change, because the plan may be days old. Also check before
    // removing a member, which can't be undone.
    if (isFirstChange || phase.steps.some(({ does }) => does.kind === 'member-remove')) {
      const remainingSteps = plan.phases
        .slice(plan.phases.indexOf(phase))
        .flatMap(({ steps }) => steps.filter(isPending));
      await requireNeeds(remainingSteps);
    }
    const hasDeadNodes =
      phase.assumes?.some(({ assumes }) => assumes.that === 'silent' && assumes.nodes.length > 0) === true;
    await Promise.all([
      verifyPhaseOnNodes(agents, plan, phase, signal),
      hasDeadNodes ? askPlugin({ about: 'silence', phase: phase.name }) : undefined,
    ]);
    if (isFirstChange) await askPlugin({ about: 'stopping', phase: phase.name });
    signal.throwIfAborted();
  } catch (error) {
    throw new PhaseFailure(phase, error, false);
  }
}

async function runOneStep(context: PhaseContext, step: NodeStep, direction: RunDirection): Promise<void> {
  const { agents, claim, plan, emit, signal } = context;
  const { node } = step;
  signal.throwIfAborted();
  if (direction === 'do') {
    await context.prepareStep?.(step, (doneBytes) => {
      const totalBytes = step.does.kind === 'receive' ? step.does.sizeBytes : undefined;
      emit({ event: 'progress', node, text: 'sending the snapshot', doneBytes, ...omitUndefined({ totalBytes }) });
    });
  }
  await runStep({
    agents,
    claim,
    plan,
    step,
    direction,
    interruptSignal: signal,
    onProgress: (event) => emit({ ...event, node }),
  });
  emit({ event: 'step-done', node, step: step.id, way: direction });
}

/**
 * Runs or undoes a step, and reports its progress. Reconnects if the connection breaks, since the step keeps running on
 * the node.
 * @throws {Failure}
 */
export async function runStep(options: {
  readonly agents: AgentConnections;
  readonly claim?: CoordinatorClaim;
  readonly plan: Plan;
  readonly step: NodeStep;
  readonly direction: RunDirection;
  readonly onProgress: (event: Extract<StepEvent, { event: 'progress' }>) => void;
  /** Aborted on Ctrl-C. This ends the wait for an unreachable agent, but not the wait for a running step. */
  readonly interruptSignal: AbortSignal;
}): Promise<Extract<StepEvent, { event: 'done' }>> {
  const { agents, claim, plan, step, direction, interruptSignal } = options;
  const endpoint = direction === 'do' ? operationApi.applyStep : operationApi.undoStep;
  const request = endpoint.request({ params: { id: plan.id, step: step.id }, query: { claim }, body: {} });
  const neverAborted = new AbortController().signal;
  let connectionLoss: { readonly failure: Failure; readonly atMs: number } | undefined;
  for (;;) {
    try {
      const bytes = agents.stream(step.node, request, connectionLoss ? interruptSignal : neverAborted);
      for await (const event of parseJsonLines(bytes, endpoint.lines, {
        what: "the agent's step report",
        node: step.node,
      })) {
        connectionLoss = undefined;
        if (event.event === 'done') return event;
        if (event.event === 'failed') throw new StepError(failureFromRecord(event.failure, step.node));
        options.onProgress(event);
      }
      throw new Failure({ reason: 'link-lost', what: 'the agent stopped before it was done', node: step.node });
    } catch (error) {
      if (error instanceof StepError) throw error.failure;
      if (connectionLoss !== undefined && interruptSignal.aborted) throw connectionLoss.failure;
      if (!isUnreachable(error)) throw error;
      connectionLoss ??= { failure: error, atMs: performance.now() };
      if (interruptSignal.aborted || performance.now() - connectionLoss.atMs > unreachableTimeoutMs) throw error;
      options.onProgress({
        event: 'progress',
        text: `its agent does not answer; waiting for it (Ctrl-C stops waiting): ${error.why ?? error.what}`,
      });
      await sleep(retryDelayMs);
    }
  }
}

/** Wraps a step's own failure so that it isn't mistaken for a connection failure. */
class StepError extends Error {
  readonly failure: Failure;
  constructor(failure: Failure) {
    super(failure.message);
    this.failure = failure;
  }
}
