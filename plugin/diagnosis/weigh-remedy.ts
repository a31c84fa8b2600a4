/** Works out what a remedy loses, by comparing the data that it sets aside with the data that stays. Pure. */
import { mayShareRaftHistory, isFromNewerCluster, wouldOverwrite } from '../../core/cluster-view/compare-data.ts';
import {
  describeAlteredValues,
  listMemberDataCopies,
  writesMissingFromCluster,
  findNodeObservation,
  findUnreplicatedWrites,
  staleAdvertisedUrls,
  mayHaveUnmountedData,
} from '../../core/cluster-view/hazards.ts';
import { memberGroupOfNode, isClusterAmbiguous } from '../../core/cluster-view/view.ts';
import { anyMemberId, type NodeAssumption } from '../../core/operation/plan.ts';
import { deriveClusterFacts, reachableNodes, type Inspection, type ReachableNode } from '../inspect/facts.ts';
import { bestNodeToSalvage, chooseSurvivor } from '../plans/recover/survivors.ts';
import { findMovedMemberDirectories } from './keep-copy.ts';
import { isConfigRejectedByEtcd } from './log-hints.ts';
import { describeRecoveryLoss, unfencedNodeStates } from './new-cluster.ts';
import { findPreviousClusterEvidence } from './older-cluster.ts';
import type { Remedy } from './remedy.ts';
import { wouldCopyDoubtfulData } from './rules/same-data.ts';

/** Whether the remedy stops every member, and starts a new cluster from one copy of the data. */
export function recreatesCluster(remedy: Remedy, inspection: Inspection): boolean {
  const { quorum } = deriveClusterFacts(inspection);
  return (
    ['recover', 'salvage', 'restore'].includes(remedy.kind) ||
    (remedy.kind === 'readdress' && quorum !== 'kept' && inspection.nodes.length > 1)
  );
}

/** The remedy with all that it loses. Empty if a person must decide or act first. */
export function assessRemedyDataLoss(remedy: Remedy, inspection: Inspection): Remedy[] {
  const { view, answering } = deriveClusterFacts(inspection);
  const givesNewData = ({ name }: ReachableNode) =>
    recreatesCluster(remedy, inspection) || (remedy.kind === 'rejoin' && remedy.node === name);
  // The operation would get stuck at the start of etcd, when it is too late to roll back.
  if (reachableNodes(inspection).some((node) => givesNewData(node) && isConfigRejectedByEtcd(node))) return [];
  const isBlind = reachableNodes(inspection).some(
    ({ details, noData }) => noData !== undefined && details.etcd !== undefined,
  );
  if (isBlind && remedy.loses === undefined && (recreatesCluster(remedy, inspection) || remedy.kind === 'rejoin'))
    return assessRemedyDataLoss(
      { ...remedy, loses: 'any writes that are only in data that could not be checked' },
      inspection,
    );
  if (recreatesCluster(remedy, inspection)) {
    const isBlocked = reachableNodes(inspection).some(
      ({ name, data }) => mayHaveUnmountedData(data) || staleAdvertisedUrls(name, view) !== undefined,
    );
    return isBlocked || isClusterAmbiguous(view) ? [] : [withLosses(remedy, lostByBuilding(remedy, inspection))];
  }
  if (remedy.kind !== 'rejoin') return [remedy];
  const { flags, lost } = requiredJoinFlags(remedy.node, inspection);
  // A member that still has the flag would leave the new one behind at its next start.
  const isForced = answering.some(({ details }) => details.etcd?.initial?.forcesNewCluster);
  const isUnmounted = mayHaveUnmountedData(findNodeObservation(remedy.node, view)?.data);
  if (lost?.isAhead === true || isForced || isUnmounted || mayJoinWrongData(remedy.node, inspection)) return [];
  return [withLosses({ ...remedy, ...flags }, lost === undefined ? [] : [lost.text])];
}

/** Whether this `member rejoin` or `member add` must wait until the user has chosen the right data. */
export function mayJoinWrongData(node: string, inspection: Inspection): boolean {
  return findPreviousClusterEvidence(inspection).length > 0 || wouldCopyDoubtfulData(node, inspection);
}

/** Adds the flags that `member rejoin` or `member add` needs in this cluster, and finds what it would lose. */
export function requiredJoinFlags(node: string, inspection: Inspection) {
  const { view } = deriveClusterFacts(inspection);
  const lost = writesMissingFromCluster(node, view);
  const apart =
    view.verdict === 'found' ? view.others.flatMap(({ nodes }) => nodes).filter((each) => each !== node) : [];
  return { flags: { ...(apart.length > 0 && { wiped: apart }), ...(lost && { allowDataLoss: true as const }) }, lost };
}

function withLosses(remedy: Remedy, losses: readonly string[]): Remedy {
  return losses.length === 0 ? remedy : { ...remedy, loses: [remedy.loses ?? [], losses].flat().join(', and ') };
}

function lostByBuilding(remedy: Remedy, inspection: Inspection): string[] {
  const command = remedy.kind;
  // These already announce the loss of everything that their file lacks.
  if (command === 'restore' || 'source' in remedy) return [];
  const states = unfencedNodeStates(inspection);
  const source =
    'node' in remedy
      ? remedy.node
      : command === 'salvage'
        ? bestNodeToSalvage(states)?.node
        : chooseSurvivor(states, undefined).survivor?.node;
  const outlined = inspection.nodes.filter(({ data }) => data !== undefined).map(({ name }) => name);
  const { view } = deriveClusterFacts(inspection);
  const copies = listMemberDataCopies(view).filter(({ node }) => outlined.includes(node));
  const kept = copies.filter(({ node }) => node === source);
  // A salvage fills its gaps from the other members, and reports what it can't read. It can't merge two histories.
  const { holders = [] } = command === 'salvage' ? (memberGroupOfNode(source ?? '', view) ?? {}) : {};
  const others = [
    ...copies.filter((copy) => !holders.includes(copy.node) || kept.some((each) => wouldOverwrite(each, copy))),
    ...findMovedMemberDirectories(inspection).filter((copy) =>
      kept.some((each) => mayShareRaftHistory(copy, each) || isFromNewerCluster(each, copy)),
    ),
  ];
  const unseen = command === 'readdress' ? describeRecoveryLoss(inspection) : undefined;
  return [
    ...(unseen === undefined ? [] : [unseen]),
    ...(command === 'salvage'
      ? []
      : kept.flatMap((copy) => describeAlteredValues(copy) ?? []).map((text) => `the original content of ${text}`)),
    ...others
      .filter(({ newestRevision }) => newestRevision > 1)
      .flatMap((copy) => findUnreplicatedWrites(copy, kept)?.text ?? []),
  ];
}

/** The members that a remedy stops were down when it was chosen, and must still be down when it begins. */
export function remedyAssumptions(remedy: Remedy, inspection: Inspection): NodeAssumption[] {
  const stops = (node: string) =>
    ((remedy.kind === 'rejoin' || remedy.kind === 'start') && remedy.node === node) ||
    (recreatesCluster(remedy, inspection) && deriveClusterFacts(inspection).quorum !== 'kept');
  return reachableNodes(inspection)
    .filter(
      ({ name, details }) =>
        stops(name) && details.etcd !== undefined && (details.member?.status.leader ?? '0') === '0',
    )
    .map(({ name }) => ({ node: name, assumes: { that: 'no-quorum', memberId: anyMemberId } }));
}
