import * as v from 'valibot';
import { advise, Failure, wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import type { JournalRecord } from '../../../core/cluster/operation/journal.ts';
import type { StoredOperation } from '../../../core/cluster/operation/messages.ts';
import { isNewerPlan, type Phase, type Plan, allSteps } from '../../../core/cluster/operation/plan.ts';
import { operationStateOf, type OperationState, type StepState } from '../../../core/cluster/operation/state.ts';
import { operationId } from '../../../core/base/protocol/names.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { fetchAllOperations, fetchOperation } from '../session.ts';

/** An operation, merged from the records on its nodes. */
export interface MergedOperation {
  /** The newest version of the plan on any node. */
  readonly plan: Plan;
  /** Each answering node's version of the plan. */
  readonly plans: ReadonlyMap<string, Plan>;
  readonly journals: ReadonlyMap<string, readonly JournalRecord[]>;
  readonly state: OperationState;
  /** Nodes of the plan that could not be reached. */
  readonly unreached: ReadonlyMap<string, Failure>;
  /** Nodes of the plan that have no record of the operation, because it was never opened there. */
  readonly nodesWithoutRecord: readonly string[];
  /** Whether the operation is still open on any node. */
  readonly open: boolean;
  /** The node that is coordinating the operation right now. */
  readonly coordinator?: string | undefined;
}

/**
 * All operations that the agents have recorded, newest first.
 * @throws {Failure} the first node's error, if no agent answers.
 */
export async function fetchMergedOperations(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<MergedOperation[]> {
  return mergeRecordsByOperation(await fetchAllOperations(connection, signal));
}

/**
 * Reads the journals of an operation that this command has been running. Works after Ctrl-C, and even if no node
 * answers.
 * @param skippedNodes nodes that are known to be off. They count as unreached.
 */
export async function fetchOwnOperation(
  connection: ClusterConnection,
  plan: Plan,
  skippedNodes: readonly string[] = [],
): Promise<MergedOperation> {
  // The nodes that the plan leaves out may be dead, so we must not wait for them.
  const nodes = connection.nodes.filter(({ name }) => plan.nodes.includes(name) && !skippedNodes.includes(name));
  const replies = await fetchOperation({ ...connection, nodes }, plan.id, new AbortController().signal);
  const [operation] = mergeRecordsByOperation(replies, plan);
  if (operation === undefined) throw new Error(`the plan of ${plan.id} got lost`);
  return operation;
}

/** @param knownPlan a plan that is included even if no node reports it. */
function mergeRecordsByOperation(
  replies: ReadonlyMap<string, readonly StoredOperation[] | Failure>,
  knownPlan?: Plan,
): MergedOperation[] {
  const failures = new Map<string, Failure>();
  const newestPlans = new Map<string, Plan>(knownPlan && [[knownPlan.id, knownPlan]]);
  const plans = new Map<string, Map<string, Plan>>();
  const journals = new Map<string, Map<string, readonly JournalRecord[]>>();
  const openNodesById = new Map<string, Set<string>>();
  const coordinators = new Map<string, string>();
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) {
      failures.set(node, reply);
      continue;
    }
    for (const { plan, journal, closed: isClosed, coordinates: isCoordinator } of reply) {
      const { id } = plan;
      if (isCoordinator === true) coordinators.set(id, node);
      const newestPlan = newestPlans.get(id);
      if (newestPlan === undefined || isNewerPlan(plan, newestPlan)) newestPlans.set(id, plan);
      plans.set(id, (plans.get(id) ?? new Map<string, Plan>()).set(node, plan));
      journals.set(id, (journals.get(id) ?? new Map<string, readonly JournalRecord[]>()).set(node, journal));
      if (!isClosed) openNodesById.set(id, (openNodesById.get(id) ?? new Set<string>()).add(node));
    }
  }
  const [firstFailure] = failures.values();
  if (knownPlan === undefined && firstFailure !== undefined && failures.size === replies.size) throw firstFailure;
  return [...newestPlans.values()]
    .sort((a, b) => (a.createdAt < b.createdAt ? 1 : -1))
    .map((plan) => {
      // Ignore the journals of nodes that have since been dropped from the plan.
      const planJournals = new Map([...(journals.get(plan.id) ?? [])].filter(([node]) => plan.nodes.includes(node)));
      return {
        plan,
        plans: plans.get(plan.id) ?? new Map<string, Plan>(),
        journals: planJournals,
        coordinator: coordinators.get(plan.id),
        state: operationStateOf(plan, planJournals),
        unreached: new Map(
          plan.nodes
            .flatMap((node) => (replies.has(node) ? [] : [[node, unknownAddressFailure(node)] as const]))
            .concat([...failures].filter(([node]) => plan.nodes.includes(node))),
        ),
        nodesWithoutRecord: plan.nodes.filter(
          (node) => replies.has(node) && !planJournals.has(node) && !failures.has(node),
        ),
        open: plan.nodes.some((node) => openNodesById.get(plan.id)?.has(node) === true),
      };
    });
}

/** The failure for a node of the plan that is missing from the node list (of the access file, for example). */
function unknownAddressFailure(node: string): Failure {
  return new Failure({
    reason: 'unknown-node',
    what: 'no address is known for this node',
    node,
    next: advise`get a new access file: $ kubectl etcd access save --overwrite; or run this on a control-plane node`,
  });
}

/** @throws {Failure} `unknown-operation`. */
export async function fetchMergedOperation(
  connection: ClusterConnection,
  id: string,
  signal: AbortSignal,
): Promise<MergedOperation> {
  const [operation] = v.is(operationId, id)
    ? mergeRecordsByOperation(await fetchOperation(connection, id, signal))
    : [];
  if (operation !== undefined) return operation;
  throw wrongUsageFailure({
    reason: 'unknown-operation',
    what: `there is no operation ${id}`,
    next: advise`$ kubectl etcd operation list`,
  });
}

interface Progress {
  /** The first phase that isn't known to be done. */
  readonly phase: Phase | undefined;
  readonly stateOf: (step: { readonly id: string; readonly node: string }) => StepState | 'unknown';
}

/**
 * How far an operation has got, also on the nodes that don't answer. A phase begins only when the earlier ones are done
 * on every node. This is only for display: resuming and rolling back go by the journals.
 */
export function inferProgress({ plan, state, unreached }: OperationStatus): Progress {
  const lastBegun = plan.phases.findLastIndex(({ steps }) => steps.some(({ id }) => state.steps.has(id)));
  const earlierSteps = state.undoing ? [] : plan.phases.slice(0, Math.max(0, lastBegun)).flatMap(({ steps }) => steps);
  const stateOf: Progress['stateOf'] = ({ id, node }) => {
    if (!unreached.has(node)) return state.steps.get(id) ?? 'open';
    return earlierSteps.some((step) => step.id === id) ? 'done' : 'unknown';
  };
  return { stateOf, phase: plan.phases.find(({ steps }) => steps.some((step) => stateOf(step) !== 'done')) };
}

/** An operation's state in a few words: `done`, `stopped in check on cp1`, `rolled back`. */
export function describeOperationState(operation: MergedOperation): string {
  const { plan, state, open: isOpen, unreached, coordinator } = operation;
  const outcomes = [...new Set(state.closed.values())];
  if (!isOpen && outcomes.length > 0) return outcomes.join(', ');
  const { phase, stateOf } = inferProgress(operation);
  if (phase === undefined) return outcomes.length > 0 ? 'done, not closed everywhere' : 'done, not closed';
  if (coordinator !== undefined && !state.undoing) return `running ${phase.name}, coordinated by ${coordinator}`;
  const pendingNodes =
    state.undoing && outcomes.length > 0
      ? plan.nodes.filter((node) => !state.closed.has(node))
      : phase.steps.filter((step) => stateOf(step) !== 'done').map(({ node }) => node);
  const nodes = [...new Set(pendingNodes)].join(', ');
  const unreachableNodes = [...unreached.keys()].filter((node) => pendingNodes.includes(node));
  const suffix = unreachableNodes.length === 0 ? '' : ` (${unreachableNodes.join(', ')} not reached)`;
  if (state.undoing) return `being rolled back on ${nodes}${suffix}`;
  if (plan.phases[0] === phase && !state.touched) return `begun on ${nodes}${suffix}`;
  return `stopped in ${phase.name} on ${nodes}${suffix}`;
}

// The fields that determine which unreachable nodes a resume or rollback needs. Not every node is needed: an operation
// is opened on all reachable nodes to block other operations, but few of them have steps to run.

type OperationStatus = Pick<MergedOperation, 'plan' | 'state' | 'unreached'>;

/** The unreachable nodes that have a step not known to be done. */
export function nodesNeededToResume({
  plan,
  state,
  unreached: unreachableNodes,
}: OperationStatus): ReadonlySet<string> {
  return new Set(
    allSteps(plan).flatMap(({ id, node }) =>
      unreachableNodes.has(node) && state.steps.get(id) !== 'done' ? [node] : [],
    ),
  );
}

/**
 * The unreachable nodes where a step may have begun. We look only as far as the first incomplete phase, because a phase
 * begins only when the previous phase is done on every node.
 */
export function nodesNeededToRollBack({
  plan,
  state,
  unreached: unreachableNodes,
}: OperationStatus): ReadonlySet<string> {
  const neededNodes = new Set<string>();
  for (const { steps } of plan.phases) {
    for (const { node } of steps) if (unreachableNodes.has(node)) neededNodes.add(node);
    const isPhaseComplete = steps.every(
      ({ id, node }) =>
        unreachableNodes.has(node) || ['done', 'undoing', 'undone'].includes(state.steps.get(id) ?? 'open'),
    );
    if (!isPhaseComplete) break;
  }
  return neededNodes;
}

/**
 * Unreachable nodes that are neither needed nor declared dead. They are skipped, and the operation stays open on them
 * until it is closed there.
 */
export function skippableUnreachableNodes(
  { unreached: unreachableNodes }: OperationStatus,
  neededNodes: ReadonlySet<string>,
  deadNodes: readonly string[],
): string[] {
  return [...unreachableNodes.keys()].filter((node) => !neededNodes.has(node) && !deadNodes.includes(node)).sort();
}
