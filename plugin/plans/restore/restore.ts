/** Entry point for planning a restore. */
export { chooseRestoreRevisionBump } from './bump.ts';
export { collectUnverifiedMemberLists } from './member-hints.ts';
export { missingApiServerWarnings } from './no-api-server.ts';
export { planRestore, type RestorePlanInput } from './plan-restore.ts';
export { stepsOnEachNode, workloadsWithStashPaths, type RestorableNode } from './ready-node.ts';
export { restoreWarnings, uncomparedDataWarnings } from './risks.ts';
export {
  snapshotOriginWarning,
  needsClusterIdentifiers,
  identifySnapshotCluster,
  type SnapshotClusterMatch,
} from './whose-snapshot.ts';
