/** Answers one question: which copies of the cluster's data have something that the served copy lacks? Pure. */
import { describeRevision } from '../../core/cluster-view/compare-data.ts';
import {
  dataOfServingMembers,
  listMemberDataCopies,
  writesMissingFromCluster,
} from '../../core/cluster-view/hazards.ts';
import type { NodeDataCopy } from '../../core/cluster-view/member-groups.ts';
import type { MassDeletion } from '../../core/protocol/node-data.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { justifiedBy } from '../repairs/justification.ts';
import { isPrivateFolder } from './found-backups.ts';
import { findAbandonedFolders, findMassDeletion, repairsFromDataCopy } from './keep-copy.ts';
import { backupAheadOf } from './new-cluster.ts';
import { findPreviousClusterEvidence, type PreviousClusterEvidence } from './older-cluster.ts';
import type { Remedy } from './remedy.ts';

/** A copy, and where it is. An older cluster may have left only traces, so its `recovery` can be absent. */
export type BetterCopy = PreviousClusterEvidence &
  Readonly<
    | { source: 'older-cluster' | 'backup' }
    | { source: 'folder' | 'member'; copy: NodeDataCopy }
    | { source: 'history'; deletion: MassDeletion }
  >;

/**
 * Lists the copies that beat the served one, starting with the copy that loses least. Leaves out data that somebody
 * chose to leave behind, by restoring a snapshot or by moving a folder aside.
 */
export function rankCopies(cluster: Cluster): BetterCopy[] {
  const [servedCopy] = dataOfServingMembers(cluster.view);
  if (servedCopy === undefined) return [];
  // Revisions of different clusters can't be compared, and any copy of the older cluster beats one of the new cluster.
  const olderCopies = findPreviousClusterEvidence(cluster);
  if (olderCopies.length > 0) return olderCopies.map((evidence) => ({ ...evidence, source: 'older-cluster' }));
  const copies = [
    ...(cluster.quorum === 'kept' ? [...inHistory(cluster), ...inFolders(cluster), ...onMembers(cluster)] : []),
    ...inBackups(servedCopy, cluster),
  ];
  return copies.sort((a, b) => (b.recovery?.revision ?? 0) - (a.recovery?.revision ?? 0));
}

/** The ranked copies from one source. */
export function copiesFrom<Source extends BetterCopy['source']>(source: Source, cluster: Cluster) {
  return rankCopies(cluster).filter((copy): copy is BetterCopy & { source: Source } => copy.source === source);
}

/**
 * The remedy that replaces the served data with the best copy. There is none if that copy is from another source, so
 * that `--fix` never settles for the second best.
 * @param loses what only the served data has. `--fix` asks for consent to lose it.
 */
export function remedyFrom(source: BetterCopy['source'], loses: string, cluster: Cluster): Remedy[] {
  const best = rankCopies(cluster).find(({ recovery }) => recovery !== undefined);
  if (best?.source !== source || best.recovery?.isTrusted !== true) return [];
  const { repairs, revision } = best.recovery;
  return repairs.length === 1 ? repairs.map((repair) => ({ ...repair, loses, keepsRevision: revision })) : [];
}

function inHistory(cluster: Cluster): BetterCopy[] {
  const found = findMassDeletion(cluster);
  if (found === undefined) return [];
  const { node, deletion } = found;
  const revision = deletion.revision - 1;
  const text = `etcd's history still has all ${deletion.keysBefore} keys of revision ${revision}; ${deletion.keysNow} exist now`;
  const repair = {
    kind: 'salvage',
    node,
    revision: String(revision),
    // The API server soon replaces a deleted kube-system namespace, whose new UID makes this look like another cluster.
    differentCluster: deletion.uid === cluster.identity.uid ? undefined : deletion.uid,
    dead: cluster.deadNodes,
    because: justifiedBy('data-missing', text),
  } as const;
  // It may really be another cluster, if somebody emptied etcd for `kubeadm init`. Only a person can tell.
  const isTrusted = repair.differentCluster === undefined;
  return [{ source: 'history', deletion, text, recovery: { revision, repairs: [repair], isTrusted } }];
}

/** After this long, the served data has much of its own, and the folder may be a forgotten experiment. */
const maxAutomaticAgeMs = 12 * 3_600_000;

function inFolders(cluster: Cluster): BetterCopy[] {
  return findAbandonedFolders(cluster).map((copy) => {
    const text = `${copy.folder} on ${copy.node} is at ${describeRevision(copy)}, last written ${copy.writtenAt?.slice(0, 19) ?? ''}Z`;
    const repairs = repairsFromDataCopy(copy, cluster, justifiedBy('data-differs', text));
    const isRecent = cluster.nowMs - Date.parse(copy.writtenAt ?? '') < maxAutomaticAgeMs;
    const recovery = { revision: copy.newestRevision, repairs, isTrusted: isRecent && isPrivateFolder(copy, cluster) };
    return { source: 'folder', copy, text, recovery };
  });
}

/** A quorum may have been reset to older data on purpose, so these copies are never restored automatically. */
function onMembers(cluster: Cluster): BetterCopy[] {
  const newerWrites = listMemberDataCopies(cluster.view)
    .flatMap(({ node }) => writesMissingFromCluster(node, cluster.view) ?? [])
    .filter(({ isAhead }) => isAhead);
  const justification = justifiedBy('data-differs', ...newerWrites.map(({ text }) => `it lacks ${text}`));
  return newerWrites.map(({ copy, text }) => ({
    source: 'member',
    copy,
    text: `it lacks ${text}`,
    recovery: {
      revision: copy.newestRevision,
      repairs: repairsFromDataCopy(copy, cluster, justification),
      isTrusted: false,
    },
  }));
}

/** The disks may have been reverted on purpose, so the backup is never restored automatically. */
function inBackups(servedCopy: NodeDataCopy, cluster: Cluster): BetterCopy[] {
  const backup = backupAheadOf(servedCopy, cluster);
  if (backup === undefined) return [];
  const { name, store, time, revision } = backup;
  const text = `the cluster is at revision ${servedCopy.revision}, and the backup of ${time} at ${revision}`;
  const repair = { kind: 'restore', snapshot: name, store, because: justifiedBy('data-missing', text) } as const;
  return [{ source: 'backup', text, recovery: { revision, repairs: [repair], isTrusted: false } }];
}
