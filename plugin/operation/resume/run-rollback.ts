import { inLines, type Message } from '../../../core/advice.ts';
import { hasQuorumNow } from '../../../core/cluster-view/view.ts';
import { advise, exitCode, refusalFailure, type ExitCode, type Failure } from '../../../core/failure.ts';
import { allSteps, hadNoData, type Plan } from '../../../core/operation/plan.ts';
import { isApiServer } from '../../../core/operation/workload.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { fetchCoordinatorCandidates, chooseCoordinator } from '../coordination/candidates.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { type ActionDraft, proposing, type RunContext, type Sources } from '../propose.ts';
import { rollBackAndCloseOperation } from '../run-operation.ts';
import { type RepairFlags, runRepairOfOperation } from '../run-repair.ts';
import { openOperationOnAgents, startRollback } from '../session.ts';
import { assertDeadMembersUnreachable } from '../silent.ts';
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
import { type MergedOperation, skippableUnreachableNodes, nodesNeededToRollBack } from './gather.ts';
import { assertSafeToContinue } from './review-again.ts';
import { mayHaveServedNewData, restrictPlanToNodes } from './without-dead.ts';

interface RollbackRequest {
  readonly id: string;
  /** Nodes that are off. They can be rolled back later. */
  readonly dead?: readonly string[] | undefined;
  readonly force?: boolean | undefined;
}

/** Restores the state before an operation, unless an API server may have served the new data. */
export const proposeRollback = proposing(draftRollback);

export function runRollback(
  input: OperationCommandInput<RepairFlags & Omit<RollbackRequest, 'id'>>,
): Promise<ExitCode> {
  return runRepairOfOperation(proposeRollback, { ...input.flags, id: input.id }, input);
}

async function draftRollback(
  { id, dead = [], force = false }: RollbackRequest,
  sources: Sources,
): Promise<ActionDraft> {
  const { signal } = sources;
  const { found, connection } = await readOperation(id, sources);
  if (isAlreadyRolledBack(found)) {
    const lines = describeEarlierRollback(found, dead);
    return {
      is: 'action',
      lines,
      run: ({ context }) => Promise.resolve(reportAlreadyRolledBack(found, dead, context.terminal)),
    };
  }
  const silent = assertCanRollBack(found, { force }, dead);
  const assertSafe = async () => {
    if (isPastPreparation(found)) await assertSafeToContinue(connection, found, signal);
    if (!force) await assertRollbackKeepsQuorum(found, () => inspect(connection, ['state'], { signal }), signal);
  };
  await assertSafe();
  const run = async ({ context, flags }: RunContext) => {
    // Undoing mere preparation loses nothing, so it needs no confirmation.
    if (isPastPreparation(found)) {
      await confirmDestructiveAction(flags, { terminal: context.terminal, cluster: found.plan.cluster.name, signal });
      // The cluster may have changed during the prompt.
      await assertSafe();
    }
    return await rollBack(found, { connection, context, dead, silent, force });
  };
  return { is: 'action', lines: `${id} can be rolled back.\n`, run };
}

async function rollBack(
  before: MergedOperation,
  options: Pick<RunContext, 'context'> & {
    readonly connection: ClusterConnection;
    readonly dead: readonly string[];
    readonly silent: readonly string[];
    readonly force: boolean;
  },
): Promise<ExitCode> {
  const { connection, context, dead, silent, force } = options;
  const { terminal, signal } = context;
  const { plan } = before;
  const { id } = plan;
  if (dead.length > 0) await assertDeadMembersUnreachable(connection, plan, dead, signal);
  // Open the operation on nodes that never received it, so that no other operation can start there meanwhile.
  await openOperationOnAgents(connection, plan, { nodes: before.unknown, by: defaultAccessFileOwner(), signal });
  const closed = before.state.closed;
  const going = plan.nodes.filter((node) => !dead.includes(node) && !silent.includes(node) && !closed.has(node));
  // Refuse before the operation is turned, if no node could coordinate the rollback.
  if (connection.hasOnlyApiServer === true)
    chooseCoordinator(await fetchCoordinatorCandidates(connection, { id, nodes: going }, signal), {
      plan,
      connection,
      context,
    });
  await startRollback(connection, plan, { nodes: going, by: defaultAccessFileOwner(), force, signal });
  // Reread the state: someone may have resumed the operation during the prompt, or a node may have finished the rollback.
  const { found } = await findOperation({ id, context, open: () => Promise.resolve(connection) });
  if (isAlreadyRolledBack(found)) return reportAlreadyRolledBack(found, dead, terminal);
  assertOperationOpen(found);
  const { state } = found;
  const part = restrictPlanToNodes(plan, going);
  await rollBackAndCloseOperation(
    { connection, plan: part, context, format: 'table', states: state.steps },
    hasEverTouched(found) ? 'rolled-back' : 'withdrawn',
  );
  const stopped = nodesLeftStopped(part, state.steps);
  const asBefore = part.nodes.filter((node) => !stopped.includes(node));
  const are = asBefore.length === 1 ? 'is as it was' : 'are as they were';
  terminal.print(`Rolled back ${id}${asBefore.length === 0 ? '' : `: ${asBefore.join(', ')} ${are}`}.\n`);
  const hasRestartedApiServer = allSteps(part).some(
    ({ id: step, does }) =>
      state.steps.has(step) && does.kind === 'stop' && does.startsAgain && does.workloads.some(isApiServer),
  );
  if (hasRestartedApiServer)
    terminal.note('An API server that was restarted may need a minute before it accepts requests.');
  for (const node of stopped) terminal.note(leftStoppedNote(part, node));
  for (const node of dead)
    terminal.note(
      advise`${node} may have the new data, and still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    );
  for (const node of silent)
    terminal.note(
      advise`${node} was not reached; nothing was done there, and it still has ${id} open. When it is back: $ kubectl etcd operation rollback ${id}`,
    );
  for (const [node, outcome] of closed)
    terminal.note(`${node} was left as it was: ${id} is closed there as ${outcome}`);
  const lifted = allSteps(part).some(({ does }) => does.kind === 'fence');
  for (const { node } of lifted ? (plan.leftOut ?? []) : [])
    terminal.note(
      advise`${node} is no longer fenced. If an agent has stopped anything there, that stays stopped. To see what runs: $ kubectl etcd status`,
    );
  return exitCode.done;
}

/** @returns the unreachable nodes that aren't needed. @throws {Failure} exit code 5 if rollback is impossible. */
function assertCanRollBack(
  found: MergedOperation,
  { force }: { readonly force?: boolean },
  dead: readonly string[],
): string[] {
  const { plan, state } = found;
  assertOperationOpen(found);
  const needed = nodesNeededToRollBack(found);
  assertNodesReachable(found, {
    dead,
    needed,
    nextWithout: (nodes) => `the same command with --dead ${nodes.join(',')}`,
  });
  const silent = skippableUnreachableNodes(found, needed, dead);
  if (memberHasLeft(found)) throw memberGone(plan);
  if (mayHaveServedNewData(plan, [...dead, ...silent], state) && force !== true) throw alreadyServed(plan, dead);
  if (state.touched && hadNoData(plan)) throw nothingToRollBackTo(plan);
  return silent;
}

/** Whether any step ever touched the cluster, even if an interrupted rollback has since undone it. */
function hasEverTouched({ plan, journals }: MergedOperation): boolean {
  const touching = new Set(
    plan.phases.filter(({ touches }) => touches === true).flatMap(({ steps }) => steps.map(({ id }) => id)),
  );
  return [...journals.values()].flat().some((record) => record.event === 'begun' && touching.has(record.step));
}

/**
 * Whether the operation has already removed the member. Its old data is then useless: etcd exits at once if started on
 * it.
 */
function memberHasLeft({ plan, state }: MergedOperation): boolean {
  const isOfOne = ['rejoin', 'replace', 'member-remove'].includes(plan.kind);
  return (
    isOfOne && allSteps(plan).some(({ id, does }) => does.kind === 'member-remove' && state.steps.get(id) === 'done')
  );
}

function memberGone({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'already-served',
    what: `cannot roll back ${id}: the old member has left the cluster and cannot return`,
    next: inLines([
      advise`resume it: $ kubectl etcd operation resume ${id}`,
      advise`or leave it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd member rejoin NODE`,
    ]),
  });
}

function alreadyServed({ id, kind }: Plan, dead: readonly string[]): Failure {
  const { noWayBack, lostByForce } = getOperationKindMessages({ kind });
  return refusalFailure({
    reason: 'already-served',
    what: `${id}: ${noWayBack}`,
    why: lostByForce,
    next: inLines([
      howToFinish({ id, kind }, dead),
      advise`roll it back anyway: $ ${`kubectl etcd operation rollback ${id} --force${deadFlag(dead)}`}`,
    ]),
  });
}

/** The hint for finishing the operation. Only a restore can resume without one of its nodes. */
function howToFinish({ id, kind }: Pick<Plan, 'id' | 'kind'>, dead: readonly string[]): Message {
  if (dead.length === 0 || kind === 'restore')
    return advise`resume it: $ ${`kubectl etcd operation resume ${id}${deadFlag(dead)}`}`;
  return advise`close it as it is: $ kubectl etcd operation abandon ${id}; then $ kubectl etcd status`;
}

function deadFlag(dead: readonly string[]): string {
  return dead.length === 0 ? '' : ` --dead ${dead.join(',')}`;
}

function nothingToRollBackTo({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'nothing-before',
    what: `nothing to roll back to: no node had data when ${id} started`,
    why: 'etcd would start a new, empty cluster, and running workloads would be treated as deleted',
    next: advise`resume it: $ kubectl etcd operation resume ${id}`,
  });
}

// Keeps a rollback from taking down a cluster that its operation has brought back.

/** Long enough for an election. */
const electedWithinMs = 5_000;
const pollEveryMs = 250;

/**
 * Refuses if the operation began without a quorum, and there is one now. `doctor` tries every remedy with `--dry-run`,
 * so it never offers such a rollback. A rollback that has begun can always be finished.
 * @throws {Failure} `would-lose-quorum`, exit code 5.
 */
export async function assertRollbackKeepsQuorum(
  { plan, state }: Pick<MergedOperation, 'plan' | 'state'>,
  inspect: () => Promise<Cluster>,
  signal: AbortSignal,
): Promise<void> {
  if (plan.beganWithoutQuorum !== true || !state.touched || state.undoing) return;
  const polling = { timeoutMs: electedWithinMs, intervalMs: pollEveryMs, signal };
  const hasQuorum = await pollUntil(polling, async (hasTimedOut) => {
    // Decide before looking, so that a slow inspection is still followed by another.
    const isLast = hasTimedOut();
    const { view, nodeStates } = await inspect();
    if (hasQuorumNow(view, nodeStates)) return true;
    const mayBeElecting =
      view.quorum === undefined ? nodeStates.some(({ status }) => status) : view.quorum.state === 'leaderless';
    return mayBeElecting && !isLast ? keepPolling : false;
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
