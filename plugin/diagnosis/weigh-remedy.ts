/** Asks the guards what a remedy loses, and whether `doctor --fix` may run it. Pure. */
import { mayHaveUnmountedData } from '../../core/cluster/view/hazards.ts';
import { isClusterAmbiguous } from '../../core/cluster/view/view.ts';
import type { NodeAssumption } from '../../core/cluster/operation/plan.ts';
import { snapshotSourceNodes, type Cluster, partialStates } from '../cluster/cluster.ts';
import { chooseSurvivor } from '../cluster/survivors/choose-survivor.ts';
import { stillDownAssumptions } from '../operation/assumptions.ts';
import { type Effect, expectedEffects } from '../safety/effects.ts';
import { objectionsTo } from '../safety/review.ts';
import { describeRecoveryLoss, unfencedNodeStates } from './new-cluster.ts';
import { findPreviousClusterEvidence } from './older-cluster.ts';
import type { Remedy } from './remedy.ts';
import type { Repair } from '../repairs/repair.ts';
import { wouldCopyDoubtfulData } from './rules/same-data.ts';

/** Whether the remedy stops every member, and starts a new cluster from one copy of the data. */
export function recreatesCluster(remedy: Repair, cluster: Cluster): boolean {
  const { quorum } = cluster;
  return (
    ['recover', 'salvage', 'restore', 'rebuild'].includes(remedy.kind) ||
    (remedy.kind === 'readdress' && quorum !== 'kept' && cluster.nodes.length > 1)
  );
}

/** Whether the repair can succeed only if etcd starts on this node, with the settings that it has there. */
export function needsEtcdToStartOn(node: string, repair: Repair, cluster: Cluster): boolean {
  if (repair.kind === 'start' || repair.kind === 'rejoin' || repair.kind === 'add' || repair.kind === 'replace') {
    return repair.node === node;
  }
  if (repair.kind === 'recover') {
    return chooseSurvivor(unfencedNodeStates(cluster), repair.node).survivor?.node === node;
  }
  return (repair.kind === 'restore' || repair.kind === 'salvage') && repair.dead?.includes(node) !== true;
}

/**
 * Returns the remedy, with `loses` describing all the data that it would lose. Undefined if a person must decide or act
 * first.
 * @param effects the effects of the remedy's plan. Undefined if the user isn't allowed to plan the remedy.
 */
export function weighRemedy(
  remedy: Remedy,
  effects: readonly Effect[] | undefined,
  cluster: Cluster,
): Remedy | undefined {
  const plannedEffects = effects ?? (remedy.kind === 'rejoin' ? joinEffects(remedy.node, cluster) : []);
  // Ignore starts and defragmentations, which leave the data unchanged. If a guard objects to those, the planner
  // refuses and tells the user why.
  const dataEffects = plannedEffects.filter(
    ({ does: action }) => action !== 'start-on-own-data' && action !== 'defragment',
  );
  const objections = objectionsTo(dataEffects, cluster);
  if (objections.some(({ level }) => level !== 'warn')) return undefined;
  const isNewCluster = recreatesCluster(remedy, cluster);
  // Don't create a new cluster automatically while a node's data disk may be unmounted. The plan would leave that node
  // out, although the disk may hold the best data.
  if (
    isNewCluster &&
    partialStates(cluster).some(({ data, fencedBy }) => fencedBy === undefined && mayHaveUnmountedData(data))
  ) {
    return undefined;
  }
  const losses = [
    remedy.loses,
    remedy.kind === 'readdress' && isNewCluster && describeRecoveryLoss(cluster),
    ...objections.map((objection) => objection.level === 'warn' && objection.loses),
  ].filter(Boolean);
  if (losses.length > 0) return { ...remedy, loses: losses.join(', and ') };
  const isLossUnknown = 'allowDataLoss' in remedy || (isNewCluster && plannedEffects.length === 0);
  return isLossUnknown ? { ...remedy, loses: 'any writes that are only in the data that it sets aside' } : remedy;
}

/**
 * Whether the user must first decide which data is right. Such a repair never runs automatically: the user chooses by
 * running the command.
 */
export function needsChoiceOfData(repair: Repair, cluster: Cluster): boolean {
  if (repair.kind === 'rejoin' || repair.kind === 'add' || repair.kind === 'replace') {
    return findPreviousClusterEvidence(cluster).length > 0 || wouldCopyDoubtfulData(repair.node, cluster);
  }
  return recreatesCluster(repair, cluster) && isClusterAmbiguous(cluster.view);
}

/**
 * The expected effects of joining a node to the cluster. We need them to give advice before the join can be planned, as
 * in "once quorum is back, rejoin cp3".
 */
export function joinEffects(node: string, cluster: Cluster): Effect[] {
  const sourceNodes = snapshotSourceNodes(cluster)
    .filter((name) => name !== node)
    .slice(0, 1);
  return expectedEffects({
    'discard-data': [node],
    'replace-data': [node],
    'change-members': sourceNodes,
    'copy-from': sourceNodes,
  });
}

/** The flags that `member rejoin` or `member add` needs in this cluster. */
export function joinFlags(node: string, cluster: Cluster): { wiped?: string[]; allowDataLoss?: true } {
  const { verdict, others: otherGroups } = cluster.view;
  const wipedNodes =
    verdict === 'found' ? otherGroups.flatMap(({ nodes }) => nodes).filter((name) => name !== node) : [];
  const losesData = objectionsTo(joinEffects(node, cluster), cluster).some((objection) => 'loses' in objection);
  return { ...(wipedNodes.length > 0 && { wiped: wipedNodes }), ...(losesData && { allowDataLoss: true }) };
}

/**
 * The assumptions to check before a remedy begins: the members that it stops were down when the remedy was chosen, and
 * must still be down.
 */
export function remedyAssumptions(remedy: Repair, cluster: Cluster): NodeAssumption[] {
  const isStoppedByRemedy = (node: string) =>
    ((remedy.kind === 'rejoin' || remedy.kind === 'start') && remedy.node === node) ||
    (recreatesCluster(remedy, cluster) && cluster.quorum !== 'kept');
  return stillDownAssumptions(partialStates(cluster).filter(({ node }) => isStoppedByRemedy(node)));
}
