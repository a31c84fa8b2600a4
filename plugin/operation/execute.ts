import { exitCode, Failure } from '../../core/failure.ts';
import type { StepEvent } from '../../core/operation/messages.ts';
import { stepsOn, type Phase, type PlacedStep, type Plan } from '../../core/operation/plan.ts';
import type { StepState } from '../../core/operation/state.ts';
import type { Reach } from '../connect/agent/reach.ts';
import { wordsOf } from './kinds.ts';
import { needsOfPlan, requireNeeds } from './needs.ts';
import { isUnreachable, runStep } from './session.ts';
import { verifyPhase } from './verify.ts';

export interface Watcher {
  readonly phase: (phase: Phase, way: 'do' | 'undo') => void;
  readonly step: (step: PlacedStep, event: Extract<StepEvent, { event: 'progress' }>) => void;
  readonly done: (step: PlacedStep, tookMs: number, result: unknown) => void;
  readonly phaseDone: (phase: Phase, tookMs: number) => void;
}

export interface Execution {
  readonly reach: Reach;
  /** All nodes of the installation, since one that was left out may have come back. */
  readonly everywhere: Reach;
  readonly plan: Plan;
  readonly watcher: Watcher;
  /** Sends any data that a step needs, before the step runs. */
  readonly before: (step: PlacedStep) => Promise<void>;
  /** Runs just before the first phase that stops something. */
  readonly beforeStopping?: (() => Promise<void>) | undefined;
  readonly signal: AbortSignal;
}

/** The first failure in a phase. The phase tells callers whether anything was touched. */
export class StoppedInPhase extends Error {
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
 * Runs the remaining steps phase by phase, with the nodes of a phase in parallel. Ctrl-C stops before the next step.
 * @throws {StoppedInPhase}
 */
export async function execute(execution: Execution, states: ReadonlyMap<string, StepState>): Promise<void> {
  for (const phase of execution.plan.phases) {
    if (phase.steps.every(({ id }) => states.get(id) === 'done')) continue;
    await runPhase(execution, phase, 'do', (step) => states.get(step.id) !== 'done');
  }
}

/** Undoes the steps that were begun, last phase first. @throws {StoppedInPhase} */
export async function rollBack(execution: Execution, states: ReadonlyMap<string, StepState>): Promise<void> {
  const begun = ({ id }: PlacedStep) => !['open', 'undone'].includes(states.get(id) ?? 'open');
  for (const phase of execution.plan.phases.toReversed())
    if (phase.steps.some(begun)) await runPhase(execution, phase, 'undo', begun);
}

async function runPhase(
  execution: Execution,
  phase: Phase,
  way: 'do' | 'undo',
  wanted: (step: PlacedStep) => boolean,
): Promise<void> {
  const { plan, watcher } = execution;
  const begunMs = performance.now();
  watcher.phase(phase, way);
  if (way === 'do') await assertVerified(execution, phase, wanted);
  const inTurn = way === 'do' ? phase.inTurn : phase.undoneInTurn;
  let before = Promise.resolve();
  const outcomes = await Promise.allSettled(
    plan.nodes.map((node) => {
      const run = async () => {
        const steps = stepsOn(phase, node).filter(wanted);
        for (const step of way === 'do' ? steps : steps.reverse()) await runOneStep(execution, step, way);
      };
      if (inTurn !== true) return run();
      // When rolling back, continue after a failed node, because every node that can be restarted helps.
      return (before = way === 'do' ? before.then(run) : before.then(run, run));
    }),
  );
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed !== undefined) throw new StoppedInPhase(phase, failed.reason);
  watcher.phaseDone(phase, performance.now() - begunMs);
}

/**
 * Verifies a phase before any of its steps, so that no node is stopped if one node sees a change or lacks something.
 */
async function assertVerified(
  { reach, everywhere, plan, beforeStopping, signal }: Execution,
  phase: Phase,
  isPending: (step: PlacedStep) => boolean,
): Promise<void> {
  try {
    signal.throwIfAborted();
    const isFirstChange = phase === plan.phases.find(({ touches }) => touches === true);
    // The plan may be days old. Removing a member cannot be undone, so check before that as well.
    if (isFirstChange || phase.steps.some(({ does }) => does.kind === 'member-remove')) {
      const rest = plan.phases.slice(plan.phases.indexOf(phase)).flatMap(({ steps }) => steps.filter(isPending));
      await requireNeeds(reach, needsOfPlan(plan, rest), signal);
    }
    await verifyPhase(everywhere, plan, phase, signal);
    if (isFirstChange) await beforeStopping?.();
  } catch (thrown) {
    throw new StoppedInPhase(phase, thrown, false);
  }
}

async function runOneStep(execution: Execution, step: PlacedStep, way: 'do' | 'undo'): Promise<void> {
  const { reach, plan, watcher, signal } = execution;
  signal.throwIfAborted();
  if (way === 'do') await execution.before(step);
  const { tookMs, result } = await runStep({
    reach,
    plan,
    step,
    way,
    interrupted: signal,
    onProgress: (event) => watcher.step(step, event),
  });
  watcher.done(step, tookMs, result);
}

/** These failures advise running the command again, which the open operation would block. */
const plannedAnew = new Set(['cluster-changed', 'link-lost']);

/** Builds the failure that tells the user how to resume or roll back. */
export function explainInterruption(
  plan: Plan,
  { phase, failure }: StoppedInPhase,
  { served, undoing }: { readonly served: boolean; readonly undoing: boolean },
): Failure {
  const own = failure instanceof Failure ? failure : undefined;
  const resume = `resume it: kubectl etcd operation resume ${plan.id}`;
  const rollback = `undo it: kubectl etcd operation rollback ${plan.id}`;
  const { noWayBack, instead } = wordsOf(plan);
  // Only a restore can continue without a node.
  const without =
    own?.node !== undefined && plan.kind === 'restore' && isUnreachable(own)
      ? `if it is gone for good and powered off: kubectl etcd operation ${undoing ? 'rollback' : 'resume'} ${plan.id} --dead ${own.node}`
      : undefined;
  const forward = served ? `${noWayBack}: ${instead}` : rollback;
  return new Failure({
    reason: own?.exit === exitCode.interrupted ? 'interrupted' : 'stopped-half-way',
    what: `stopped ${undoing ? 'while undoing' : 'in'} the phase "${phase.name}"${own === undefined ? '' : `: ${own.what}`}`,
    node: own?.node,
    why: own?.why ?? (own === undefined && failure instanceof Error ? failure.message : undefined),
    // A stopped operation can't be planned again; it must be resumed or rolled back.
    next: [
      own !== undefined && plannedAnew.has(own.reason) ? undefined : own?.next,
      ...(undoing ? [rollback, without] : [resume, without, forward]),
    ]
      .filter(Boolean)
      .join('\n'),
    exit: exitCode.resumable,
    cause: failure,
  });
}
