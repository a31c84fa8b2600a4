/** Computes an operation's state from its plan and its nodes' journals. Pure. */
import type { FailureRecord } from '../../base/protocol/messages.ts';
import type { JournalRecord, OperationOutcome } from './journal.ts';
import { type Phase, type Plan, allSteps, hadNoData, type Step, type StepKind } from './plan.ts';
import { isApiServer, isEtcd } from './workload.ts';

export type StepState = 'open' | 'begun' | 'done' | 'failed' | 'undoing' | 'undone';

export interface OperationState {
  readonly steps: ReadonlyMap<string, StepState>;
  /** The first unfinished phase; undefined if all are done. */
  readonly phase: Phase | undefined;
  /** The outcome on each node that has closed the operation. */
  readonly closed: ReadonlyMap<string, OperationOutcome>;
  /** Whether any running component may have been stopped. */
  readonly touched: boolean;
  /** Whether the new data may have been served. If so, only another restore can bring back the old data. */
  readonly served: boolean;
  readonly undoing: boolean;
}

/** @param journals the journals of the reachable nodes. The steps of an unreachable node count as open. */
export function operationStateOf(plan: Plan, journals: ReadonlyMap<string, readonly JournalRecord[]>): OperationState {
  const stepStates = new Map<string, StepState>();
  const outcomesByNode = new Map<string, OperationOutcome>();
  const rollingBackNodes = new Set<string>();
  for (const [node, records] of journals) {
    for (const record of records) {
      if (record.event === 'closed') outcomesByNode.set(node, record.outcome);
      else if (record.event !== 'turned') stepStates.set(record.step, stateAfter(record.event));
      else if (record.way === 'back') rollingBackNodes.add(node);
      else rollingBackNodes.delete(node);
    }
  }
  const stateOfStep = (id: string) => stepStates.get(id) ?? 'open';
  const hasStep = (phase: Phase, predicate: (state: StepState) => boolean) =>
    phase.steps.some(({ id }) => predicate(stateOfStep(id)));
  const isStarted = (state: StepState) => state !== 'open' && state !== 'undone';
  return {
    steps: stepStates,
    closed: outcomesByNode,
    phase: plan.phases.find((phase) => hasStep(phase, (state) => state !== 'done')),
    touched: plan.phases.some((phase) => phase.touches === true && hasStep(phase, isStarted)),
    served: plan.phases.some((phase) => phase.servesNewData === true && hasStep(phase, isStarted)),
    undoing:
      rollingBackNodes.size > 0 || [...stepStates.values()].some((state) => state === 'undoing' || state === 'undone'),
  };
}

function stateAfter(event: Exclude<JournalRecord['event'], 'closed' | 'turned'>): StepState {
  // After a failed undo, the step's effects are still in place.
  return event === 'undo-failed' ? 'undoing' : event;
}

interface OperationOnNode {
  readonly plan: Plan;
  readonly journal: readonly JournalRecord[];
}

/** The steps that have run on this node, even in part, and were not undone. */
export function stepsInEffect({ plan, journal }: OperationOnNode, node: string): Step[] {
  const { steps } = operationStateOf(plan, new Map([[node, journal]]));
  return allSteps(plan).flatMap(({ id, does }) => (['done', 'failed'].includes(steps.get(id) ?? '') ? does : []));
}

/** A component that an operation has stopped, or has failed to start. */
export interface DownComponent {
  readonly node: string;
  readonly component: string;
  /** The step that left the component down. Only a stop that is `done` proves that the component doesn't run. */
  readonly step: { readonly kind: 'stop' | 'start'; readonly state: StepState };
}

/** What the operation has left down, in the order in which it was stopped. */
export function componentsDown(plan: Plan, states: ReadonlyMap<string, StepState>): DownComponent[] {
  const down = new Map<string, DownComponent>();
  for (const { id, node, does } of allSteps(plan)) {
    if (does.kind !== 'stop' && does.kind !== 'start') continue;
    const step = { kind: does.kind, state: states.get(id) ?? 'open' };
    const leavesDown = step.kind === 'stop' ? !['open', 'undone'].includes(step.state) : step.state === 'failed';
    for (const { component } of does.workloads) {
      if (leavesDown) down.set(`${node} ${component}`, { node, component, step });
      else if (step.kind === 'start' && step.state === 'done') down.delete(`${node} ${component}`);
    }
  }
  return [...down.values()];
}

/**
 * Whether a rollback would end an outage that the operation has caused, and would lose nothing. If the operation keeps
 * nothing down, a rollback could only restart components that work.
 */
export function shouldRollBackUnattended(plan: Plan, { steps, served, undoing }: OperationState): boolean {
  if (plan.servedBefore !== true || served || undoing || hadNoData(plan)) return false;
  const begunSteps = allSteps(plan).filter(({ id }) => steps.has(id));
  // A member that has left can't return with its old data.
  if (begunSteps.some(({ does }) => does.kind === 'member-remove')) return false;
  // Unless the plan has stopped API servers, we don't control etcd's clients. They can write as soon as the new cluster
  // has a quorum. A start that is still running may succeed at any moment.
  const exchangeCount = begunSteps.filter(({ does }) => does.kind === 'exchange').length;
  const startCount = begunSteps.filter(
    ({ id, does }) => does.kind === 'start' && does.workloads.some(isEtcd) && steps.get(id) !== 'failed',
  ).length;
  const hasStoppedClients = begunSteps.some(({ does }) => does.kind === 'stop' && does.workloads.some(isApiServer));
  if (exchangeCount > 0 && startCount * 2 > exchangeCount && !hasStoppedClients) return false;
  return componentsDown(plan, steps).length > 0;
}

/** The components that the operation has stopped on this node, and has not tried to start again. */
export function componentsKeptStopped({ plan, journal }: OperationOnNode, node: string): string[] {
  return componentsDown(plan, operationStateOf(plan, new Map([[node, journal]])).steps)
    .filter(({ step }) => step.kind === 'stop' && ['done', 'failed'].includes(step.state))
    .map(({ component }) => component);
}

/** The steps that fail when a component doesn't come up. */
const componentWaitKinds = new Set<StepKind>([
  'start',
  'settle',
  'check',
  'catch-up',
  'member-update',
  'restart-kubelet',
]);

/**
 * Returns the failure if the operation has stalled on this node, meaning that the last journal record is a failed wait
 * for a component. That component may then be diagnosed and repaired, even though the operation is open.
 */
export function stallOf({ plan, journal }: OperationOnNode): FailureRecord | undefined {
  const lastRecord = journal.at(-1);
  if (lastRecord?.event !== 'failed') return undefined;
  return allSteps(plan).some(({ id, does }) => id === lastRecord.step && componentWaitKinds.has(does.kind))
    ? lastRecord.failure
    : undefined;
}
