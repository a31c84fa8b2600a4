import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../defined.ts';
import { Failure, messageOf } from '../failure.ts';
import { storedOperation, stepEvent, type StepEvent } from '../operation/messages.ts';
import { operationsPrefix, applyStepPath, undoStepPath } from '../operation/paths.ts';
import { type NodeStep, stepsOnNode, type Phase, type Plan } from '../operation/plan.ts';
import { operationStateOf, type StepState } from '../operation/state.ts';
import { failureToRecord, failureFromRecord } from '../protocol/failure-record.ts';
import { parseJsonLines } from '../protocol/json-lines.ts';
import type { FailureRecord } from '../protocol/messages.ts';
import { type AgentConnections, retryDelayMs, isUnreachable, unreachableTimeoutMs } from './agents.ts';
import {
  type OperationResult,
  type OperationGoal,
  type CoordinatorClaim,
  type CoordinatorPrompt,
  type OperationProgressEvent,
  type RunDirection,
  appendClaimQuery,
} from './messages.ts';
import { closeOperationOnNodes, fetchJournals, verifyPhaseOnNodes } from './requests.ts';

export interface CoordinatorContext extends PhaseContext {
  readonly goal: OperationGoal;
  /** The nodes of the plan that still take part. */
  readonly nodes: readonly string[];
  readonly states: ReadonlyMap<string, StepState>;
  /** Set after taking over from a silent node, which may be further on than `states` says. */
  readonly mayBeBehind?: boolean;
}

/** Runs or undoes the remaining steps of an open operation, and closes it. */
export async function coordinateOperation(run: CoordinatorContext): Promise<OperationResult> {
  const stopped = await (run.goal === 'done' ? runPhases(run) : undoPhases(run));
  if (stopped !== undefined) return stopped;
  const [failure] = (await closeOperationOnNodes(run.agents, { ...run, outcome: run.goal, by: run.plan.by })).values();
  return { end: 'finished', notClosed: failure && failureRecordOf(failure) };
}

/** @returns undefined if all of `phases` are done. A failure before the first stop withdraws the operation. */
export async function runPhases(
  run: CoordinatorContext,
  phases = run.plan.phases,
): Promise<OperationResult | undefined> {
  try {
    for (const phase of phases) await runPhase(run, phase, 'do', ({ id }) => run.states.get(id) !== 'done');
    return undefined;
  } catch (thrown) {
    if (!(thrown instanceof PhaseFailure)) throw thrown;
    return replacedIn(thrown) ?? (await withdrawIfUntouched(run, thrown));
  }
}

async function undoPhases(run: CoordinatorContext): Promise<OperationResult | undefined> {
  const isBegun = ({ id, node }: NodeStep) =>
    run.nodes.includes(node) && !['open', 'undone'].includes(run.states.get(id) ?? 'open');
  try {
    for (const phase of run.plan.phases.toReversed()) await runPhase(run, phase, 'undo', isBegun);
    return undefined;
  } catch (thrown) {
    if (!(thrown instanceof PhaseFailure)) throw thrown;
    const failure = failureRecordOf(thrown.failure);
    return replacedIn(thrown) ?? { end: 'stopped', phase: thrown.phase.name, failure, served: false };
  }
}

function replacedIn(stopped: PhaseFailure): OperationResult | undefined {
  const failure = failureRecordOf(stopped.failure);
  return failure.reason === 'taken-over' ? { end: 'replaced', failure } : undefined;
}

async function withdrawIfUntouched(run: CoordinatorContext, stopped: PhaseFailure): Promise<OperationResult> {
  const { agents, plan } = run;
  const failure = failureRecordOf(stopped.failure);
  // A fresh signal, so that this also runs after Ctrl-C. Each request still has its own timeout.
  const { signal } = new AbortController();
  const request = { target: `${operationsPrefix}${plan.id}`, schema: storedOperation };
  const { journals } = await fetchJournals(plan.nodes, (node) => agents.ask(node, request, signal));
  const state = operationStateOf(plan, journals);
  const mayHaveTouched = stopped.begun && stopped.phase.touches === true;
  // A phase begins only when the previous one is done on every node, so a silent node can't have gone beyond this
  // phase.
  const onlyPrepared =
    run.mayBeBehind !== true &&
    plan.phases.slice(0, plan.phases.indexOf(stopped.phase) + 1).every((each) => each.touches !== true);
  const surelyUntouched = !state.touched && !mayHaveTouched && (onlyPrepared || journals.size === plan.nodes.length);
  // Whoever started a rollback also finishes it.
  if (!surelyUntouched || state.undoing)
    return { end: 'stopped', phase: stopped.phase.name, failure, served: state.served };
  const undone = await coordinateOperation({
    ...run,
    goal: 'withdrawn',
    nodes: plan.nodes,
    states: state.steps,
    signal,
  });
  if (undone.end === 'replaced') return undone;
  return { end: 'withdrawn', failure, left: undone.end === 'finished' ? undone.notClosed : undone.failure };
}

/** Unlike a step's failure, a coordinator's may belong to no node. */
export function failureRecordOf(thrown: unknown): FailureRecord {
  if (thrown instanceof Failure) return { ...failureToRecord(thrown, ''), node: thrown.node };
  return { reason: 'stopped-half-way', what: 'the operation cannot continue', why: messageOf(thrown) };
}

interface PhaseContext {
  readonly agents: AgentConnections;
  readonly plan: Plan;
  readonly claim: CoordinatorClaim;
  readonly tell: (event: OperationProgressEvent) => void;
  /** Throws unless the nodes have what these steps need. */
  readonly requireNeeds: (steps: readonly NodeStep[]) => Promise<unknown>;
  /** Sends what a step needs, before the step is requested. */
  readonly before?: ((step: NodeStep, onBytes: (doneBytes: number) => void) => Promise<void>) | undefined;
  /** Throws if the plugin objects. */
  readonly askPlugin: (question: CoordinatorPrompt) => Promise<void>;
  /** Called before a phase's steps. Throws if any node knows a later coordinator, even one without a step in the phase. */
  readonly assertCoordinating?: () => Promise<void>;
  readonly signal: AbortSignal;
}

/** The first failure in a phase. The phase tells callers whether anything was touched. */
class PhaseFailure extends Error {
  readonly phase: Phase;
  readonly failure: unknown;
  /** Whether any step of the phase was started in this run. */
  readonly begun: boolean;
  constructor(phase: Phase, failure: unknown, begun = true) {
    super(`stopped in ${phase.name}`);
    this.phase = phase;
    this.failure = failure;
    this.begun = begun;
  }
}

/**
 * Does or undoes the `wanted` steps of a phase, if there are any, on all nodes at once. Ctrl-C stops before the next step.
 * @throws {PhaseFailure}
 */
async function runPhase(
  run: PhaseContext,
  phase: Phase,
  way: RunDirection,
  wanted: (step: NodeStep) => boolean,
): Promise<void> {
  if (!phase.steps.some(wanted)) return;
  const { plan, tell } = run;
  const begunMs = performance.now();
  tell({ event: 'phase', phase: phase.name, way });
  if (way === 'do') await assertVerified(run, phase, wanted);
  if (phase.touches === true)
    await run.assertCoordinating?.().catch((thrown: unknown) => {
      throw new PhaseFailure(phase, thrown, false);
    });
  const inTurn = way === 'do' ? phase.inTurn : phase.undoneInTurn;
  let before = Promise.resolve();
  const outcomes = await Promise.allSettled(
    plan.nodes.map((node) => {
      const runOnNode = async () => {
        const steps = stepsOnNode(phase, node).filter(wanted);
        for (const step of way === 'do' ? steps : steps.reverse()) await runOneStep(run, step, way);
      };
      if (inTurn !== true) return runOnNode();
      // When rolling back, continue after a failed node, because every node that can be restarted helps.
      return (before = way === 'do' ? before.then(runOnNode) : before.then(runOnNode, runOnNode));
    }),
  );
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed !== undefined) throw new PhaseFailure(phase, failed.reason);
  tell({ event: 'phase-done', phase: phase.name, way, tookMs: performance.now() - begunMs });
}

/**
 * Verifies a phase before running any of its steps, so that nothing is stopped if any node reports a change or an unmet
 * need.
 */
async function assertVerified(
  { agents, plan, requireNeeds, askPlugin, signal }: PhaseContext,
  phase: Phase,
  isPending: (step: NodeStep) => boolean,
): Promise<void> {
  try {
    signal.throwIfAborted();
    const isFirstChange = phase === plan.phases.find(({ touches }) => touches === true);
    // The plan may be days old. Removing a member cannot be undone, so check before that as well.
    if (isFirstChange || phase.steps.some(({ does }) => does.kind === 'member-remove')) {
      const rest = plan.phases.slice(plan.phases.indexOf(phase)).flatMap(({ steps }) => steps.filter(isPending));
      await requireNeeds(rest);
    }
    const hasDead =
      phase.assumes?.some(({ assumes }) => assumes.that === 'silent' && assumes.nodes.length > 0) === true;
    await Promise.all([
      verifyPhaseOnNodes(agents, plan, phase, signal),
      hasDead ? askPlugin({ about: 'silence', phase: phase.name }) : undefined,
    ]);
    if (isFirstChange) await askPlugin({ about: 'stopping', phase: phase.name });
    signal.throwIfAborted();
  } catch (thrown) {
    throw new PhaseFailure(phase, thrown, false);
  }
}

async function runOneStep(run: PhaseContext, step: NodeStep, way: RunDirection): Promise<void> {
  const { agents, claim, plan, tell, signal } = run;
  const { node } = step;
  signal.throwIfAborted();
  if (way === 'do')
    await run.before?.(step, (doneBytes) => {
      const totalBytes = step.does.kind === 'receive' ? step.does.sizeBytes : undefined;
      tell({ event: 'progress', node, text: 'sending the snapshot', doneBytes, ...omitUndefined({ totalBytes }) });
    });
  await runStep({
    agents,
    claim,
    plan,
    step,
    way,
    interrupted: signal,
    onProgress: (event) => tell({ ...event, node }),
  });
  tell({ event: 'step-done', node, step: step.id, way });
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
  readonly way: RunDirection;
  readonly onProgress: (event: Extract<StepEvent, { event: 'progress' }>) => void;
  /** Ctrl-C. It ends the wait for an unreachable agent, but not for a running step. */
  readonly interrupted: AbortSignal;
}): Promise<Extract<StepEvent, { event: 'done' }>> {
  const { agents, claim, plan, step, way, interrupted } = options;
  const path = way === 'do' ? applyStepPath(plan.id, step.id) : undoStepPath(plan.id, step.id);
  const target = claim === undefined ? path : appendClaimQuery(path, claim);
  const toItsEnd = new AbortController().signal;
  let lost: { readonly failure: Failure; readonly atMs: number } | undefined;
  for (;;) {
    try {
      const bytes = agents.post(step.node, target, lost ? interrupted : toItsEnd);
      for await (const event of parseJsonLines(bytes, stepEvent, {
        what: "the agent's step report",
        node: step.node,
      })) {
        lost = undefined;
        if (event.event === 'done') return event;
        if (event.event === 'failed') throw new StepFailed(failureFromRecord(event.failure, step.node));
        options.onProgress(event);
      }
      throw new Failure({ reason: 'link-lost', what: 'the agent stopped before it was done', node: step.node });
    } catch (thrown) {
      if (thrown instanceof StepFailed) throw thrown.failure;
      if (lost !== undefined && interrupted.aborted) throw lost.failure;
      if (!isUnreachable(thrown)) throw thrown;
      lost ??= { failure: thrown, atMs: performance.now() };
      if (interrupted.aborted || performance.now() - lost.atMs > unreachableTimeoutMs) throw thrown;
      options.onProgress({
        event: 'progress',
        text: `its agent does not answer; waiting for it (Ctrl-C stops waiting): ${thrown.why ?? thrown.what}`,
      });
      await sleep(retryDelayMs);
    }
  }
}

/** Wraps a step's own failure so that it isn't mistaken for a connection failure. */
class StepFailed extends Error {
  readonly failure: Failure;
  constructor(failure: Failure) {
    super(failure.message);
    this.failure = failure;
  }
}
