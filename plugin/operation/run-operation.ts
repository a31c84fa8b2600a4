import { exitCode, Failure, messageOf, whatAndWhy, type ExitCode } from '../../core/failure.ts';
import type { Plan, PlacedStep } from '../../core/operation/plan.ts';
import { stateOf, type StepState } from '../../core/operation/state.ts';
import type { Reach } from '../connect/agent/reach.ts';
import type { CommandContext } from '../connect/context.ts';
import type { OutputFormat } from '../report/output.ts';
import { explainInterruption, runPhase, StoppedInPhase, type PhaseRun } from './run-phase.ts';
import { printReport } from './report.ts';
import { close, isUnreachable, operationOnNodes, takeUp } from './session.ts';
import { OperationView } from './view.ts';

export interface OperationRun extends Pick<PhaseRun, 'reach' | 'plan' | 'before' | 'beforeStopping'> {
  readonly context: CommandContext;
  readonly format: OutputFormat;
  /** Nodes on which the operation must still be opened. Default: all. */
  readonly takenUpOn?: readonly string[];
  /** Nodes on which to close the operation when it is done. Default: all. */
  readonly closedOn?: readonly string[];
  /** Step states from an earlier run, when resuming. */
  readonly states?: ReadonlyMap<string, StepState>;
}

/** Opens the operation on all nodes, runs it, closes it, and prints the report. */
export async function runOperation(all: OperationRun): Promise<ExitCode> {
  const parts = { ...all, reach: onlyNodesOf(all) };
  const { reach, plan, context, states = new Map<string, StepState>(), format } = parts;
  const { terminal, signal } = context;
  await takeUp(reach, plan, { nodes: parts.takenUpOn ?? plan.nodes, by: plan.by, signal });
  const begunMs = performance.now();
  try {
    using view = new OperationView(terminal, plan, signal);
    const run = { ...parts, everywhere: all.reach, view, signal };
    for (const phase of plan.phases) await runPhase(run, phase, 'do', ({ id }) => states.get(id) !== 'done');
  } catch (thrown) {
    if (!(thrown instanceof StoppedInPhase)) throw thrown;
    throw await withdrawOrExplain(parts, thrown);
  }
  const ranMs = Math.round(performance.now() - begunMs);
  const open = await close(reach, plan, parts.closedOn ?? plan.nodes, 'done', plan.by);
  await printReport({ reach, plan, terminal, format, ranMs, signal });
  for (const failure of open.values()) throw notClosed(plan, failure, 'resume');
  return exitCode.done;
}

/**
 * Rolls back the steps that were begun and closes the operation.
 * @throws {Failure} exit code 6 if the rollback stops half-way.
 */
export async function undoAndClose(parts: OperationRun, outcome: 'rolled-back' | 'withdrawn'): Promise<void> {
  const { reach, plan, context, states = new Map<string, StepState>() } = parts;
  try {
    using view = new OperationView(context.terminal, plan, context.signal);
    const run = { ...parts, everywhere: reach, view, signal: context.signal };
    const isBegun = ({ id }: PlacedStep) => !['open', 'undone'].includes(states.get(id) ?? 'open');
    for (const phase of plan.phases.toReversed()) await runPhase(run, phase, 'undo', isBegun);
  } catch (thrown) {
    if (!(thrown instanceof StoppedInPhase)) throw thrown;
    throw explainInterruption(plan, thrown, { served: false, undoing: true });
  }
  for (const failure of (await close(reach, plan, plan.nodes, outcome, plan.by)).values())
    throw notClosed(plan, failure, 'rollback');
}

/** Explains that the work succeeded, but the operation is still open on a silent node and blocks new ones there. */
function notClosed({ id }: Plan, failure: Failure, by: 'resume' | 'rollback'): Failure {
  if (!isUnreachable(failure)) return failure;
  return new Failure({
    reason: 'not-closed-everywhere',
    what: `everything is ${by === 'resume' ? 'done' : 'undone'}, but this node does not know that ${id} has ended`,
    node: failure.node,
    why: whatAndWhy(failure),
    next: `once its agent answers: kubectl etcd operation ${by} ${id} closes it there`,
    exit: exitCode.resumable,
    cause: failure,
  });
}

/** Drops the nodes that the plan leaves out. They may be dead, so we must not wait for them. */
function onlyNodesOf({ reach, plan }: OperationRun): Reach {
  return { ...reach, nodes: reach.nodes.filter(({ name }) => plan.nodes.includes(name)) };
}

/** If nothing was touched, removes the preparations and withdraws the operation. Otherwise explains how to continue. */
async function withdrawOrExplain(parts: OperationRun, stopped: StoppedInPhase): Promise<Failure> {
  const { reach, plan } = parts;
  // A fresh signal, so that this also runs after Ctrl-C. Each request still has its own timeout.
  const { kept } = await operationOnNodes(reach, plan.id, new AbortController().signal);
  const state = stateOf(plan, new Map([...kept].map(([node, { journal }]) => [node, journal])));
  const mayHaveTouched = stopped.begun && stopped.phase.touches === true;
  // A phase begins only when the previous one is done on every node, so a silent node can't have gone beyond this
  // phase.
  const onlyPrepared = plan.phases
    .slice(0, plan.phases.indexOf(stopped.phase) + 1)
    .every((each) => each.touches !== true);
  const surelyUntouched = !state.touched && !mayHaveTouched && (onlyPrepared || kept.size === plan.nodes.length);
  if (!surelyUntouched) return explainInterruption(plan, stopped, { served: state.served, undoing: false });
  const unstoppable = { ...parts.context, signal: new AbortController().signal };
  const { failure } = stopped;
  const left = await undoAndClose({ ...parts, context: unstoppable, states: state.steps }, 'withdrawn').then(
    () => undefined,
    (thrown: unknown) => thrown,
  );
  if (!(failure instanceof Failure)) return explainInterruption(plan, stopped, { served: false, undoing: false });
  const { reason, what, node, why, next, exit } = failure;
  // Report the original failure, which is what needs fixing, even if the cleanup failed too.
  if (left !== undefined)
    return new Failure({
      reason,
      what,
      node,
      why,
      cause: failure,
      next: [
        `nothing was stopped; not all preparations could be removed: ${messageOf(left)}`,
        `finish that: kubectl etcd operation rollback ${plan.id}`,
        next,
      ]
        .filter(Boolean)
        .join('\n'),
      exit: exitCode.resumable,
    });
  return new Failure({
    reason,
    what,
    node,
    why,
    cause: failure,
    next: ['nothing was stopped; the preparations were removed', next].filter(Boolean).join('\n'),
    exit: exit === exitCode.interrupted ? exit : exitCode.refused,
  });
}
