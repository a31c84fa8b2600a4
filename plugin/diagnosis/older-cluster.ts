/** Finds evidence that the running cluster started on empty disks and replaced an older cluster. Pure. */
import { newestVerifiedRestorePoint } from '../../core/backups/assess.ts';
import {
  logStartsFromEmptyCluster,
  isEmptyCopy,
  isFromNewerCluster,
  describeRevision,
  mayBeLeftover,
  sameIncidentWindowMs,
  wasFoundedAfter,
} from '../../core/cluster/view/compare-data.ts';
import { listMemberDataCopies, dataOfServingMembers } from '../../core/cluster/view/hazards.ts';
import type { NodeDataCopy } from '../../core/cluster/view/member-groups.ts';
import { formatNodeFileUrl } from '../../core/base/protocol/found-backups.ts';
import { choosePerCluster } from '../../core/backups/survey/choose.ts';
import { kubernetesAuthorities, reachableNodes, type Cluster } from '../cluster/cluster.ts';
import { type DataFault, justifiedBy, type Justification } from '../repairs/justification.ts';
import type { JustifiedRepair } from '../repairs/repair.ts';
import type { Rule } from './finding.ts';
import { backupsOnNodes, isPrivateFolder } from './found-backups.ts';
import {
  findAbandonedFolders,
  findMassDeletion,
  findMovedMemberDirectories,
  differentClusterUid,
  repairsFromDataCopy,
  isMarkedUnused,
  isUnusedRestore,
} from './keep-copy.ts';
import { findVolatileFolders } from './volatile-data.ts';

export interface PreviousClusterEvidence {
  readonly text: string;
  /** Set for a backup that has no known connection to these nodes. Such a backup alone isn't evidence of data loss. */
  readonly isUnrelated?: boolean;
  /** Set for a snapshot that is only offered beside a newer folder of its cluster. It alone is no evidence either. */
  readonly isFallback?: boolean;
  /** Set if the older cluster's data can be brought back from here. */
  readonly recovery?: {
    readonly revision: number;
    readonly repairs: readonly JustifiedRepair[];
    /** Set if `revision` was estimated from a log. */
    readonly isEstimate?: boolean;
    /** Set if the user has restored this data by hand, and so probably wants it. */
    readonly isRestored?: boolean;
    /** Set if the older cluster itself started empty, replacing an even older cluster whose data still exists. */
    readonly isInterim?: boolean;
    /**
     * False if the data may be another cluster's, or may have been planted by an attacker. It is then never restored
     * automatically.
     */
    readonly isTrusted: boolean;
  };
}

/**
 * Returns the running cluster's data if the cluster is new, meaning that its log still goes back to when it started
 * empty. A cluster whose keys were deleted looks the same, but its history shows that it had them.
 */
export function findDataOfNewCluster(cluster: Cluster): NodeDataCopy | undefined {
  const { view, quorum } = cluster;
  if (quorum !== 'kept' || findMassDeletion(cluster) !== undefined) return undefined;
  return dataOfServingMembers(view).find(logStartsFromEmptyCluster);
}

/**
 * Lists the evidence of a previous cluster. The item from which the most original data can be recovered comes first.
 */
export function findPreviousClusterEvidence(cluster: Cluster): PreviousClusterEvidence[] {
  const newCopy = findDataOfNewCluster(cluster);
  if (newCopy === undefined) return [];
  const evidence = [
    ...evidenceFromCopies(newCopy, cluster),
    ...evidenceFromBackups(newCopy, cluster),
    ...evidenceFromNodes(newCopy, cluster),
  ];
  if (evidence.every(({ isUnrelated, isFallback }) => isUnrelated === true || isFallback === true)) return [];
  const rank = ({ recovery }: PreviousClusterEvidence) =>
    recovery?.isInterim === true ? 0 : (recovery?.revision ?? 0);
  return evidence.sort((a, b) => rank(b) - rank(a));
}

/** Describes how many more members the cluster can lose without losing quorum, and whether that rules out a restore. */
export function faultToleranceText(cluster: Cluster): string {
  const { voters, quorumSize } = cluster;
  // A confirmed read proves a quorum, even if some of its voters didn't answer us.
  const activeVoterCount = Math.max(cluster.activeVoters, quorumSize);
  const marginText =
    activeVoterCount === quorumSize
      ? 'losing another member loses quorum'
      : `${activeVoterCount - quorumSize} more may be lost`;
  // Don't warn against a restore if the cluster has lost data. It has a quorum, but still needs a restore.
  const hasLostData =
    findPreviousClusterEvidence(cluster).length + findAbandonedFolders(cluster).length > 0 ||
    findMassDeletion(cluster) !== undefined;
  const warning = hasLostData ? '' : ": don't recover or restore";
  return `quorum is intact (${activeVoterCount} of ${voters})${warning}; ${marginText}`;
}

/**
 * Mentions another cluster's backup that is on the nodes of a new cluster, because the user may have run `kubeadm init`
 * in order to restore it.
 */
export const unrelatedBackupRule: Rule = (cluster) => {
  const newCopy = findDataOfNewCluster(cluster);
  const backups =
    newCopy === undefined || findPreviousClusterEvidence(cluster).length > 0
      ? []
      : evidenceFromBackups(newCopy, cluster);
  return backups
    .filter(({ isFallback }) => isFallback !== true)
    .slice(0, 1)
    .map(({ text }) => ({
      severity: 'info',
      rule: 'backup-of-another-cluster',
      what: text,
      where: [],
      evidence: ['that cluster had a different CA, so nothing suggests that this one has lost data'],
      commands: [],
    }));
};

/** The old members on other nodes may stop a little after the new cluster has started. */
const stopGraceMs = 60_000;

/** Whether `time` is well after the new cluster was created. False if either time is unknown. */
function isAfterClusterCreation(time: string | undefined, newCopy: NodeDataCopy): boolean {
  return Date.parse(time ?? '') > Date.parse(newCopy.createdAt ?? '') + stopGraceMs;
}

/**
 * Whether the new cluster replaced the data in an unused folder. Being older isn't enough, because the folder may be left
 * from an experiment. It must have been this cluster's, or in use until then, or have seen more writes.
 */
function wasReplacedBy(newCopy: NodeDataCopy, copy: NodeDataCopy, { identity }: Cluster): boolean {
  // If we don't know when the folder's cluster was created, use its last write to tell whether it may be
  // younger than the new cluster.
  const mayBeLater =
    copy.createdAt === undefined && logStartsFromEmptyCluster(copy) && isAfterClusterCreation(copy.writtenAt, newCopy);
  if (mayBeLater || wasFoundedAfter(copy, newCopy)) return false;
  const isOlder = isFromNewerCluster(newCopy, copy);
  if (isOlder && copy.newestRevision > newCopy.newestRevision) return true;
  if (isMarkedUnused(copy)) return false;
  const gapMs = Math.abs(Date.parse(newCopy.createdAt ?? '') - Date.parse(copy.writtenAt ?? ''));
  const isOurs = copy.uid !== undefined && copy.uid === identity.uid;
  return (isOlder && isOurs) || ((copy.uid ?? newCopy.uid) !== newCopy.uid && gapMs < sameIncidentWindowMs);
}

function evidenceFromCopies(newCopy: NodeDataCopy, cluster: Cluster): PreviousClusterEvidence[] {
  const memberCopies = listMemberDataCopies(cluster.view).filter((copy) => isFromNewerCluster(newCopy, copy));
  const copies = [
    ...memberCopies,
    ...findMovedMemberDirectories(cluster).filter((copy) => wasReplacedBy(newCopy, copy, cluster)),
  ];
  return copies.map((copy) => {
    const isPrivate = memberCopies.includes(copy) || isPrivateFolder(copy, cluster);
    const isTrusted =
      isPrivate &&
      differentClusterUid(copy.uid, cluster) === undefined &&
      !mayBeLeftover(copy, newCopy, cluster.identity.uid);
    return {
      text: `${copy.folder} on ${copy.node} has ${isUnusedRestore(copy) ? 'a restored snapshot that etcd does not use' : 'the data of an older cluster'}, at ${describeRevision(copy)}`,
      recovery: {
        revision: copy.newestRevision,
        isRestored: isUnusedRestore(copy),
        isInterim: copies.some(
          (other) =>
            isFromNewerCluster(copy, other) || (logStartsFromEmptyCluster(copy) && wasReplacedBy(copy, other, cluster)),
        ),
        isEstimate: copy.newestRevision !== copy.revision,
        repairs: repairsFromDataCopy(copy, cluster, justifyReplacingEmptyCluster(newCopy)),
        isTrusted,
      },
    };
  });
}

function evidenceFromBackups(newCopy: NodeDataCopy, cluster: Cluster): PreviousClusterEvidence[] {
  const baseRepair = {
    kind: 'restore',
    dead: cluster.deadNodes,
    because: justifyReplacingEmptyCluster(newCopy),
  } as const;
  const isEarlier = (time: string) => Date.parse(time) < Date.parse(newCopy.createdAt ?? '');
  const storeEvidence = [newestVerifiedRestorePoint(cluster.nodes.flatMap(({ backups }) => backups ?? [])) ?? []]
    .flat()
    .filter(({ time, revision }) => revision > newCopy.newestRevision || isEarlier(time))
    .map(({ name, store, time, revision }) => ({
      text: `the backup of ${time} in ${store} is at revision ${revision}`,
      recovery: { revision, repairs: [{ ...baseRepair, snapshot: name, store }], isTrusted: true },
    }));
  const movedFolderUrls = findMovedMemberDirectories(cluster).map(({ node, folder }) =>
    formatNodeFileUrl(node, folder),
  );
  // Use the CA to recognize this cluster's backups, because a cluster that has lost only etcd's data still has its CA.
  const ownAuthorities = kubernetesAuthorities(cluster);
  // A leftover member doesn't vouch for the backups of its cluster.
  const leftoverUids = listMemberDataCopies(cluster.view)
    .filter((copy) => isFromNewerCluster(newCopy, copy) && mayBeLeftover(copy, newCopy, cluster.identity.uid))
    .flatMap(({ uid }) => uid ?? []);
  const choices = choosePerCluster(backupsOnNodes(cluster));
  const nodeEvidence = choices.flatMap(({ best, rivals }) => {
    const { node, path, url, verdict, isOpenToOthers } = best;
    if (
      verdict.state !== 'intact' ||
      storeEvidence.some(({ recovery }) => recovery.revision === verdict.revision) ||
      movedFolderUrls.includes(url) ||
      (verdict.clusterUid ?? newCopy.uid) === newCopy.uid
    ) {
      return [];
    }
    const { revision, clusterUid, authorities } = verdict;
    const differentCluster = differentClusterUid(clusterUid, cluster);
    const hasSameCa = authorities?.some((authority) => ownAuthorities.includes(authority)) === true;
    // Ignore a backup taken after the running cluster was created. It may, for example, be of an empty cluster that ran
    // here while the data path was wrong.
    if (hasSameCa && isAfterClusterCreation(best.identity.takenAt, newCopy)) return [];
    const isOlder = hasSameCa && isEarlier(best.identity.takenAt ?? best.modifiedAt);
    if (revision <= newCopy.newestRevision && !isOlder) return [];
    return {
      text: [
        `${path} on ${node} is a backup of ${hasSameCa ? 'the old' : 'another'} cluster, at revision ${revision}`,
        ...rivals.map(({ backup, why }) => `${backup.url} ${why}`),
      ].join('; '),
      isUnrelated:
        newCopy.uid !== undefined &&
        ownAuthorities.length > 0 &&
        authorities?.some((authority) => ownAuthorities.includes(authority)) === false,
      recovery: {
        revision,
        repairs: [{ ...baseRepair, snapshot: url, differentCluster }],
        isTrusted:
          !isOpenToOthers &&
          rivals.length === 0 &&
          differentCluster === undefined &&
          !leftoverUids.includes(clusterUid ?? ''),
      },
    };
  });
  // A folder may have the very state that a restore by hand was meant to undo, so its cluster's newest snapshot is
  // offered too. The agents verify only the best copy, and leave this one to `restore`.
  const snapshotEvidence = choices.flatMap(({ best: folder }) => {
    const { clusterUid = newCopy.uid, revision: folderRevision } = folder.identity;
    const { node, path, url, identity } =
      backupsOnNodes(cluster).find(
        ({ kind, identity, verdict }) =>
          kind === 'file' &&
          verdict.state !== 'damaged' &&
          identity?.clusterUid === clusterUid &&
          (identity?.revision ?? Infinity) < folderRevision,
      ) ?? {};
    if (!movedFolderUrls.includes(folder.url) || clusterUid === newCopy.uid || !url || !identity) return [];
    const repair = { ...baseRepair, snapshot: url, differentCluster: differentClusterUid(clusterUid, cluster) };
    return {
      text: `${path} on ${node} is an earlier snapshot of that cluster, at revision ${identity.revision}`,
      isFallback: true,
      recovery: { revision: identity.revision, repairs: [repair], isTrusted: false },
    };
  });
  return [...storeEvidence, ...nodeEvidence, ...snapshotEvidence];
}

function evidenceFromNodes(newCopy: NodeDataCopy, cluster: Cluster): PreviousClusterEvidence[] {
  const { uid = newCopy.uid } = cluster.identity;
  const { members } = cluster;
  const wasAlwaysAlone = members.length === 1 && newCopy.removed.length === 0;
  const evidenceLines = reachableNodes(cluster).flatMap(({ name, data, controlPlane, details: { etcd, setBack } }) => [
    // An API server creates kube-system only at startup. So if that namespace is missing, a running API server may
    // still have the old cluster in its cache.
    ...(newCopy.uid === undefined ? (controlPlane?.components ?? []) : [])
      .flatMap(({ faults }) => faults)
      .flatMap((fault) =>
        fault.kind === 'cache-ahead' ? `the API server on ${name} has seen revision ${fault.cached}` : [],
      ),
    ...(data?.missingMount !== undefined && (wasAlwaysAlone || name === newCopy.node)
      ? [`on ${name}, nothing is mounted at ${data.missingMount}`]
      : []),
    ...((setBack?.had.revision ?? 0) > newCopy.newestRevision && (wasAlwaysAlone || isEmptyCopy(newCopy))
      ? [`${name} once had revision ${setBack?.had.revision ?? 0}`]
      : []),
    ...(wasAlwaysAlone && name !== newCopy.node && etcd?.initial?.state === 'existing'
      ? [`${name} is configured as a member, but this cluster has never had it`]
      : []),
  ]);
  const hasOtherUid = newCopy.uid !== undefined && newCopy.uid !== uid;
  // Look for other empty clusters too. If all nodes were wiped and each started its own cluster, `cluster.view` picked
  // the main one only as a tie-break.
  const otherEmptyNodes = cluster.view.others
    .flatMap(({ copies }) => copies.filter(isEmptyCopy))
    .map(({ node }) => node);
  const servingNodes = dataOfServingMembers(cluster.view).map(({ node }) => node);
  // The cluster must have begun after the reboot. Otherwise the member has got its data back from the others.
  const rebootLines = findVolatileFolders(cluster)
    .filter(({ node, emptiedAt }) => servingNodes.includes(node) && predatesCluster(emptiedAt, newCopy))
    .map(({ node, emptiedAt = '' }) => `${node} was rebooted at ${emptiedAt.slice(0, 19)}Z, which erased that folder`);
  return [
    ...(rebootLines.length === servingNodes.length ? rebootLines : []),
    ...evidenceLines,
    ...evidenceFromKubelets(newCopy, cluster),
    ...(wasAlwaysAlone && isEmptyCopy(newCopy) && otherEmptyNodes.length > 0
      ? [`nothing was ever written to it, and etcd on ${otherEmptyNodes.join(', ')} is empty too`]
      : []),
    ...(newCopy.uid === undefined && uid !== undefined && isEmptyCopy(newCopy)
      ? ['it is empty, but the agents were installed for a cluster that had a kube-system namespace']
      : []),
    ...(hasOtherUid ? ['its kube-system namespace is not the one that the agents were installed for'] : []),
  ].map((text) => ({ text }));
}

/** Whether `time` is known, and the cluster was created later or is still empty. */
function predatesCluster(time: string | undefined, newCopy: NodeDataCopy): boolean {
  return time !== undefined && (isEmptyCopy(newCopy) || Date.parse(time) < Date.parse(newCopy.createdAt ?? ''));
}

/**
 * A node can't have joined a cluster before that cluster was created. If kubeadm's configuration is back, somebody has
 * set the new cluster up on purpose.
 */
function evidenceFromKubelets(newCopy: NodeDataCopy, { view, nodes, etcd }: Cluster): string[] {
  if (etcd !== undefined || nodes.some(({ kubernetes }) => kubernetes?.configuredVersion !== undefined)) return [];
  const joinTimes = dataOfServingMembers(view).map(
    ({ node }) => nodes.find(({ name }) => name === node)?.data?.joinedAt,
  );
  if (!joinTimes.every((time) => predatesCluster(time, newCopy))) return [];
  const state = newCopy.createdAt === undefined ? 'is empty' : `was created at ${newCopy.createdAt.slice(0, 19)}Z`;
  return [`the kubelet joined its cluster at ${joinTimes[0]?.slice(0, 19) ?? ''}Z, but this cluster ${state}`];
}

/** The evidence for replacing the new cluster, once there are signs of an older one. */
export function justifyReplacingEmptyCluster({ revision }: NodeDataCopy): Justification<DataFault> {
  return justifiedBy('data-missing', `the new cluster is at revision ${revision}`);
}
