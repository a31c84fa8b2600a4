import { Failure } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { fetchAllOperations } from '../../operation/session.ts';

/** The plans of the completed `readdress` operations. A worker may have missed any of them. */
export async function completedReaddressPlans(connection: ClusterConnection, signal: AbortSignal): Promise<Plan[]> {
  const plans = [...(await fetchAllOperations(connection, signal)).values()]
    .flatMap((kept) => (kept instanceof Failure ? [] : kept))
    .filter(({ journal }) => journal.some((record) => record.event === 'closed' && record.outcome === 'done'))
    .flatMap(({ plan }) => (plan.kind === 'readdress' ? [[plan.id, plan] as const] : []));
  return [...new Map(plans).values()];
}
