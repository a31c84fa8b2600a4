import { advise, messageOf, refusalFailure } from '../../core/base/errors/failure.ts';
import type { JournalRecord, OperationOutcome } from '../../core/cluster/operation/journal.ts';
import type { StoredOperation } from '../../core/cluster/operation/messages.ts';
import { allSteps, type Plan } from '../../core/cluster/operation/plan.ts';
import { operationStateOf, type StepState } from '../../core/cluster/operation/state.ts';
import { coordinatorClaimFileName } from './coordinator/claims.ts';
import type { NodeOperationContext } from './node-operations.ts';
import { databasePatchPath } from './sharing.ts';
import { postponedPathOf, safetySnapshotNames } from './steps/safety-snapshot.ts';
import { deleteCopiedCaFiles } from './steps/fetch-authority.ts';
import { closeJoin } from './steps/kubeadm-join.ts';
import { alreadyClosedRefusal } from './store.ts';

/** Closes an operation. Its files stay on disk, except the uploaded snapshot, which can be sent again. */
export async function closeOperation(
  operations: NodeOperationContext,
  plan: Plan,
  { outcome, by }: { readonly outcome: OperationOutcome; readonly by: string },
): Promise<void> {
  const { node, store, runner } = operations;
  if (runner.isBusy) {
    throw refusalFailure({
      reason: 'step-running',
      what: `a step of ${plan.id} is running`,
      node,
      next: advise`$ kubectl etcd operation show ${plan.id}; close the operation once the step has ended`,
    });
  }
  // Run in the step queue, so that any step requested from now on waits, and then finds the operation closed.
  await runner.queue.run(async () => {
    const operation = await store.read(plan.id);
    if (operation.closed) throw alreadyClosedRefusal(plan.id, node);
    assertOutcomeMatchesJournal(plan, operation.journal, { outcome, node });
    await store.append(plan.id, { event: 'closed', at: new Date().toISOString(), outcome, by });
    await deleteUnneededFiles(operations, operation, outcome);
    operations.outcomes.emit(outcome);
  });
}

/**
 * Closes an operation that continued without this fenced node, so that it doesn't block future operations here.
 * @param fencedBy the ID of the operation that fenced this node.
 */
export async function closeOperationOnFencedNode(operations: NodeOperationContext, fencedBy: string): Promise<void> {
  const { node, store, runner, dependencies } = operations;
  const operation = await store.open();
  if (operation === undefined) return;
  const { id, kind, createdAt } = operation.plan;
  const fencedAt = dependencies.fences.ownFences().find(({ operation }) => operation === fencedBy)?.at ?? '';
  const isEarlierRepair = ['restore', 'recover'].includes(kind) && createdAt < fencedAt;
  if (id === fencedBy ? hasRestoredFence(operation, node) : !isEarlierRepair) return;
  const closedBy = `the fence of ${fencedBy}`;
  await runner.queue.run(async () => {
    await store.append(id, { event: 'closed', at: new Date().toISOString(), outcome: 'abandoned', by: closedBy });
    // Re-read the journal: a step may have run while this was queued.
    await deleteUnneededFiles(operations, await store.read(id), 'abandoned');
  });
}

/** Refuses an outcome that contradicts this node's journal, since it would hide a half-finished operation. */
function assertOutcomeMatchesJournal(
  plan: Plan,
  journal: readonly JournalRecord[],
  { outcome, node }: { readonly outcome: OperationOutcome; readonly node: string },
): void {
  const { steps: stepStates, touched } = operationStateOf(plan, new Map([[node, journal]]));
  const ownSteps = allSteps(plan).filter((step) => step.node === node);
  const areAllStepsIn = (...states: StepState[]) =>
    ownSteps.every(({ id }) => states.includes(stepStates.get(id) ?? 'open'));
  const isAllowed = {
    done: areAllStepsIn('done'),
    withdrawn: !touched,
    'rolled-back': areAllStepsIn('open', 'undone'),
    abandoned: true,
  }[outcome];
  if (isAllowed) return;
  throw refusalFailure({
    reason: 'operation-half-way',
    what: `operation ${plan.id} cannot be marked as ${outcome} on this node`,
    node,
    why: ownSteps.map(({ id }) => `${id} ${stepStates.get(id) ?? 'open'}`).join(', '),
    next: advise`$ kubectl etcd operation show ${plan.id}; then resume, roll back or abandon the operation`,
  });
}

/** Deletes the files that a closed operation no longer needs. */
async function deleteUnneededFiles(
  { node, root, store, dependencies }: NodeOperationContext,
  { plan, journal }: StoredOperation,
  outcome: OperationOutcome,
): Promise<void> {
  const ownSteps = allSteps(plan).filter((step) => step.node === node);
  const files = ownSteps.flatMap(({ does }) => {
    if (does.kind === 'receive') return [does.file, `${does.file}.part`, databasePatchPath(does.file)];
    if (does.kind !== 'safeguard') return [];
    // Delete partial snapshots, which are useless. A withdrawn operation changed nothing, so its safety snapshot can go
    // too.
    const completeFiles = safetySnapshotNames(does.file);
    return [
      postponedPathOf(does.file),
      ...completeFiles.map((file) => `${file}.part`),
      ...(outcome === 'withdrawn' ? completeFiles : []),
    ];
  });
  await store.dropFiles(plan.id, [...files, coordinatorClaimFileName]);
  const joinStep = ownSteps.map(({ does }) => does).find((does) => does.kind === 'kubeadm-join');
  if (joinStep !== undefined) {
    const { stateDirectory } = dependencies.configuration;
    await closeJoin(joinStep, { root, stateDirectory, folder: store.folderOf(plan.id), operation: plan.id });
    return;
  }
  if (outcome !== 'abandoned') return;
  // If the operation copied a CA key here but never used it, delete the key, because nobody would know that it is here.
  // A key that was used stays, and appears in `kept list`.
  const { steps: stepStates } = operationStateOf(plan, new Map([[node, journal]]));
  if (ownSteps.some(({ id, does }) => does.kind === 'issue-certificates' && stepStates.get(id) === 'done')) return;
  await deleteCopiedCaFiles({ root, folder: store.folderOf(plan.id) }).catch((error: unknown) =>
    dependencies.log(`${plan.id}: its CA stays here: ${messageOf(error)}`),
  );
}

/**
 * Whether a rollback has restored the fence that the operation lifted. The operation must then stay open until
 * everything is undone.
 */
function hasRestoredFence({ plan, journal }: StoredOperation, ownNode: string): boolean {
  const { steps: stepStates } = operationStateOf(plan, new Map([[ownNode, journal]]));
  return allSteps(plan).some(
    ({ id, node, does }) =>
      node === ownNode && does.kind === 'lift-fence' && ['undoing', 'undone'].includes(stepStates.get(id) ?? 'open'),
  );
}
