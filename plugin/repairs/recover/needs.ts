/** What the nodes need for a recovery, by either method. */
import type { Failure } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { runPreflightChecks, buildPreflightRequests } from '../../operation/needs.ts';
import { planRestore } from '../restore/plan-restore.ts';
import type { RecoveryInput } from './refusals.ts';

/** Leaves out the nodes that could not rejoin, so that they don't block the recovery. */
export async function excludeUnreadyNodes(
  recovery: RecoveryInput,
  {
    connection,
    plan,
    signal,
  }: { readonly connection: ClusterConnection; readonly plan: Plan; readonly signal: AbortSignal },
): Promise<RecoveryInput> {
  const ofOthers = [...buildPreflightRequests(plan)].filter(([node]) => node !== recovery.survivor.name);
  const { unmet } = await runPreflightChecks(connection, new Map(ofOthers), signal);
  const held = new Map<string, readonly Failure[]>(recovery.held);
  for (const [node, failures] of Map.groupBy(unmet, (failure) => failure.node ?? ''))
    held.set(node, [...(held.get(node) ?? []), ...failures]);
  return { ...recovery, held };
}

/**
 * Approximates the restore that follows once the survivor's data is saved. Used only to compute needs; it must never
 * run.
 */
export function estimateRestorePlan(
  { survivor, others, held }: RecoveryInput,
  cluster: ClusterConnection['cluster'],
): Plan {
  // A stopped member's database has no known size yet; the restore itself checks again.
  const { dbSizeBytes = 0, errors = [] } = survivor.nodeState.status ?? {};
  const isOverQuota = errors.some((error) => error.includes('NOSPACE'));
  return planRestore({
    id: 'r-check',
    now: new Date(),
    by: '',
    cluster,
    nodes: [survivor, ...others.filter(({ name }) => !held.has(name))],
    leftOut: [],
    first: survivor.name,
    bump: undefined,
    restartKubelets: false,
    aftermath: [],
    snapshot: {
      file: '',
      sizeBytes: dbSizeBytes,
      sha256: '',
      withoutChecksum: false,
      revision: survivor.raft.revision,
      liveKeys: 0,
      alarms: isOverQuota ? [{ memberId: survivor.raft.memberId, alarm: 'NOSPACE' }] : [],
      clusterUid: undefined,
      etcdVersion: undefined,
      manifest: undefined,
      authEnabled: false,
      hasAgents: false,
      encryption: [],
      webhooks: [],
      tokenHashes: [],
    },
  });
}
