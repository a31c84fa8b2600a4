import { advise, messageOf, refusalFailure } from '../../core/failure.ts';
import type { JournalRecord, OperationOutcome } from '../../core/operation/journal.ts';
import type { StoredOperation } from '../../core/operation/messages.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import { operationStateOf, type StepState } from '../../core/operation/state.ts';
import { coordinatorClaimFileName } from './coordinator/claims.ts';
import type { NodeOperationContext } from './node-operations.ts';
import { databasePatchPath } from './sharing.ts';
import { deleteCopiedCaFiles } from './steps/fetch-authority.ts';
import { alreadyClosedRefusal } from './store.ts';

/** Closes an operation. Its files stay on disk, except the uploaded snapshot, which can be sent again. */
export async function closeOperation(
  operations: NodeOperationContext,
  plan: Plan,
  { outcome, by }: { readonly outcome: OperationOutcome; readonly by: string },
): Promise<void> {
  const { node, store, runner } = operations;
  if (runner.isBusy)
    throw refusalFailure({
      reason: 'step-running',
      what: `a step of ${plan.id} is running`,
      node,
      next: advise`$ kubectl etcd operation show ${plan.id}; close the operation once the step has ended`,
    });
  // Any step requested from now on queues behind this, and finds the operation closed.
  await runner.queue.run(async () => {
    const kept = await store.read(plan.id);
    if (kept.closed) throw alreadyClosedRefusal(plan.id, node);
    assertMayEnd(plan, kept.journal, { outcome, node });
    await store.append(plan.id, { event: 'closed', at: new Date().toISOString(), outcome, by });
    await clear(operations, kept, outcome);
    operations.outcomes.emit(outcome);
  });
}

/**
 * Closes an operation that continued without this node, so that it doesn't block the next one.
 * @param fencedBy the operation that fenced this node.
 */
export async function closeOperationOnFencedNode(operations: NodeOperationContext, fencedBy: string): Promise<void> {
  const { node, store, runner, parts } = operations;
  const kept = await store.open();
  if (kept === undefined) return;
  const { id, kind, createdAt } = kept.plan;
  const fencedAt = parts.fences.own().find(({ operation }) => operation === fencedBy)?.at ?? '';
  const isEarlier = ['restore', 'recover'].includes(kind) && createdAt < fencedAt;
  if (id === fencedBy ? fencesAgain(kept, node) : !isEarlier) return;
  const by = `the fence of ${fencedBy}`;
  await runner.queue.run(async () => {
    await store.append(id, { event: 'closed', at: new Date().toISOString(), outcome: 'abandoned', by });
    // Re-read the journal: a step may have run while this was queued.
    await clear(operations, await store.read(id), 'abandoned');
  });
}

/** Refuses an outcome that contradicts this node's journal, since it would hide a half-finished operation. */
function assertMayEnd(
  plan: Plan,
  journal: readonly JournalRecord[],
  { outcome, node }: { readonly outcome: OperationOutcome; readonly node: string },
): void {
  const { steps, touched } = operationStateOf(plan, new Map([[node, journal]]));
  const own = allSteps(plan).filter((step) => step.node === node);
  const all = (...wanted: StepState[]) => own.every(({ id }) => wanted.includes(steps.get(id) ?? 'open'));
  const may = { done: all('done'), withdrawn: !touched, 'rolled-back': all('open', 'undone'), abandoned: true }[
    outcome
  ];
  if (may) return;
  throw refusalFailure({
    reason: 'operation-half-way',
    what: `operation ${plan.id} cannot be marked as ${outcome} on this node`,
    node,
    why: own.map(({ id }) => `${id} ${steps.get(id) ?? 'open'}`).join(', '),
    next: advise`$ kubectl etcd operation show ${plan.id}; then resume, roll back or abandon the operation`,
  });
}

/** Deletes the files that a closed operation no longer needs. */
async function clear(
  { node, root, store, parts }: NodeOperationContext,
  { plan, journal }: StoredOperation,
  outcome: OperationOutcome,
): Promise<void> {
  const own = allSteps(plan).filter((step) => step.node === node);
  const files = own.flatMap(({ does }) => {
    if (does.kind === 'receive') return [does.file, `${does.file}.part`, databasePatchPath(does.file)];
    if (does.kind !== 'safeguard') return [];
    // Delete partial snapshots, which are useless. A withdrawn operation changed nothing, so its safety snapshot can go
    // too.
    const whole = [does.file, `${does.file}.copy`, `${does.file}.damaged`];
    return [...whole.map((file) => `${file}.part`), ...(outcome === 'withdrawn' ? whole : [])];
  });
  await store.dropFiles(plan.id, [...files, coordinatorClaimFileName]);
  if (outcome !== 'abandoned') return;
  // Delete a copied CA key that was never used, since nobody would look for it here. A key that was used appears in
  // `kept list`.
  const { steps } = operationStateOf(plan, new Map([[node, journal]]));
  if (own.some(({ id, does }) => does.kind === 'issue-certificates' && steps.get(id) === 'done')) return;
  await deleteCopiedCaFiles({ root, folder: store.folderOf(plan.id) }).catch((thrown: unknown) =>
    parts.say(`${plan.id}: its CA stays here: ${messageOf(thrown)}`),
  );
}

/**
 * Whether a rollback has restored the fence that the operation lifted. The operation must then stay open until
 * everything is undone.
 */
function fencesAgain({ plan, journal }: StoredOperation, own: string): boolean {
  const { steps } = operationStateOf(plan, new Map([[own, journal]]));
  return allSteps(plan).some(
    ({ id, node, does }) =>
      node === own && does.kind === 'lift-fence' && ['undoing', 'undone'].includes(steps.get(id) ?? 'open'),
  );
}
