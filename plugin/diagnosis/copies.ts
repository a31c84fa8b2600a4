/** Answers one question: which copies of the cluster's data have something that the served copy lacks? Pure. */
import { posix } from 'node:path';
import { restorePointOf } from '../../core/backups/restorable.ts';
import { describeRevision, isFromNewerCluster } from '../../core/cluster/view/compare-data.ts';
import {
  dataOfServingMembers,
  listMemberDataCopies,
  writesMissingFromCluster,
} from '../../core/cluster/view/hazards.ts';
import type { NodeDataCopy } from '../../core/cluster/view/member-groups.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { defaultDataDir, type MassDeletion, type MemberDataCopy } from '../../core/base/protocol/node-data.ts';
import { likelyTimeMs } from '../../core/backups/survey/choose.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../cluster/cluster.ts';
import { justifiedBy } from '../repairs/justification.ts';
import type { JustifiedRepair } from '../repairs/repair.ts';
import { formatCount } from '../report/format-count.ts';
import { backupsOnNodes, isPrivateFolder } from './found-backups.ts';
import { differentClusterUid, findAbandonedFolders, findMassDeletion, repairsFromDataCopy } from './keep-copy.ts';
import { backupAheadOf } from './new-cluster.ts';
import { findPreviousClusterEvidence, type PreviousClusterEvidence } from './older-cluster.ts';
import type { Remedy } from './remedy.ts';
import { lacksDataMount } from './rules/control-plane/broken-components.ts';

/** A copy, and where it is. An older cluster may have left only traces, so its `recovery` can be absent. */
export type BetterCopy = PreviousClusterEvidence &
  Readonly<
    | { source: 'older-cluster' | 'backup' }
    | { source: 'former-folder' | 'folder' | 'member'; copy: NodeDataCopy }
    | { source: 'history'; deletion: MassDeletion; fullerBackup: FullerBackup | undefined }
  >;

/**
 * Lists the copies that beat the served one, starting with the copy that loses least. Leaves out data that somebody
 * chose to leave behind, by restoring a snapshot or by moving a folder aside.
 */
export function rankCopies(cluster: Cluster): BetterCopy[] {
  // A member's former data directory comes first, because going back to it replaces nobody's data.
  const formerFolders = reachableNodes(cluster).flatMap((node) => inFormerFolder(node, cluster));
  const [servedCopy] = dataOfServingMembers(cluster.view);
  if (servedCopy === undefined) return formerFolders;
  // Revisions of different clusters can't be compared, and any copy of the older cluster beats one of the new cluster.
  const olderCopies = findPreviousClusterEvidence(cluster);
  if (olderCopies.length > 0) {
    return [...formerFolders, ...olderCopies.map((evidence) => ({ ...evidence, source: 'older-cluster' as const }))];
  }
  const copies = [
    ...(cluster.quorum === 'kept' ? [...inHistory(cluster), ...inFolders(cluster), ...onMembers(cluster)] : []),
    ...inBackups(servedCopy, cluster),
  ];
  return [...formerFolders, ...copies.sort((a, b) => (b.recovery?.revision ?? 0) - (a.recovery?.revision ?? 0))];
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

/** A folder counts as the member's former one only if etcd started without it within this time of its last write. */
const maxGapMs = 12 * 3_600_000;

/** The member's data in the folder that etcd used, until its configuration was changed to point at an empty one. */
function inFormerFolder({ name, data, details, controlPlane }: ReachableNode, cluster: Cluster): BetterCopy[] {
  if (data === undefined || data.missingMount !== undefined || details.fencedBy !== undefined) return [];
  // etcd has run on other data since it left this folder, until a reboot erased that data.
  if (data.volatile?.emptiedAt !== undefined) return [];
  // A pod that doesn't mount etcd's data has its own finding, with more precise steps.
  if (controlPlane?.components.some(lacksDataMount) === true) return [];
  const { own, setAside, setUpAt = '', folderChangedAt } = data;
  const dataDir = details.etcd?.dataDir ?? '';
  const wasDataDir = (folder: string) =>
    folder !== dataDir && (folder === defaultDataDir || dataDir.startsWith(folder));
  // Estimates when etcd first ran without its data: at the edit, or later if the new folder was wiped afterwards.
  const emptiedMs = Date.parse(own?.createdAt ?? folderChangedAt ?? details.answeredAt);
  const isAlone = cluster.members.every(({ node, status }) => node === name || status === undefined);
  // An earlier cluster or a manual restore may have left a stale folder in the same place.
  const isCurrent = ({ writtenAt = '', newestRevision, memberId }: MemberDataCopy) =>
    writtenAt > setUpAt &&
    emptiedMs - Date.parse(writtenAt) < maxGapMs &&
    newestRevision >= (details.setBack?.had.revision ?? 0) &&
    (isAlone || cluster.members.some(({ id }) => id === memberId));
  return setAside
    .filter(({ folder }) => posix.basename(folder) === 'member' && wasDataDir(posix.dirname(folder)))
    .filter((copy) => copy.revision !== undefined && copy.log !== undefined && isCurrent(copy))
    .filter(
      (copy) => (own === undefined || isFromNewerCluster(own, copy)) && backupAheadOf(copy, cluster) === undefined,
    )
    .slice(0, 1)
    .map((copy) => ({
      source: 'former-folder',
      copy: { ...copy, node: name },
      text: `${posix.dirname(copy.folder)} is at ${describeRevision(copy)}, last written ${copy.writtenAt?.slice(0, 19) ?? ''}Z`,
    }));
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
  const isSameCluster = repair.differentCluster === undefined;
  // The backup lacks later writes, and the history lacks objects, so the user must choose between them.
  const fullerBackup = findFullerBackup(deletion, cluster);
  const recovery = { revision, repairs: [repair], isTrusted: isSameCluster && fullerBackup === undefined };
  return [{ source: 'history', deletion, fullerBackup, text, recovery }];
}

/** A backup with objects that were deleted before etcd's history begins. */
interface FullerBackup {
  readonly text: string;
  readonly time: string;
  readonly repair: JustifiedRepair;
}

/** Pods come and go, so a cluster may well have shrunk by this share since its last backup. */
const ordinaryShrinkage = 0.1;

/** The newest backup from before the history, if it has far more objects than the history can bring back. */
function findFullerBackup({ unseen, uid }: MassDeletion, cluster: Cluster): FullerBackup | undefined {
  if (unseen === undefined) return undefined;
  const inStores = cluster.nodes
    .flatMap(({ backups }) => backups?.runs ?? [])
    .filter(({ etcdClusterId }) => etcdClusterId === cluster.main?.clusterId)
    .flatMap((run) => {
      const point = restorePointOf(run);
      return point === undefined ? [] : { ...point, uid: run.clusterUid, count: run.unleasedKeys };
    });
  const onNodes = backupsOnNodes(cluster).flatMap((backup) => {
    const { url, verdict } = backup;
    if (verdict.state !== 'intact' || ![uid, cluster.identity.uid].includes(verdict.clusterUid)) return [];
    const { revision, clusterUid, objects } = verdict;
    const time = new Date(likelyTimeMs(backup)).toISOString();
    return { name: url, store: undefined, time, revision, uid: clusterUid, count: objects };
  });
  const [backup] = [...inStores, ...onNodes]
    .filter(({ revision, count }) => revision < unseen.before && count !== undefined)
    .sort((a, b) => Date.parse(b.time) - Date.parse(a.time));
  const missingCount = (backup?.count ?? 0) - unseen.lastingKeys;
  if (backup === undefined || missingCount <= ordinaryShrinkage * (backup.count ?? 0)) return undefined;
  const { name, store } = backup;
  const text = `about ${formatCount(missingCount, 'key')} were already missing by then; the backup ${name}${store === undefined ? '' : ` in ${store}`} has them`;
  const repair = {
    kind: 'restore',
    snapshot: name,
    ...omitUndefined({ store }),
    differentCluster: differentClusterUid(backup.uid, cluster),
    dead: cluster.deadNodes,
    because: justifiedBy('data-missing', text),
  } as const;
  return { text, time: `${backup.time.slice(0, 19)}Z`, repair };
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
