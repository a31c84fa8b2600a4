import { exitCode, refusalFailure, type ExitCode, type Failure } from '../../../core/failure.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import type { PlanFlags } from '../confirm-and-run.ts';
import { fetchCoordinatorCandidates, chooseCoordinator } from '../coordination/candidates.ts';
import { getOperationKindMessages } from '../kinds.ts';
import { rollBackAndCloseOperation } from '../run-operation.ts';
import { openOperationOnAgents, startRollback } from '../session.ts';
import { assertDeadMembersUnreachable } from '../silent.ts';
import { isAlreadyRolledBack, reportAlreadyRolledBack } from './already-ended.ts';
import {
  assertOperationOpen,
  assertNodesReachable,
  isPastPreparation,
  findOperation,
  type OperationCommandInput,
} from './find-operation.ts';
import type { MergedOperation } from './gather.ts';
import { leftStoppedNote, nodesLeftStopped } from './left-stopped.ts';
import { skippableUnreachableNodes, nodesNeededToRollBack } from './needed-nodes.ts';
import { assertSafeToContinue } from './review-again.ts';
import { assertRollbackKeepsQuorum } from './revived.ts';
import { mayHaveServedNewData, restrictPlanToNodes } from './without-dead.ts';

/** `operation rollback`: restores the previous state, unless an API server may have served the new data. Nodes in `--dead` can be rolled back later. */
export async function runRollback(
  options: OperationCommandInput<PlanFlags & { readonly force?: boolean; readonly dead?: readonly string[] }>,
): Promise<ExitCode> {
  const { id, context, flags } = options;
  const { terminal, signal } = context;
  const { dead = [] } = flags;
  const before = await findOperation(options);
  const { connection } = before;
  const { plan } = before.found;
  if (isAlreadyRolledBack(before.found)) return reportAlreadyRolledBack(before.found, dead, terminal);
  const silent = assertCanRollBack(before.found, flags, dead);
  const assertSafe = async () => {
    if (isPastPreparation(before.found)) await assertSafeToContinue(connection, before.found, signal);
    if (flags.force !== true)
      await assertRollbackKeepsQuorum(before.found, () => inspectForOperation(connection, signal), signal);
  };
  await assertSafe();
  if (flags.dryRun === true) {
    terminal.print(`${id} can be rolled back.\n`);
    return exitCode.done;
  }
  // Undoing mere preparation loses nothing, so it needs no confirmation.
  if (isPastPreparation(before.found)) {
    await confirmDestructiveAction(flags, { terminal, cluster: plan.cluster.name, signal });
    // The cluster may have changed during the prompt.
    await assertSafe();
  }
  if (dead.length > 0) await assertDeadMembersUnreachable(connection, plan, dead, signal);
  // Open the operation on nodes that never received it, so that no other operation can start there meanwhile.
  await openOperationOnAgents(connection, plan, { nodes: before.found.unknown, by: defaultAccessFileOwner(), signal });
  const closed = before.found.state.closed;
  const going = plan.nodes.filter((node) => !dead.includes(node) && !silent.includes(node) && !closed.has(node));
  // Refuse before the operation is turned, if no node could coordinate the rollback.
  if (connection.hasOnlyApiServer === true)
    chooseCoordinator(await fetchCoordinatorCandidates(connection, { id, nodes: going }, signal), {
      plan,
      connection,
      context,
    });
  await startRollback(connection, plan, {
    nodes: going,
    by: defaultAccessFileOwner(),
    force: flags.force === true,
    signal,
  });
  // Reread the state: someone may have resumed the operation during the prompt, or a node may have finished the rollback.
  const { found } = await findOperation(options);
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
  for (const node of stopped) terminal.note(leftStoppedNote(part, node));
  for (const node of dead)
    terminal.note(
      `${node} may have the new data, and still has ${id} open. When it is back: kubectl etcd operation rollback ${id}`,
    );
  for (const node of silent)
    terminal.note(
      `${node} was not reached; nothing was done there, and it still has ${id} open. When it is back: kubectl etcd operation rollback ${id}`,
    );
  for (const [node, outcome] of closed)
    terminal.note(`${node} was left as it was: ${id} is closed there as ${outcome}`);
  const lifted = allSteps(part).some(({ does }) => does.kind === 'fence');
  for (const { node } of lifted ? (plan.leftOut ?? []) : [])
    terminal.note(
      `${node} is no longer fenced. What its agent stopped stays stopped. To see what runs: kubectl etcd status`,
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
    next: [
      `resume it: kubectl etcd operation resume ${id}`,
      `or leave it as it is: kubectl etcd operation abandon ${id}; then kubectl etcd member rejoin NODE`,
    ].join('\n'),
  });
}

function alreadyServed({ id, kind }: Plan, dead: readonly string[]): Failure {
  const { noWayBack, lostByForce } = getOperationKindMessages({ kind });
  return refusalFailure({
    reason: 'already-served',
    what: `${id}: ${noWayBack}`,
    why: lostByForce,
    next: [
      howToFinish({ id, kind }, dead),
      `roll it back anyway: kubectl etcd operation rollback ${id} --force${deadFlag(dead)}`,
    ].join('\n'),
  });
}

/** The hint for finishing the operation. Only a restore can resume without one of its nodes. */
function howToFinish({ id, kind }: Pick<Plan, 'id' | 'kind'>, dead: readonly string[]): string {
  if (dead.length === 0 || kind === 'restore') return `resume it: kubectl etcd operation resume ${id}${deadFlag(dead)}`;
  return `close it as it is: kubectl etcd operation abandon ${id}; then kubectl etcd status`;
}

function deadFlag(dead: readonly string[]): string {
  return dead.length === 0 ? '' : ` --dead ${dead.join(',')}`;
}

/** Whether no node had a member when the operation was planned. */
function hadNoData(plan: Plan): boolean {
  const exchanges = allSteps(plan).flatMap(({ does }) => (does.kind === 'exchange' ? [does] : []));
  return exchanges.length > 0 && exchanges.every(({ hadMember }) => !hadMember);
}

function nothingToRollBackTo({ id }: Plan): Failure {
  return refusalFailure({
    reason: 'nothing-before',
    what: `nothing to roll back to: no node had data when ${id} started`,
    why: 'etcd would start a new, empty cluster, and running workloads would be treated as deleted',
    next: `resume it: kubectl etcd operation resume ${id}`,
  });
}
