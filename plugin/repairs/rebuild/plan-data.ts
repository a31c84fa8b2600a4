import { clusterOfStates } from '../../cluster/cluster.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { review } from '../../safety/review.ts';
import { chooseRestoreRevisionBump } from '../restore/bump.ts';
import { selectNodes } from '../restore/left-out.ts';
import { requireRestorableNodes } from '../restore/refusals.ts';
import { inspectMachines } from './inspect-machines.ts';
import { planRebuild, type RebuildPlanInput } from './plan-rebuild.ts';
import type { RebuildTarget } from './target.ts';

/** Inspects the machines that were set up, and plans the restore. @throws {Failure} if it can't be planned. */
export async function planDataRestore(
  connection: ClusterConnection,
  {
    signal,
    files,
    ...given
  }: Pick<
    RebuildPlanInput,
    'id' | 'by' | 'snapshot' | 'machines' | 'old' | 'recorded' | 'endpoint' | 'newKeys' | 'isRehearsal'
  > & { readonly files: RebuildTarget['files']; readonly signal: AbortSignal },
): Promise<ReturnType<typeof review>> {
  const { snapshot } = given;
  const { cluster } = connection;
  const target = { ...given, files, cluster: given.recorded };
  const { nodeStates, drafts } = await inspectMachines(connection, {
    target,
    oldVersion: snapshot.etcdVersion,
    signal,
  });
  const part = selectNodes({ nodes: undefined, dead: [] }, { known: connection.nodes, nodeStates });
  const nodes = requireRestorableNodes({
    cluster,
    snapshot,
    nodeStates,
    unreached: new Map(),
    part,
    differentCluster: undefined,
  });
  const { bump } = chooseRestoreRevisionBump('auto', snapshot, nodes, Date.now());
  const plan = planRebuild({
    ...given,
    cluster,
    nodes,
    drafts,
    bump,
    leftOut: [],
    aftermath: [],
    restartKubelets: false,
    now: new Date(),
    first: connection.nodes.map(({ name }) => name).sort()[0] ?? '',
    isBumpChosen: bump !== undefined,
  });
  return review(plan, clusterOfStates(connection.cluster, nodeStates));
}
