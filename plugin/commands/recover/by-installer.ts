import { chooseSurvivor } from '../../cluster/survivors/choose-survivor.ts';
import { newerSnapshotRefusals } from '../../cluster/survivors/newer-snapshot.ts';
import { dataBeingWrittenRefusals } from '../../cluster/survivors/unread.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { handOverToInstaller } from '../../distributions/hand-over.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { quorumExistsRefusals, type RecoveryRequest, type RecoveryInspection } from '../../repairs/recover/refusals.ts';
import { selectNodes } from '../../repairs/restore/left-out.ts';
import { combineRefusals } from '../../safety/refusals.ts';

/**
 * If an installer manages etcd, shows the installer's recovery commands. Does so only if quorum is lost, because they
 * are as destructive as ours.
 * @throws {Failure} exit code 5 if an installer manages etcd.
 */
export async function showInstallerRecoveryGuide(
  { from, dead, ignoreSnapshots = false }: RecoveryRequest,
  inspection: RecoveryInspection,
  parts: {
    readonly connection: ClusterConnection;
    readonly flags: { readonly dryRun?: boolean; readonly output?: string };
    readonly context: CommandContext;
  },
): Promise<void> {
  const { known, nodeStates, unreached, live, snapshots, now } = inspection;
  if (detectEtcdInstaller(nodeStates.map(({ etcd }) => etcd)) === undefined) return;
  const here = nodeStates.filter(({ node, noEtcd }) => noEtcd === undefined && !dead.includes(node));
  const part = selectNodes({ nodes: here.map(({ node }) => node), dead }, { known, nodeStates, live });
  const { survivor, refusals } = chooseSurvivor(here, from, unreached);
  const reasons = [
    ...quorumExistsRefusals(survivor, inspection),
    ...part.refusals,
    ...here.flatMap(dataBeingWrittenRefusals),
    ...refusals,
    ...(survivor === undefined || ignoreSnapshots ? [] : newerSnapshotRefusals(survivor, snapshots, now, dead)),
  ];
  if (reasons.length > 0) throw combineRefusals('the recovery cannot start', reasons);
  if (survivor === undefined) return;
  const handedOver = await handOverToInstaller({ does: 'recover', from: survivor.node }, { ...parts, nodeStates });
  if (handedOver !== undefined) throw handedOver;
}
