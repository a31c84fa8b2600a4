import { defined } from '../../core/defined.ts';
import { exitCode, Failure } from '../../core/failure.ts';
import { stepsOn, type Phase, type PlacedStep, type Plan } from '../../core/operation/plan.ts';
import type { Reach } from '../connect/agent/reach.ts';
import { wordsOf } from './kinds.ts';
import { needsOfPlan, requireNeeds } from './needs.ts';
import { isUnreachable, runStep } from './session.ts';
import { verifyPhase } from './verify.ts';
import type { OperationView } from './view.ts';

export interface PhaseRun {
  /** The nodes of the plan. */
  readonly reach: Reach;
  /** All nodes of the installation, because a node that was left out may have come back. */
  readonly everywhere: Reach;
  readonly plan: Plan;
  readonly view: OperationView;
  /** Sends what a step needs, before the step is requested. */
  readonly before?: ((step: PlacedStep, onBytes: (doneBytes: number) => void) => Promise<void>) | undefined;
  /** Called right before the first phase that stops something. Throws to end the operation there. */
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
 * Does or undoes the `wanted` steps of a phase, if there are any, on all nodes at once. Ctrl-C stops before the next step.
 * @throws {StoppedInPhase}
 */
export async function runPhase(
  run: PhaseRun,
  phase: Phase,
  way: 'do' | 'undo',
  wanted: (step: PlacedStep) => boolean,
): Promise<void> {
  if (!phase.steps.some(wanted)) return;
  const { plan, view } = run;
  const begunMs = performance.now();
  view.phase(phase, way);
  if (way === 'do') await assertVerified(run, phase, wanted);
  const inTurn = way === 'do' ? phase.inTurn : phase.undoneInTurn;
  let before = Promise.resolve();
  const outcomes = await Promise.allSettled(
    plan.nodes.map((node) => {
      const runOnNode = async () => {
        const steps = stepsOn(phase, node).filter(wanted);
        for (const step of way === 'do' ? steps : steps.reverse()) await runOneStep(run, step, way);
      };
      if (inTurn !== true) return runOnNode();
      // When rolling back, continue after a failed node, because every node that can be restarted helps.
      return (before = way === 'do' ? before.then(runOnNode) : before.then(runOnNode, runOnNode));
    }),
  );
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed !== undefined) throw new StoppedInPhase(phase, failed.reason);
  view.phaseDone(phase, performance.now() - begunMs);
}

/**
 * Verifies a phase before running any of its steps, so that nothing is stopped if any node reports a change or an unmet
 * need.
 */
async function assertVerified(
  { reach, everywhere, plan, beforeStopping, signal }: PhaseRun,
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

async function runOneStep(run: PhaseRun, step: PlacedStep, way: 'do' | 'undo'): Promise<void> {
  const { reach, plan, view, signal } = run;
  signal.throwIfAborted();
  if (way === 'do')
    await run.before?.(step, (doneBytes) => {
      const totalBytes = step.does.kind === 'receive' ? step.does.sizeBytes : undefined;
      view.step(step, { event: 'progress', text: 'sending the snapshot', doneBytes, ...defined({ totalBytes }) });
    });
  await runStep({ reach, plan, step, way, interrupted: signal, onProgress: (event) => view.step(step, event) });
  view.done(step);
}

/**
 * Failures whose advice is to run the command again. That advice is omitted, because the open operation would block the
 * command.
 */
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
