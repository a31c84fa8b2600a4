import { inLines, type Message } from '../../../core/errors/advice.ts';
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { advise, exitCode, refusalFailure, type ExitCode, type Failure } from '../../../core/errors/failure.ts';
import { allSteps, hadNoData, type Plan } from '../../../core/operation/plan.ts';
import { isApiServer } from '../../../core/operation/workload.ts';
import { keepPolling, pollUntil } from '../../../core/time/poll.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { fetchCoordinatorCandidates, chooseCoordinator } from '../coordination/candidates.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { type ActionDraft, defineRepair, type RunContext, type RepairSources } from '../propose.ts';
import { rollBackAndCloseOperation } from '../run-operation.ts';
import { type RepairFlags, runRepairOfOperation } from '../run-repair.ts';
import { openOperationOnAgents, startRollback } from '../session.ts';
import { assertDeadMembersUnreachable } from '../dead-members.ts';
import {
  isAlreadyRolledBack,
  reportAlreadyRolledBack,
  describeEarlierRollback,
  leftStoppedNote,
  nodesLeftStopped,
} from './already-ended.ts';
import {
  assertOperationOpen,
  assertNodesReachable,
  isPastPreparation,
  findOperation,
  type OperationCommandInput,
  readOperation,
} from './find-operation.ts';
import { type MergedOperation, skippableUnreachableNodes, nodesNeededToRollBack } from './merged-operation.ts';
import { assertSafeToContinue } from './safe-to-continue.ts';
import { mayHaveServedNewData, restrictPlanToNodes } from './without-dead.ts';

interface RollbackRequest {
  readonly id: string;
  /** Nodes that are off. They can be rolled back later. */
  readonly dead?: readonly string[] | undefined;
  readonly force?: boolean | undefined;
}

/** Restores the state before an operation, unless an API server may have served the new data. */
export const proposeRollback = defineRepair(draftRollback);

export function runRollback(
  input: OperationCommandInput<RepairFlags & Omit<RollbackRequest, 'id'>>,
): Promise<ExitCode> {
  return runRepairOfOperation(proposeRollback, { ...input.flags, id: input.id }, input);
}

async function draftRollback(
  { id, dead: deadNodes = [], force = false }: RollbackRequest,
  sources: RepairSources,
): Promise<ActionDraft> {
  const { signal } = sources;
  const { operation, connection } = await readOperation(id, sources);
  if (isAlreadyRolledBack(operation)) {
    const lines = describeEarlierRollback(operation, deadNodes);
    return {
      is: 'action',
      lines,
      run: ({ context }) => Promise.resolve(reportAlreadyRolledBack(operation, deadNodes, context.terminal)),
    };
  }
  const skippedNodes = assertCanRollBack(operation, { force }, deadNodes);
  const assertSafe = async () => {
    if (isPastPreparation(operation)) await assertSafeToContinue(connection, operation, signal);
    if (!force) await assertRollbackKeepsQuorum(operation, () => inspect(connection, ['state'], { signal }), signal);
  };
  await assertSafe();
  const run = async ({ context, flags }: RunContext) => {
    // Ask for confirmation only if the operation got past its preparation. Undoing the preparation loses nothing.
    if (isPastPreparation(operation)) {
      await confirmDestructiveAction(flags, {
        terminal: context.terminal,
        cluster: operation.plan.cluster.name,
        signal,
      });
      // The cluster may have changed during the prompt.
      await assertSafe();
    }
    return await rollBack(operation, { connection, context, dead: deadNodes, skippedNodes, force });
  };
  return { is: 'action', lines: `${id} can be rolled back.\n`, run };
}

async function rollBack(
  initialOperation: MergedOperation,
  options: Pick<RunContext, 'context'> & {
    readonly connection: ClusterConnection;
    readonly dead: readonly string[];
    readonly skippedNodes: readonly string[];
    readonly force: boolean;
  },
): Promise<ExitCode> {
  const { connection, context, dead: deadNodes, skippedNodes, force } = options;
  const { terminal, signal } = context;
  const { plan } = initialOperation;
  const { id } = plan;
  if (deadNodes.length > 0) await assertDeadMembersUnreachable(connection, plan, deadNodes, signal);
  // Open the operation on nodes that never received it, so that no other operation can start there meanwhile.
  await openOperationOnAgents(connection, plan, {
    nodes: initialOperation.nodesWithoutRecord,
    by: defaultAccessFileOwner(),
    signal,
  });
  const outcomeByClosedNode = initialOperation.state.closed;
  const rollbackNodes = plan.nodes.filter(
    (node) => !deadNodes.includes(node) && !skippedNodes.includes(node) && !outcomeByClosedNode.has(node),
  );
  // If no node could coordinate the rollback, refuse before the operation is marked as rolling back.
  if (connection.hasOnlyApiServer === true) {
    chooseCoordinator(await fetchCoordinatorCandidates(connection, { id, nodes: rollbackNodes }, signal), {
      plan,
      connection,
      context,
    });
  }
  await startRollback(connection, plan, { nodes: rollbackNodes, by: defaultAccessFileOwner(), force, signal });
  // Reread the state: someone may have resumed the operation during the prompt, or a node may have finished the rollback.
  const { operation } = await findOperation({ id, context, open: () => Promise.resolve(connection) });
  if (isAlreadyRolledBack(operation)) return reportAlreadyRolledBack(operation, deadNodes, terminal);
  assertOperationOpen(operation);
  const { state } = operation;
  const restrictedPlan = restrictPlanToNodes(plan, rollbackNodes);
  await rollBackAndCloseOperation(
    { connection, plan: restrictedPlan, context, format: 'table', states: state.steps },
    hasEverChangedCluster(operation) ? 'rolled-back' : 'withdrawn',
  );
  const stoppedNodes = nodesLeftStopped(restrictedPlan, state.steps);
  const restoredNodes = restrictedPlan.nodes.filter((node) => !stoppedNodes.includes(node));
  const verbPhrase = restoredNodes.length === 1 ? 'is as it was' : 'are as they were';
  terminal.print(
    `Rolled back ${id}${restoredNodes.length === 0 ? '' : `: ${restoredNodes.join(', ')} ${verbPhrase}`}.\n`,
  );
  const hasRestartedApiServer = allSteps(restrictedPlan).some(
    ({ id: stepId, does }) =>
      state.steps.has(stepId) && does.kind === 'stop' && does.startsAgain && does.workloads.some(isApiServer),
  );
  if (hasRestartedApiServer) {
    terminal.note('An API server that was restarted may need a minute before it accepts requests.');
  }
  for (const node of stoppedNodes) terminal.note(leftStoppedNote(restrictedPlan, node));
  for (const node of deadNodes) {
    terminal.note(
      advise`${node} may have the new data, and still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    );
  }
  for (const node of skippedNodes) {
    terminal.note(
      advise`${node} was not reached; nothing was done there, and it still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    );
  }
  for (const [node, outcome] of outcomeByClosedNode) {
    terminal.note(`${node} was left as it was: ${id} is closed there as ${outcome}`);
  }
  const hasLiftedFences = allSteps(restrictedPlan).some(({ does }) => does.kind === 'fence');
  for (const { node } of hasLiftedFences ? (plan.leftOut ?? []) : []) {
    terminal.note(
      advise`${node} is no longer fenced. If an agent has stopped anything there, that stays stopped. To see what runs: $ kubectl etcd status`,
    );
  }
  return exitCode.done;
}

/** @returns the unreachable nodes that aren't needed. @throws {Failure} exit code 5 if rollback is impossible. */
function assertCanRollBack(
  operation: MergedOperation,
  { force }: { readonly force?: boolean },
  deadNodes: readonly string[],
): string[] {
  const { plan, state } = operation;
  assertOperationOpen(operation);
  const neededNodes = nodesNeededToRollBack(operation);
  assertNodesReachable(operation, {
    dead: deadNodes,
    neededNodes,
    adviceIfLost: (nodes) => `the same command with --dead ${nodes.join(',')}`,
  });
  const skippedNodes = skippableUnreachableNodes(operation, neededNodes, deadNodes);
  if (memberHasLeft(operation)) throw memberGoneRefusal(plan);
  if (mayHaveServedNewData(plan, [...deadNodes, ...skippedNodes], state) && force !== true) {
    throw alreadyServedRefusal(plan, deadNodes);
  }
  if (state.touched && hadNoData(plan)) throw noPreviousDataRefusal(plan);
  return skippedNodes;
}

/** Whether any step ever touched the cluster, even if an interrupted rollback has since undone it. */
function hasEverChangedCluster({ plan, journals }: MergedOperation): boolean {
  const mutatingStepIds = new Set(
    plan.phases.filter(({ touches }) => touches === true).flatMap(({ steps }) => steps.map(({ id }) => id)),
  );
  return [...journals.values()].flat().some((record) => record.event === 'begun' && mutatingStepIds.has(record.step));
}

/**
 * Whether the operation has already removed the member. The member's old data is then useless, because etcd exits
 * immediately when started with that data.
 */
function memberHasLeft({ plan, state }: MergedOperation): boolean {
  const isSingleMemberOperation = ['rejoin', 'replace', 'member-remove'].includes(plan.kind);
  return (
    isSingleMemberOperation &&
    allSteps(plan).some(({ id, does }) => does.kind === 'member-remove' && state.steps.get(id) === 'done')
  );
}

function memberGoneRefusal({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'already-served',
    what: `cannot roll back ${id}: the old member has left the cluster and cannot return`,
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${id}`,
      advise`or leave it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd member rejoin NODE`,
    ]),
  });
}

function alreadyServedRefusal({ id, kind }: Plan, deadNodes: readonly string[]): Failure {
  const { whyNoRollback, forcedRollbackLoss } = getOperationKindMessages({ kind });
  return refusalFailure({
    reason: 'already-served',
    what: `${id}: ${whyNoRollback}`,
    why: forcedRollbackLoss,
    next: inLines([
      finishAdvice({ id, kind }, deadNodes),
      advise`roll it back anyway: $ ${`kubectl etcd operation rollback ${id} --force${deadFlag(deadNodes)}`}`,
    ]),
  });
}

/** The hint for finishing the operation. Only a restore can resume without one of its nodes. */
function finishAdvice({ id, kind }: Pick<Plan, 'id' | 'kind'>, deadNodes: readonly string[]): Message {
  if (deadNodes.length === 0 || kind === 'restore') {
    return advise`resume it: $ ${`kubectl etcd operation resume ${id}${deadFlag(deadNodes)}`}`;
  }
  return advise`close it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd status`;
}

function deadFlag(deadNodes: readonly string[]): string {
  return deadNodes.length === 0 ? '' : ` --dead ${deadNodes.join(',')}`;
}

function noPreviousDataRefusal({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'nothing-before',
    what: `nothing to roll back to: no node had data when ${id} started`,
    why: 'etcd would start a new, empty cluster, and running workloads would be treated as deleted',
    next: advise`resume it: $ kubectl etcd operation resume ${id}`,
  });
}

/** How long we wait for a leader election before concluding that there is no quorum. */
const electionTimeoutMs = 5_000;
const pollIntervalMs = 250;

/**
 * Refuses a rollback if the cluster had no quorum when the operation began, but has a quorum now. `doctor` tries every
 * remedy with `--dry-run`, so it never offers such a rollback. A rollback that has already begun is never refused.
 * @throws {Failure} `would-lose-quorum`, exit code 5.
 */
export async function assertRollbackKeepsQuorum(
  { plan, state }: Pick<MergedOperation, 'plan' | 'state'>,
  inspect: () => Promise<Cluster>,
  signal: AbortSignal,
): Promise<void> {
  if (plan.beganWithoutQuorum !== true || !state.touched || state.undoing) return;
  const pollOptions = { timeoutMs: electionTimeoutMs, intervalMs: pollIntervalMs, signal };
  const hasQuorum = await pollUntil(pollOptions, async (hasTimedOut) => {
    // Check the deadline before inspecting, so that we inspect once more even if a slow inspection runs past the
    // deadline.
    const isLastAttempt = hasTimedOut();
    const { view, nodeStates } = await inspect();
    if (hasQuorumNow(view, nodeStates)) return true;
    const mayBeElecting =
      view.quorum === undefined ? nodeStates.some(({ status }) => status) : view.quorum.state === 'leaderless';
    return mayBeElecting && !isLastAttempt ? keepPolling : false;
  });
  if (!hasQuorum) return;
  throw refusalFailure({
    reason: 'would-lose-quorum',
    what: `rolling back ${plan.id} would take the cluster down again`,
    why: 'etcd had no quorum before the operation, and has one now',
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${plan.id}`,
      advise`roll it back anyway: $ kubectl etcd operation rollback ${plan.id} --force`,
    ]),
  });
}
