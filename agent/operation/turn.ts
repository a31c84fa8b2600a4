import { advise, refusalFailure } from '../../core/failure.ts';
import type { SetRunDirectionRequest } from '../../core/operation/messages.ts';
import { operationStateOf } from '../../core/operation/state.ts';
import type { NodeOperationService } from './operations.ts';
import { alreadyClosedRefusal } from './store.ts';

/**
 * Switches an operation to rolling back, or forward again, once the running step has ended.
 * @throws {Failure} `operation-closed`; `already-served`; `being-rolled-back`.
 */
export async function switchRollbackOrForward(
  { node, store, runner }: NodeOperationService,
  id: string,
  { way, by, force }: SetRunDirectionRequest,
): Promise<void> {
  await runner.queue.run(async () => {
    const { plan, closed, journal } = await store.read(id);
    if (closed) throw alreadyClosedRefusal(id, node);
    const { served } = operationStateOf(plan, new Map([[node, journal]]));
    if (way === 'back' && served && force !== true)
      throw refusalFailure({
        reason: 'already-served',
        what: `cannot roll back operation ${id}: it has continued on this node in the meantime, and clients may already have used the new data`,
        node,
        next: advise`$ kubectl etcd operation show ${id}`,
      });
    const undone = journal.some(({ event }) => ['undoing', 'undone', 'undo-failed'].includes(event));
    if (way === 'on' && undone)
      throw refusalFailure({
        reason: 'being-rolled-back',
        what: `operation ${id} is being rolled back on this node`,
        node,
        next: advise`continue the rollback: $ kubectl etcd operation rollback ${id}`,
      });
    await store.append(id, { event: 'turned', way, at: new Date().toISOString(), by });
  });
}
