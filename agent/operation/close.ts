import { messageOf, refusal } from '../../core/failure.ts';
import type { JournalRecord, Outcome } from '../../core/operation/journal.ts';
import type { KeptOperation } from '../../core/operation/messages.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import { stateOf, type StepState } from '../../core/operation/state.ts';
import type { NodeOperations } from './node-operations.ts';
import { deleteBroughtAuthorities } from './steps/fetch-authority.ts';
import { alreadyClosed } from './store.ts';

/** What it leaves on the disk stays, but for what can be had again: the snapshot that was sent here. */
export async function closeOperation(
  operations: NodeOperations,
  plan: Plan,
  { outcome, by }: { readonly outcome: Outcome; readonly by: string },
): Promise<void> {
  const { node, store, runner } = operations;
  if (runner.isBusy)
    throw refusal({
      reason: 'step-running',
      what: `a step of ${plan.id} is running`,
      node,
      next: `kubectl etcd operation show ${plan.id}; close it once the step has ended`,
    });
  // A step that is asked for from here on comes after this, and finds it closed.
  await runner.queue.run(async () => {
    const kept = await store.read(plan.id);
    if (kept.closed) throw alreadyClosed(plan.id, node);
    assertMayEnd(plan, kept.journal, { outcome, node });
    await store.append(plan.id, { event: 'closed', at: new Date().toISOString(), outcome, by });
    await clear(operations, kept, outcome);
  });
}

/** Closes an operation that the others have continued without this node, so that it does not block the next one. @param fencedBy the one that did. */
export async function leaveOperation(operations: NodeOperations, fencedBy: string): Promise<void> {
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
    // What a step has done while this waited counts as well.
    await clear(operations, await store.read(id), 'abandoned');
  });
}

/** An outcome that this node's own journal does not bear out would hide that it is stopped half-way. */
function assertMayEnd(
  plan: Plan,
  journal: readonly JournalRecord[],
  { outcome, node }: { readonly outcome: Outcome; readonly node: string },
): void {
  const { steps, touched } = stateOf(plan, new Map([[node, journal]]));
  const own = allSteps(plan).filter((step) => step.node === node);
  const all = (...wanted: StepState[]) => own.every(({ id }) => wanted.includes(steps.get(id) ?? 'open'));
  const may = { done: all('done'), withdrawn: !touched, 'rolled-back': all('open', 'undone'), abandoned: true }[
    outcome
  ];
  if (may) return;
  throw refusal({
    reason: 'operation-half-way',
    what: `operation ${plan.id} cannot be closed as ${outcome} here`,
    node,
    why: own.map(({ id }) => `${id} ${steps.get(id) ?? 'open'}`).join(', '),
    next: `kubectl etcd operation show ${plan.id}; then resume, rollback or abandon it`,
  });
}

/** Deletes what nobody needs of an operation that has ended. */
async function clear(
  { node, root, store, parts }: NodeOperations,
  { plan, journal }: KeptOperation,
  outcome: Outcome,
): Promise<void> {
  const own = allSteps(plan).filter((step) => step.node === node);
  const files = own.flatMap(({ does }) => {
    if (does.kind === 'receive') return [does.file, `${does.file}.part`];
    if (does.kind !== 'safeguard') return [];
    // Where nothing was touched there was nothing to be saved from; half a snapshot is none.
    const whole = [does.file, `${does.file}.copy`, `${does.file}.damaged`];
    return [...whole.map((file) => `${file}.part`), ...(outcome === 'withdrawn' ? whole : [])];
  });
  await store.dropFiles(plan.id, files);
  if (outcome !== 'abandoned') return;
  // A private key that nothing was issued with must not lie where nobody looks for it; one that was used is listed by `kept list`.
  const { steps } = stateOf(plan, new Map([[node, journal]]));
  if (own.some(({ id, does }) => does.kind === 'issue-certificates' && steps.get(id) === 'done')) return;
  await deleteBroughtAuthorities({ root, folder: store.folderOf(plan.id) }).catch((thrown: unknown) =>
    parts.say(`${plan.id}: its CA stays here: ${messageOf(thrown)}`),
  );
}

/** It is being rolled back, and has put up again the fence that it had lifted: it goes on here until all is undone. */
function fencesAgain({ plan, journal }: KeptOperation, own: string): boolean {
  const { steps } = stateOf(plan, new Map([[own, journal]]));
  return allSteps(plan).some(
    ({ id, node, does }) =>
      node === own && does.kind === 'lift-fence' && ['undoing', 'undone'].includes(steps.get(id) ?? 'open'),
  );
}
