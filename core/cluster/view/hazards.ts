/** Checks for ways in which a repair could do harm. Shared by `doctor` and the planners, so that they agree. Pure. */
import type { MemberDataCopy, PeerProbe, NodeData } from '../../base/protocol/node-data.ts';
import {
  hasRemovedMember,
  isDataSubset,
  isFromNewerCluster,
  logStartsFromEmptyCluster,
  mayShareRaftHistory,
  isEmptyCopy,
  wouldOverwrite,
  describeRevision,
} from './compare-data.ts';
import type { NodeDataCopy, MemberGroup } from './member-groups.ts';
import { findCloneSourceNode, nodeOfMember } from './node-of-member.ts';
import type { NodeObservation } from './observation.ts';
import type { ClusterView } from './view.ts';

export function findNodeObservation(node: string, { observations }: ClusterView): NodeObservation | undefined {
  return observations.find((observation) => observation.node === node);
}

/** The members' data on all nodes that aren't fenced, newest first. */
export function listMemberDataCopies({ observations }: ClusterView): NodeDataCopy[] {
  return observations
    .flatMap(({ node, data }) => (data?.own === undefined ? [] : { ...data.own, node }))
    .sort((a, b) => b.newestRevision - a.newestRevision);
}

/** The data of the group's members that follow a leader. */
export function dataOfServingMembers(view: ClusterView, group: MemberGroup | undefined = view.cluster): NodeDataCopy[] {
  return (group?.nodes ?? [])
    .flatMap((node): NodeDataCopy[] => {
      const { etcd, data } = findNodeObservation(node, view) ?? {};
      if (etcd?.state !== 'answering' || etcd.status.leader === '0' || data?.writes === 'dropped') return [];
      // If the disk wasn't read, use the status that the member reports.
      const {
        clusterId,
        memberId,
        status: { revision, raftTerm: term, raftIndex: index },
      } = etcd;
      const reportedCopy = {
        folder: '',
        clusterId,
        memberId,
        removed: [],
        revision,
        newestRevision: revision,
        lastEntry: { term, index },
      };
      const copy = { ...reportedCopy, ...data?.own, node };
      return [
        {
          ...copy,
          revision: Math.max(revision, copy.revision ?? 0),
          newestRevision: Math.max(revision, copy.newestRevision),
        },
      ];
    })
    .sort((a, b) => b.newestRevision - a.newestRevision);
}

/** Writes that would be lost if a node's data were discarded. */
export interface UnreplicatedWrites {
  readonly copy: NodeDataCopy;
  /**
   * True if the copies that will be kept have lost these writes. False if the node accepted the writes after leaving
   * the cluster.
   */
  readonly isAhead: boolean;
  /** False if the files don't show enough to tell whether these writes exist. */
  readonly isProven: boolean;
  /** A description of the writes, for use in messages. */
  readonly text: string;
}

/**
 * Finds writes in `copy` that are missing from the copies that will be kept.
 * @returns undefined if discarding `copy` provably loses nothing.
 */
export function findUnreplicatedWrites(
  copy: NodeDataCopy,
  keptCopies: readonly NodeDataCopy[],
): UnreplicatedWrites | undefined {
  const [newestCopy] = keptCopies;
  const { index = 0 } = copy.log?.lastCommittedWrite ?? {};
  const logStartsEarlyEnough = ({ log }: NodeDataCopy) => index >= (log?.from ?? Infinity);
  // If one log proves that the write is missing, ignore logs that don't go back far enough to tell.
  const isProvenMissing = keptCopies.some((keptCopy) => wouldOverwrite(keptCopy, copy));
  const hasAllWrites = (keptCopy: NodeDataCopy) =>
    (keptCopy.node === copy.node && keptCopy.folder === copy.folder) ||
    (isDataSubset(copy, keptCopy) && (logStartsEarlyEnough(keptCopy) || !isProvenMissing));
  if (newestCopy === undefined || keptCopies.some(hasAllWrites)) return undefined;
  const { node, folder, newestRevision, members = [] } = copy;
  if (copy.revision === undefined && (copy.lastEntry?.index ?? 0) === 0) {
    return { copy, isAhead: false, isProven: false, text: `any writes that only the unreadable files on ${node} have` };
  }
  // If the member ran alone, its extra writes were never part of the cluster. If it needed other members for quorum,
  // they must have acknowledged those writes too.
  const ranAlone = members.filter(({ id }) => !copy.removed.includes(id)).length <= 1;
  // If the first node is wiped, it starts a new cluster with the old IDs, and may then receive the real leader's
  // entries on top of its own. Its log then differs even though the cluster has lost nothing.
  const mayBeRebootstrapped =
    logStartsFromEmptyCluster(copy) && logStartsFromEmptyCluster(newestCopy) && copy.uid === newestCopy.uid;
  const isMissing = mayShareRaftHistory(copy, newestCopy)
    ? isProvenMissing || keptCopies.some(logStartsEarlyEnough)
    : index > 0 && !mayBeRebootstrapped;
  const isAhead =
    isFromNewerCluster(newestCopy, copy) ||
    (!isFromNewerCluster(copy, newestCopy) && (newestRevision > newestCopy.newestRevision || (!ranAlone && isMissing)));
  return {
    copy,
    isAhead,
    isProven: isAhead || isMissing || (ranAlone && index > (copy.log?.forcedAt ?? 0)),
    text: `the writes that only ${node} has (${folder} is at ${describeRevision(copy)}, and ${newestCopy.node} at ${describeRevision(newestCopy).replace('revision ', '')})`,
  };
}

/**
 * Describes the values that are corrupt on this node's disk, for use in messages. A cluster rebuilt from this data
 * would keep them, unless the data is salvaged first.
 */
export function describeAlteredValues({ node, alteredCount = 0 }: NodeDataCopy): string | undefined {
  if (alteredCount === 0) return undefined;
  return `${alteredCount} corrupt ${alteredCount === 1 ? 'value' : 'values'} in the database on ${node}`;
}

/** The writes on a node that the running members lack. */
export function writesMissingFromCluster(
  node: string,
  view: ClusterView,
  group?: MemberGroup,
): UnreplicatedWrites | undefined {
  const copy = listMemberDataCopies(view).find((candidate) => candidate.node === node);
  return copy && findUnreplicatedWrites(copy, dataOfServingMembers(view, group));
}

/** Why etcd must not be started on the data that this node has. Undefined if no harm is known. */
export function whyUnsafeToStart(node: string, view: ClusterView): string | undefined {
  const observation = findNodeObservation(node, view);
  const copy = observation?.data?.own;
  if (observation === undefined || copy === undefined) return undefined;
  const cloneSourceNode = findCloneSourceNode(observation, view.observations);
  if (cloneSourceNode !== undefined) return `its data is a copy of the data on ${cloneSourceNode}`;
  const { cluster } = view;
  if (cluster?.holders.includes(node) === true || copy.memberId === undefined) {
    return writesMissingFromCluster(node, view)?.isAhead === true
      ? overwrittenByOthersText
      : whyElectionLosesWrites(copy, view);
  }
  const otherGroups = (cluster === undefined ? view.others : [cluster]).filter(
    ({ holders }) => !holders.includes(node),
  );
  if (cluster === undefined && copy.log?.forcedAt !== undefined && view.unknown.length > 0) {
    return `it has run with --force-new-cluster, so any member that still runs on ${view.unknown.map((entry) => entry.node).join(', ')} would exit`;
  }
  const removedNodes = [...otherGroups, ...(cluster === undefined ? view.stopped : [])]
    .flatMap(({ copies }) => copies)
    .filter((other) => hasRemovedMember(copy, other))
    .map((other) => other.node)
    .sort();
  if (removedNodes.length > 0) {
    return `its data lists ${removedNodes.join(', ')} as removed, as after --force-new-cluster, so they would exit`;
  }
  const [otherGroup] = otherGroups;
  if (otherGroup === undefined) return undefined;
  return otherGroup.clusterId === copy.clusterId && otherGroup.members.every(({ id }) => id !== copy.memberId)
    ? `its data belongs to member ${copy.memberId}, which is not in the cluster`
    : `its data and the data on ${otherGroup.holders.join(', ')} belong to different clusters`;
}

const overwrittenByOthersText = 'it has writes that the running members lack, and they would overwrite them';

/**
 * Why starting this member could lose writes; undefined if no risk is known. If the cluster has no leader, the start
 * may enable an election, and the log with the later term then overwrites the others.
 */
function whyElectionLosesWrites(copy: MemberDataCopy, view: ClusterView): string | undefined {
  if (view.quorum?.state === 'kept') return undefined;
  const runningCopies = (view.cluster?.copies ?? []).filter(({ node }) =>
    ['answering', 'waiting'].includes(findNodeObservation(node, view)?.etcd.state ?? ''),
  );
  if (runningCopies.some((other) => wouldOverwrite(other, copy))) return overwrittenByOthersText;
  const nodesAhead = runningCopies.filter((other) => wouldOverwrite(copy, other)).map(({ node }) => node);
  return nodesAhead.length === 0
    ? undefined
    : `it lacks writes that are on ${nodesAhead.join(', ')}, and would overwrite them`;
}

/**
 * Detects a stale --initial-advertise-peer-urls flag, and returns the peer URLs that the member really listens on. etcd
 * ignores that flag once it has data, but a repair would copy the stale URLs into the member list.
 */
export function staleAdvertisedUrls(node: string, view: ClusterView): readonly string[] | undefined {
  const { data, peerUrls = [] } = findNodeObservation(node, view) ?? {};
  if (data === undefined || !data.peers.some(({ url }) => peerUrls.includes(url))) return undefined;
  const members = [
    ...(view.cluster?.members ?? []),
    ...listMemberDataCopies(view).flatMap((copy) => copy.members ?? []),
  ];
  const listedUrls = members
    .filter((member) => nodeOfMember(member, view.observations) === node)
    .map((member) => member.peerUrls);
  const isAnswering = (url: string) => data.peers.some((probe) => probe.url === url && probe.result === 'answers');
  const isListenedOn = (url: string) => data.listenPeerUrls.some((listener) => listenerCovers(listener, url));
  if (peerUrls.some(isAnswering)) return undefined;
  return listedUrls.find((urls) =>
    urls.some((url) => isListenedOn(url) && (isAnswering(url) || !peerUrls.some(isListenedOn))),
  );
}

/**
 * Whether a listener may serve a URL. A host name matches any listener on the same port, because we can't resolve names
 * here.
 */
export function listenerCovers(listener: string, url: string): boolean {
  const [listenerUrl, targetUrl] = [URL.parse(listener), URL.parse(url)];
  if (listenerUrl === null || listenerUrl.port !== targetUrl?.port) return false;
  return (
    ['0.0.0.0', '[::]', targetUrl.hostname].includes(listenerUrl.hostname) || !/^[\d.]+$|^\[/.test(targetUrl.hostname)
  );
}

/** The peer URLs of running members that another node of the cluster can't connect to. */
export function unreachablePeerUrls(
  view: ClusterView,
): { readonly from: string; readonly to: string; readonly probe: PeerProbe }[] {
  const { members = [], holders = [] } = view.cluster ?? {};
  return members.flatMap((member) => {
    const targetNode = nodeOfMember(member, view.observations) ?? '';
    if (!['answering', 'waiting', 'silent'].includes(findNodeObservation(targetNode, view)?.etcd.state ?? '')) {
      return [];
    }
    return holders
      .filter((sourceNode) => sourceNode !== targetNode)
      .flatMap((sourceNode) => {
        const probes =
          findNodeObservation(sourceNode, view)?.data?.peers.filter(({ url }) => member.peerUrls.includes(url)) ?? [];
        return probes.every(isFailedProbe) ? probes.map((probe) => ({ from: sourceNode, to: targetNode, probe })) : [];
      });
  });
}

/** Whether something accepts connections at every peer URL in this node's flags. */
export function listensAsAdvertised(node: string, view: ClusterView): boolean {
  const { data, peerUrls = [] } = findNodeObservation(node, view) ?? {};
  return peerUrls.every((url) => data?.peers.some((probe) => probe.url === url && !isFailedProbe(probe)));
}

function isFailedProbe({ result }: PeerProbe): boolean {
  return result === 'closed' || result === 'unreachable';
}

/**
 * Whether a node's real data may be on a disk that isn't mounted. False if the directory at the mount point already
 * holds established data, rather than that of a freshly started etcd.
 */
export function mayHaveUnmountedData({ missingMount, own }: Partial<NodeData> = {}): boolean {
  return missingMount !== undefined && (own === undefined || logStartsFromEmptyCluster(own) || isEmptyCopy(own));
}
