/** Shows and runs a rollback, for `operation rollback` and for an operation that has just failed. */
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, type Failure } from '../../../core/base/errors/failure.ts';
import { allSteps, type NodeStep, type Plan, type Step, type StepKind } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import type { OperationGoal, OperationResult } from '../../../core/cluster/operation/coordinator-messages.ts';
import type { StepState } from '../../../core/cluster/operation/state.ts';
import { isApiServer } from '../../../core/cluster/operation/workload.ts';
import { inspect } from '../../cluster/inspect.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { Stakes } from '../../report/ask.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { chooseCoordinator, fetchCoordinatorCandidates } from '../coordination/candidates.ts';
import { executeOperation } from '../coordination/execute-operation.ts';
import { assertDeadMembersUnreachable } from '../dead-members.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { renderPhaseTable } from '../plan-parts.ts';
import { describeComponents, reportUnfinished, type Rollback } from '../report.ts';
import { openOperationOnAgents, startRollback } from '../session.ts';
import { describeStops } from '../stakes.ts';
import { describeEarlierRollback, isAlreadyRolledBack } from './already-ended.ts';
import { assertNodesReachable, assertOperationOpen, findOperation, isPastPreparation } from './find-operation.ts';
import {
  fetchOwnOperation,
  type MergedOperation,
  nodesNeededToRollBack,
  skippableUnreachableNodes,
} from './merged-operation.ts';
import { assertSafeToContinue } from './safe-to-continue.ts';
import { quorumLossRefusal, rollbackRefusal } from './refusals.ts';
import { mayHaveServedNewData, restrictPlanToNodes } from './without-dead.ts';

export interface RollbackOptions {
  readonly connection: ClusterConnection;
  /** Nodes that are off. They can be rolled back later. */
  readonly dead: readonly string[];
  readonly force: boolean;
}

/** @returns the unreachable nodes that aren't needed. @throws {Failure} exit code 5. */
export async function checkRollback(
  operation: MergedOperation,
  { connection, dead, force }: RollbackOptions,
  signal: AbortSignal,
): Promise<string[]> {
  assertOperationOpen(operation);
  const neededNodes = nodesNeededToRollBack(operation);
  assertNodesReachable(operation, {
    dead,
    neededNodes,
    adviceIfLost: (nodes) => `the same command with --dead ${nodes.join(',')}`,
  });
  const refusal = rollbackRefusal(operation, { deadNodes: dead, force });
  if (refusal !== undefined) throw refusal;
  if (isPastPreparation(operation)) await assertSafeToContinue(connection, operation, signal);
  if (!force) {
    const quorumLoss = await quorumLossRefusal(operation, () => inspect(connection, ['state'], { signal }), signal);
    if (quorumLoss !== undefined) throw quorumLoss;
  }
  return skippableUnreachableNodes(operation, neededNodes, dead);
}

/** What undoing a step does, if the user would notice. */
const undoTexts: Readonly<Partial<Record<StepKind, string>>> = {
  exchange: 'put the old data back; keep the new data beside it',
  'set-aside': 'put the old data back',
  fence: 'lift the fence',
  'lift-fence': 'fence the node again',
  'member-add': 'remove the new member',
  'kubeadm-join': 'remove the new member, and reset the machine',
  'member-update': "put the member's old peer URLs back",
  'replace-addresses': 'put the files with the old addresses back',
  'exchange-certificates': 'put the old certificates back',
  'exchange-files': 'put the old certificates and kubeconfigs back',
  'exchange-configuration': 'put the old configuration back; keep the new one beside it',
  'put-back-files': 'put the replaced files back',
  'draft-configuration': "remove etcd's new configuration",
  'record-settings': 'put the old settings back into kubeadm-config',
  'record-cluster': "record the old cluster's identity again",
};

function describeUndo(step: Step): string | undefined {
  if (step.kind !== 'stop' && step.kind !== 'start') return undoTexts[step.kind];
  const components = describeComponents(step.workloads.map(({ component }) => component));
  if (step.kind === 'start') return `stop ${components}`;
  return step.startsAgain ? `start ${components} as before` : `leave ${components} stopped`;
}

/** What a rollback will do, in order, according to the journals. Pure. */
export function describeRollback({ plan, state, unreached }: MergedOperation): { lines: string; stakes: Stakes } {
  const isToUndo = (id: string) => !['open', 'undone'].includes(state.steps.get(id) ?? 'open');
  const phases = plan.phases.toReversed().flatMap((phase) => {
    const steps = phase.steps.filter(({ id, node }) => isToUndo(id) && !state.closed.has(node)).reverse();
    const stepsByText = Map.groupBy(steps, ({ does }) =>
      phase.touches === true ? describeUndo(does) : 'remove the preparations',
    );
    return [...stepsByText].flatMap(([what, group]) =>
      what === undefined ? [] : { ...phase, what, steps: group.toSorted((a, b) => a.node.localeCompare(b.node)) },
    );
  });
  const silentNodes = [...unreached.keys()];
  const { whyNoRollback, forcedRollbackLoss } = getOperationKindMessages(plan);
  const lines = [
    ...(phases.length === 0 ? ['there is nothing to undo; the operation is closed'] : renderPhaseTable({ phases })),
    ...silentNodes.map((node) => `${node} does not answer, and is left as it is`),
  ];
  const text = joinWithNewlines([
    `Roll back ${plan.id} (${plan.title}) in ${plan.cluster.name}`,
    '',
    ...lines.map((line) => `  ${line}`),
    '',
  ]);
  const isForced = mayHaveServedNewData(plan, silentNodes, state);
  const undoneSteps = phases.flatMap(({ steps }) => steps.map(({ does }) => does));
  // No API server has seen the new data, but etcd may have other clients.
  const hasNewDataRun =
    undoneSteps.some(({ kind }) => kind === 'exchange') &&
    undoneSteps.some((step) => step.kind === 'start' && step.workloads.some(isEtcd));
  const unforcedLoss = hasNewDataRun
    ? 'any writes that went straight to etcd since it started on the new data'
    : 'no data';
  const stakes = {
    cluster: plan.cluster.name,
    stops: describeStops(phases.map((phase) => ({ ...phase, inTurn: false, steps: phase.steps.flatMap(stopOfUndo) }))),
    loses: isForced ? `${whyNoRollback}: ${forcedRollbackLoss}` : unforcedLoss,
  };
  return { lines: text, stakes };
}

/** Undoing a start stops what was started. */
function stopOfUndo({ does, ...step }: NodeStep): NodeStep[] {
  if (does.kind !== 'start') return [];
  return [{ ...step, does: { kind: 'stop', workloads: does.workloads, graceSeconds: 0, startsAgain: true } }];
}

/**
 * Undoes the steps that were begun, and closes the operation. The caller has the user's consent.
 * @returns the rollback, with a failure if a node still has the operation open.
 * @throws {Failure} exit code 5 if it is refused, or 6 if it stops half-way.
 */
export async function rollBack(
  initialOperation: MergedOperation,
  options: RollbackOptions & { readonly context: CommandContext },
): Promise<Rollback & { readonly failure?: Failure }> {
  const { connection, context, dead: deadNodes, force } = options;
  const { signal } = context;
  const { plan } = initialOperation;
  const { id } = plan;
  // The cluster may have changed during a prompt.
  const skippedNodes = await checkRollback(initialOperation, options, signal);
  if (deadNodes.length > 0) await assertDeadMembersUnreachable(connection, plan, deadNodes, signal);
  const by = defaultAccessFileOwner();
  // Open the operation on nodes that never received it, so that no other operation can start there meanwhile.
  await openOperationOnAgents(connection, plan, { nodes: initialOperation.nodesWithoutRecord, by, signal });
  const outcomeByClosedNode = initialOperation.state.closed;
  const nodes = plan.nodes.filter(
    (node) => !deadNodes.includes(node) && !skippedNodes.includes(node) && !outcomeByClosedNode.has(node),
  );
  // If no node could coordinate the rollback, refuse before the operation is marked as rolling back.
  if (connection.hasOnlyApiServer === true) {
    chooseCoordinator(await fetchCoordinatorCandidates(connection, { id, nodes }, signal), {
      plan,
      connection,
      context,
    });
  }
  await startRollback(connection, plan, { nodes, by, force, signal });
  // Reread the state: someone may have resumed the operation during the prompt, or a node may have finished the rollback.
  const { operation } = await findOperation({ id, context, open: () => Promise.resolve(connection) });
  if (isAlreadyRolledBack(operation)) return earlierRollback(operation, deadNodes);
  assertOperationOpen(operation);
  const { steps: states } = operation.state;
  const restrictedPlan = restrictPlanToNodes(plan, nodes);
  const goal = hasEverChangedCluster(operation) ? 'rolled-back' : 'withdrawn';
  const result = await executeOperation({ connection, plan: restrictedPlan, context, states }, { goal, nodes });
  const endedOperation = await fetchOwnOperation(connection, plan, [...deadNodes, ...skippedNodes]);
  const end = { operation: endedOperation, goal, result } as const;
  return await reportRollback(end, { connection, context, states, deadNodes, skippedNodes, outcomeByClosedNode });
}

/**
 * Describes a rollback that has ended.
 * @param options.states the step states before the rollback.
 * @param options.outcomeByClosedNode the nodes that had closed the operation before the rollback.
 * @returns the rollback, with a failure if a node still has the operation open.
 * @throws {Failure} exit code 6 if it has stopped half-way.
 */
export async function reportRollback(
  end: { readonly operation: MergedOperation; readonly goal: OperationGoal; readonly result: OperationResult },
  options: {
    readonly connection: ClusterConnection;
    readonly context: CommandContext;
    readonly states: ReadonlyMap<string, StepState>;
    readonly deadNodes?: readonly string[];
    readonly skippedNodes: readonly string[];
    readonly outcomeByClosedNode?: ReadonlyMap<string, string>;
  },
): Promise<Rollback & { readonly failure?: Failure }> {
  const { operation, result } = end;
  const { states, deadNodes = [], skippedNodes, outcomeByClosedNode = new Map<string, string>() } = options;
  const { failure } = await reportUnfinished(end, options);
  if (failure !== undefined && result.end !== 'finished') throw failure;

  const { plan } = operation;
  const { id } = plan;
  const nodes = plan.nodes.filter(
    (node) => ![...deadNodes, ...skippedNodes, ...outcomeByClosedNode.keys()].includes(node),
  );
  const restrictedPlan = restrictPlanToNodes(plan, nodes);
  const stoppedNodes = nodesLeftStopped(restrictedPlan, states);
  const restoredNodes = nodes.filter((node) => !stoppedNodes.includes(node));
  const verbPhrase = restoredNodes.length === 1 ? 'is as it was' : 'are as they were';
  const hasRestartedApiServer = allSteps(restrictedPlan).some(
    ({ id: stepId, does }) =>
      states.has(stepId) && does.kind === 'stop' && does.startsAgain && does.workloads.some(isApiServer),
  );
  const hasLiftedFences = allSteps(restrictedPlan).some((step) => step.does.kind === 'fence' && states.has(step.id));
  const notes = [
    ...(hasRestartedApiServer
      ? ['An API server that was restarted may need a minute before it accepts requests.']
      : []),
    ...stoppedNodes.map((node) => leftStoppedNote(restrictedPlan, node)),
    ...deadNodes.map(
      (node) =>
        advise`${node} may have the new data, and still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    ),
    ...skippedNodes.map(
      (node) =>
        advise`${node} was not reached; nothing was done there, and it still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    ),
    ...[...outcomeByClosedNode].map(
      ([node, outcome]) => `${node} was left as it was: ${id} is closed there as ${outcome}`,
    ),
    ...(hasLiftedFences ? (plan.leftOut ?? []) : []).map(
      ({ node }) =>
        advise`${node} is no longer fenced. If an agent has stopped anything there, that stays stopped. To see what runs: $ kubectl etcd status`,
    ),
  ];
  const summary = `Rolled back ${id}${restoredNodes.length === 0 ? '' : `: ${restoredNodes.join(', ')} ${verbPhrase}`}.`;
  return { operation, summary, notes, ...(failure && { failure }) };
}

/** A rollback that was finished before this command. @throws {Failure} as `describeEarlierRollback` does. */
export function earlierRollback(operation: MergedOperation, deadNodes: readonly string[]): Rollback {
  const { plan, state, unreached } = operation;
  const notes = [
    ...nodesLeftStopped(plan, state.steps).map((node) => leftStoppedNote(plan, node)),
    ...[...unreached.keys()].map(
      (node) =>
        advise`${node} may have the new data, and may still have ${plan.id} open. When it is back: $ kubectl etcd operation rollback ${plan.id}`,
    ),
  ];
  return { operation, summary: describeEarlierRollback(operation, deadNodes), notes };
}

/** Whether any step ever touched the cluster, even if an interrupted rollback has since undone it. */
function hasEverChangedCluster({ plan, journals }: MergedOperation): boolean {
  const mutatingStepIds = new Set(
    plan.phases.filter(({ touches }) => touches === true).flatMap(({ steps }) => steps.map(({ id }) => id)),
  );
  return [...journals.values()].flat().some((record) => record.event === 'begun' && mutatingStepIds.has(record.step));
}

/**
 * Nodes that a rollback leaves stopped, because their planner found it unsafe to start etcd there. Pure.
 * @param states the step states before the rollback.
 */
export function nodesLeftStopped(plan: Plan, states: ReadonlyMap<string, StepState>): string[] {
  const steps = allSteps(plan);
  const alreadyStoppedNodes = new Set(
    steps.flatMap(({ node, does: { kind } }) =>
      kind === 'lift-fence' || kind === 'draft-configuration' ? [node] : [],
    ),
  );
  const stoppedNodes = steps.flatMap(({ id, node, does }) =>
    does.kind === 'stop' && !does.startsAgain && (states.get(id) ?? 'open') !== 'open' ? [node] : [],
  );
  return [...new Set(stoppedNodes)].filter((node) => !alreadyStoppedNodes.has(node)).sort();
}

/** Tells the user why a node of `nodesLeftStopped` stays stopped, and how to bring it back. */
export function leftStoppedNote(plan: Plan, node: string): Message {
  const nodeSteps = allSteps(plan).flatMap((step) => (step.node === node ? [step.does] : []));
  const hadNoData = nodeSteps.some((step) => 'hadMember' in step && !step.hadMember);
  // If the plan removes --force-new-cluster, the node had that flag. A join (which has a `set-aside` step) is the
  // exception, because it removes the flag whether or not it is set.
  const hadForceNewCluster =
    nodeSteps.every(({ kind }) => kind !== 'set-aside') &&
    nodeSteps.some((step) => step.kind === 'start' && step.etcdFlags?.['force-new-cluster'] === null);
  if (!hadForceNewCluster && !hadNoData) {
    return advise`etcd on ${node} stays stopped: starting it could split the cluster or overwrite writes. To see what to do: $ kubectl etcd doctor`;
  }
  const next = advise`If the others have a quorum: $ kubectl etcd member rejoin ${node}; if not: $ kubectl etcd doctor --fix`;
  if (hadNoData) {
    return advise`${node} had no data before ${plan.id}, so nothing was started there, and its manifests stay outside the kubelet's folder. ${next}`;
  }
  return advise`etcd on ${node} stays stopped: it has --force-new-cluster, and would expel the other members. To start it without that flag: $ kubectl etcd member start ${node}`;
}
