/** Asks the guards what a remedy loses, and whether `doctor --fix` may run it. Pure. */
import { isClusterAmbiguous } from '../../core/cluster-view/view.ts';
import type { NodeAssumption } from '../../core/operation/plan.ts';
import { reachableNodes, snapshotSourceNodes, type Cluster, partialStates } from '../cluster/cluster.ts';
import { chooseSurvivor } from '../cluster/survivors/choose-survivor.ts';
import { bestNodeToSalvage } from '../cluster/survivors/surviving-log.ts';
import { stillDownAssumptions } from '../operation/assumptions.ts';
import { type Effect, expectedEffects } from '../safety/effects.ts';
import { objectionsTo } from '../safety/review.ts';
import { describeRecoveryLoss, unfencedNodeStates } from './new-cluster.ts';
import { findPreviousClusterEvidence } from './older-cluster.ts';
import type { Remedy } from './remedy.ts';
import type { Repair } from '../repairs/repair.ts';
import { wouldCopyDoubtfulData } from './rules/same-data.ts';

/** Whether the remedy stops every member, and starts a new cluster from one copy of the data. */
export function recreatesCluster(remedy: Repair, inspection: Cluster): boolean {
  const { quorum } = inspection;
  return (
    ['recover', 'salvage', 'restore'].includes(remedy.kind) ||
    (remedy.kind === 'readdress' && quorum !== 'kept' && inspection.nodes.length > 1)
  );
}

/** The remedy with all that it loses. Empty if a person must decide or act first. */
export function assessRemedyDataLoss(remedy: Remedy, inspection: Cluster): Remedy[] {
  const objections = objectionsTo(effectsOfRepair(remedy, inspection), inspection);
  if (objections.some(({ level }) => level !== 'warn') || needsChoiceOfData(remedy, inspection)) return [];
  const found = objections.flatMap((each) => (each.level === 'warn' ? (each.loses ?? []) : []));
  const isRecovery = remedy.kind === 'readdress' && recreatesCluster(remedy, inspection);
  const losses = [remedy.loses, isRecovery && describeRecoveryLoss(inspection), ...found].filter(Boolean);
  const flags = remedy.kind === 'rejoin' && joinFlags(remedy.node, found.length > 0, inspection);
  return [{ ...remedy, ...flags, ...(losses.length > 0 && { loses: losses.join(', and ') }) }];
}

/** What the repair's plan will do to the data. The dry run of its command reviews the rest. */
export function effectsOfRepair(repair: Repair, inspection: Cluster): Effect[] {
  if (repair.kind === 'rejoin' || repair.kind === 'add') {
    const own = [repair.node];
    const others = snapshotSourceNodes(inspection).filter((node) => node !== repair.node);
    const through = others.slice(0, 1);
    return expectedEffects({
      'discard-data': own,
      'replace-data': own,
      'change-members': through,
      'copy-from': through,
    });
  }
  if (!recreatesCluster(repair, inspection)) return [];
  const nodes = reachableNodes(inspection).filter(({ details }) => details.fencedBy === undefined);
  const replaced = expectedEffects({ 'replace-data': nodes.map(({ name }) => name) });
  // These already announce the loss of everything that their file lacks.
  if (repair.kind === 'restore' || 'source' in repair) return replaced;
  const states = unfencedNodeStates(inspection);
  const best = repair.kind === 'salvage' ? bestNodeToSalvage(states) : chooseSurvivor(states, undefined).survivor;
  const node = 'node' in repair ? repair.node : best?.node;
  if (node === undefined) return replaced;
  return [...replaced, { does: repair.kind === 'salvage' ? 'salvage-from' : 'recover-from', node }];
}

/** Whether the user must first say which data is right. Typing the command is how they say it. */
export function needsChoiceOfData(repair: Repair, inspection: Cluster): boolean {
  if (repair.kind === 'rejoin' || repair.kind === 'add')
    return findPreviousClusterEvidence(inspection).length > 0 || wouldCopyDoubtfulData(repair.node, inspection);
  return recreatesCluster(repair, inspection) && isClusterAmbiguous(inspection.view);
}

/** The flags that `member rejoin` or `member add` needs in this cluster. */
export function joinFlags(node: string, losesData: boolean, inspection: Cluster) {
  const { verdict, others } = inspection.view;
  const wiped = verdict === 'found' ? others.flatMap(({ nodes }) => nodes).filter((each) => each !== node) : [];
  return { ...(wiped.length > 0 && { wiped }), ...(losesData && { allowDataLoss: true as const }) };
}

/** The members that a remedy stops were down when it was chosen, and must still be down when it begins. */
export function remedyAssumptions(remedy: Remedy, inspection: Cluster): NodeAssumption[] {
  const stops = (node: string) =>
    ((remedy.kind === 'rejoin' || remedy.kind === 'start') && remedy.node === node) ||
    (recreatesCluster(remedy, inspection) && inspection.quorum !== 'kept');
  return stillDownAssumptions(partialStates(inspection).filter(({ node }) => stops(node)));
}
