/** Works out what a remedy loses, by comparing the data that it sets aside with the data that stays. Pure. */
import { stepRunsAnyCommand } from '../../core/advice.ts';
import { mayShareRaftHistory, isFromNewerCluster, wouldOverwrite } from '../../core/cluster-view/compare-data.ts';
import {
  describeAlteredValues,
  listMemberDataCopies,
  writesMissingFromCluster,
  findNodeObservation,
  findUnreplicatedWrites,
  type UnreplicatedWrites,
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
    stepRunsAnyCommand(remedy, 'recover', 'salvage', 'restore') ||
    (stepRunsAnyCommand(remedy, 'readdress') && quorum !== 'kept' && inspection.nodes.length > 1)
  );
}

/** The remedy with all that it loses. Empty if a person must decide or act first. */
export function assessRemedyDataLoss(remedy: Remedy, inspection: Inspection): Remedy[] {
  const { view, answering } = deriveClusterFacts(inspection);
  const givesNewData = ({ name }: ReachableNode) =>
    recreatesCluster(remedy, inspection) || stepRunsAnyCommand(remedy, `member rejoin ${name}`);
  // The operation would get stuck at the start of etcd, when it is too late to roll back.
  if (reachableNodes(inspection).some((node) => givesNewData(node) && isConfigRejectedByEtcd(node))) return [];
  const isBlind = reachableNodes(inspection).some(
    ({ details, noData }) => noData !== undefined && details.etcd !== undefined,
  );
  if (
    isBlind &&
    remedy.loses === undefined &&
    (recreatesCluster(remedy, inspection) || stepRunsAnyCommand(remedy, 'member rejoin'))
  )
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
  if (!stepRunsAnyCommand(remedy, 'member rejoin')) return [remedy];
  const { args, lost } = addRequiredJoinFlags(remedy.args, inspection);
  // A member that still has the flag would leave the new one behind at its next start.
  const isForced = answering.some(({ details }) => details.etcd?.initial?.forcesNewCluster);
  const isUnmounted = mayHaveUnmountedData(findNodeObservation(args[2] ?? '', view)?.data);
  if (lost?.isAhead === true || isForced || isUnmounted || mayJoinWrongData(args, inspection)) return [];
  return [withLosses({ ...remedy, args }, lost === undefined ? [] : [lost.text])];
}

/** Whether this `member rejoin` or `member add` must wait until the user has chosen the right data. */
export function mayJoinWrongData([, , node = '']: readonly string[], inspection: Inspection): boolean {
  return findPreviousClusterEvidence(inspection).length > 0 || wouldCopyDoubtfulData(node, inspection);
}

/** Adds the flags that `member rejoin` or `member add` needs in this cluster, and finds what it would lose. */
export function addRequiredJoinFlags(
  args: readonly string[],
  inspection: Inspection,
): { readonly args: readonly string[]; readonly lost: UnreplicatedWrites | undefined } {
  const { view } = deriveClusterFacts(inspection);
  const [, , node = ''] = args;
  const lost = writesMissingFromCluster(node, view);
  const apart =
    view.verdict === 'found' ? view.others.flatMap(({ nodes }) => nodes).filter((each) => each !== node) : [];
  const consent = lost === undefined || args.includes('--allow-data-loss') ? [] : ['--allow-data-loss'];
  return { args: [...args, ...apart.flatMap((each) => ['--wiped', each]), ...consent], lost };
}

function withLosses(remedy: Remedy, losses: readonly string[]): Remedy {
  return losses.length === 0 ? remedy : { ...remedy, loses: [remedy.loses ?? [], losses].flat().join(', and ') };
}

function lostByBuilding({ args }: Remedy, inspection: Inspection): string[] {
  const [command, first = ''] = args;
  // These already announce the loss of everything that their file lacks.
  if (command === 'restore' || first.startsWith('node:')) return [];
  const states = unfencedNodeStates(inspection);
  const source =
    first === '--node'
      ? args[2]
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
    stepRunsAnyCommand(remedy, `member rejoin ${node}`, `member start ${node}`) ||
    (recreatesCluster(remedy, inspection) && deriveClusterFacts(inspection).quorum !== 'kept');
  return reachableNodes(inspection)
    .filter(
      ({ name, details }) =>
        stops(name) && details.etcd !== undefined && (details.member?.status.leader ?? '0') === '0',
    )
    .map(({ name }) => ({ node: name, assumes: { that: 'no-quorum', memberId: anyMemberId } }));
}
