/** Chooses among all copies of the cluster's data, and says what each of them loses. Pure. See DESIGN.md. */
import { posix } from 'node:path';
import {
  advise,
  type Failure,
  nothingTouched,
  offeredFlags,
  refusalFailure,
} from '../../../core/base/errors/failure.ts';
import { inLines } from '../../../core/base/errors/advice.ts';
import type { DataFolder } from '../../../core/base/protocol/in-place.ts';
import {
  isEmptyCopy,
  logStartsFromEmptyCluster,
  mayShareRaftHistory,
} from '../../../core/cluster/view/compare-data.ts';
import { findUnreplicatedWrites } from '../../../core/cluster/view/hazards.ts';
import type { NodeDataCopy } from '../../../core/cluster/view/member-groups.ts';

export type FolderOnNode = DataFolder & NodeDataCopy;

export interface DataCopy {
  /** What `--snapshot` takes. */
  readonly ref: string;
  /** Set for a backup in a store. */
  readonly store?: string;
  /** Set for a data folder, unlike a snapshot. */
  readonly folder?: FolderOnNode | undefined;
  /** The UID of the kube-system namespace, if it can be read. */
  readonly uid: string | undefined;
  readonly createdAt?: string | undefined;
  readonly revision: number;
  /** When it was taken, or last written to. */
  readonly time: string;
  readonly isOpenToOthers: boolean;
  /** Set if it is older than the last restore or recovery on its node, by which the user has chosen the data. */
  readonly isLeftBehind?: boolean;
}

/** A place where another copy may be. */
export interface SearchGap {
  /** A clause. */
  readonly why: string;
  /** The latest time at which that copy can have been taken, if known. */
  readonly time?: string;
  /** Set for a backup that we know of, but may not choose. */
  readonly revision?: number;
}

export interface CopySearch {
  readonly copies: readonly DataCopy[];
  readonly gaps: readonly SearchGap[];
}

/** A copy that was last written this long before the newest one is from before the outage, and tells no other story. */
const outageWindowMs = 12 * 3_600_000;
/** An earlier cluster's data is a leftover if it was unused for this long before the current cluster began. */
const leftoverAgeMs = 7 * 86_400_000;
const maxListedCopies = 6;

export function copyOfFolder(folder: FolderOnNode): DataCopy {
  const { node, uid, createdAt, newestRevision: revision, writtenAt: time = '', isOpenToOthers } = folder;
  const ref = `node://${node}${folder.folder.replace(/\/member$/, '')}`;
  return { ref, folder, uid, createdAt, revision, time, isOpenToOthers };
}

/** Whether `copy` provably has every write of `other`. */
export function contains(copy: DataCopy, other: DataCopy): boolean {
  if (copy.folder !== undefined && other.folder !== undefined) {
    return findUnreplicatedWrites(other.folder, [copy.folder]) === undefined;
  }
  // A restore lowers the revision or raises it, so a higher revision proves nothing unless it is also the later one. A
  // folder's time may be that of etcd's last start, or precede a snapshot of an idle member.
  const isLater = copy.time >= other.time || copy.revision === other.revision;
  return (copy.uid ?? other.uid) === other.uid && copy.revision >= other.revision && isLater;
}

/** Whether the gap may hide writes that `copy` lacks. */
function mayHoldMore({ time, revision }: SearchGap, copy: DataCopy): boolean {
  if (time === undefined) return true;
  // etcd renews a folder's time at each start, also on a disk that was set back. Only the revision shows that.
  if (revision !== undefined) return !contains(copy, { ...copy, folder: undefined, time, revision });
  // Without an API server, a running etcd soon stops writing, while its backups go on.
  return time > copy.time && copy.folder?.isInUse !== true;
}

/**
 * Excludes what an etcd has written after it started without data, unless an API server has made a cluster of it. Other
 * folders may have no readable UID because they are damaged or encrypted.
 */
function mayBeCluster({ folder, uid }: DataCopy): boolean {
  if (uid !== undefined || folder === undefined) return uid !== undefined;
  return !isEmptyCopy(folder) && (folder.revision === undefined || !logStartsFromEmptyCluster(folder));
}

/** Whether the user has evidently gone on with `other`, although it may lack writes of `copy`. */
function isHistory(copy: DataCopy, other: DataCopy, installedUid: string | undefined): boolean {
  const gapMs = (from = '', to = '') => Date.parse(to) - Date.parse(from);
  if (other.folder === undefined) return false;
  if (other.uid === copy.uid) {
    // etcd renews a folder's time at each start, also on a disk that was set back.
    const isOlder = gapMs(copy.time, other.time) > outageWindowMs && copy.revision <= other.revision;
    return isOlder || (copy.isLeftBehind === true && other.isLeftBehind === false);
  }
  // A new cluster may be somebody's attempt to end this outage, however long the outage has lasted.
  const isEstablished = other.uid === installedUid || gapMs(other.createdAt, other.time) > leftoverAgeMs;
  return copy.uid !== installedUid && isEstablished && gapMs(copy.time, other.createdAt) > leftoverAgeMs;
}

/** Sorts the folder whose log has the later write first. That write may be acknowledged, but not yet known to be. */
export function byLastWrite(a: DataCopy, b: DataCopy): number {
  const [first, second] = [a, b].map(({ folder }) => folder?.log?.lastWrites.at(-1));
  return (second?.term ?? 0) - (first?.term ?? 0) || (second?.index ?? 0) - (first?.index ?? 0);
}

/** The copies that no other copy supersedes, in groups with the same writes. The newest group, and its best copy, come first. */
function listStories(allCopies: readonly DataCopy[], installedUid: string | undefined): DataCopy[][] {
  const rank = ({ folder, uid }: DataCopy) =>
    [uid !== undefined, folder?.isInUse, folder?.isOriginal, folder !== undefined].map(Number).join('');
  const copies = allCopies.filter(mayBeCluster).sort((a, b) => b.time.localeCompare(a.time));
  const trustedCopies = copies.filter(({ isOpenToOthers }) => !isOpenToOthers);
  const isSupersededBy = (copy: DataCopy, other: DataCopy) =>
    contains(other, copy) ? !contains(copy, other) : isHistory(copy, other, installedUid);
  const stories: DataCopy[][] = [];
  for (const copy of copies.filter((each) => !trustedCopies.some((other) => isSupersededBy(each, other)))) {
    const story = stories.find(([first = copy]) => contains(first, copy) && contains(copy, first));
    if (story === undefined) stories.push([copy]);
    else story.push(copy);
  }
  return stories.map((story) =>
    story.sort(
      (a, b) =>
        Number(a.isOpenToOthers) - Number(b.isOpenToOthers) || byLastWrite(a, b) || rank(b).localeCompare(rank(a)),
    ),
  );
}

/**
 * @param installedUid the cluster that the agents were installed for, if known.
 * @returns copies with the same writes, to be tried in this order.
 * @throws {Failure} `no-copy`; `copies-differ` if only the user can choose.
 */
export function chooseCopies({ copies, gaps }: CopySearch, installedUid: string | undefined): DataCopy[] {
  const [story = [], ...otherStories] = listStories(copies, installedUid);
  const [best] = story;
  if (best === undefined) throw noCopyRefusal(gaps);
  const isForeign = ({ uid = installedUid }: DataCopy) => installedUid !== undefined && uid !== installedUid;
  if (otherStories.length === 0 && !best.isOpenToOthers && !isForeign(best)) {
    return story.filter(({ isOpenToOthers }) => !isOpenToOthers);
  }
  const choices = [story, ...otherStories].flatMap(([copy]) => copy ?? []).slice(0, maxListedCopies);
  const lines = choices.map((copy) => {
    const others = choices.filter((other) => !contains(copy, other)).map(({ ref }) => ref);
    const remarks = [
      describeCopy(copy),
      ...(copy.isOpenToOthers ? ['any user could have changed it'] : []),
      ...(isForeign(copy) ? ['not the cluster that the agents were installed for'] : []),
      ...(others.length > 0 ? [`loses what only ${others.join(' and ')} ${others.length === 1 ? 'has' : 'have'}`] : []),
    ];
    const flags = [...snapshotFlags(copy), ...(isForeign(copy) ? ['--different-cluster', copy.uid ?? ''] : [])];
    return advise`${remarks.join('; ')}: $ kubectl etcd rebuild ${['--in-place', ...flags]}`;
  });
  throw refusalFailure({
    reason: 'copies-differ',
    what:
      choices.length > 1 ? 'the copies of the data tell different stories' : 'the only copy of the data is in doubt',
    why: 'only you know which one is right; the others stay on the nodes',
    next: inLines(lines),
  });
}

function snapshotFlags({ ref, store }: DataCopy): string[] {
  if (store?.includes('/') === true) return ['--snapshot', posix.join(store, ref).replace(':/', '://')];
  return ['--snapshot', ref, ...(store === undefined ? [] : ['--store', store])];
}

function noCopyRefusal(gaps: readonly SearchGap[]): Failure {
  const overrule = { when: 'if you have a snapshot elsewhere', flags: ['--snapshot', 'FILE'] };
  return refusalFailure({
    reason: 'no-copy',
    what: "found no copy of the cluster's data on the nodes, and no backup in their stores",
    why: gaps.length === 0 ? undefined : gaps.map(({ why }) => why).join('\n'),
    next: advise`${nothingTouched}; if a disk is not mounted, mount it and try again\n${overrule.when}, add ${offeredFlags(overrule.flags)}`,
    overrule,
  });
}

export function describeCopy({ folder, revision, time, createdAt }: DataCopy): string {
  const founding = createdAt === undefined ? '' : ` of a cluster created ${formatTime(createdAt)}`;
  return `${folder === undefined ? 'taken' : 'last written'} ${formatTime(time)}, revision ${revision}${founding}`;
}

function formatTime(time: string): string {
  return `${time.slice(0, 19)}Z`;
}

/**
 * What a cluster that starts from `copy` lacks, as phrases that follow "Loses:".
 * @param context.dataDirs the folders that the nodes' etcds are meant to use, as `DataCopy.ref` names them.
 */
export function lossesOf(
  copy: DataCopy,
  context: CopySearch & { readonly dataDirs: readonly string[]; readonly nowMs: number },
): string[] {
  const { copies, gaps, dataDirs, nowMs } = context;
  const { folder, time } = copy;
  const otherStories = listStories(copies, copy.uid).flatMap(([other]) => other ?? []);
  // An emptied database is no cluster, but it shows that the cluster has gone on after this copy.
  const laterFolders = copies.filter((other) => !mayBeCluster(other) && other.revision > copy.revision);
  const losses = [...otherStories, ...laterFolders]
    .filter((other) => !contains(copy, other))
    .map((other) => `what only ${other.ref} has (${describeCopy(other)})`);
  const unseen = gaps.filter((gap) => mayHoldMore(gap, copy)).map(({ why }) => why);
  if (unseen.length > 0) losses.push(`whatever a newer copy may have (${unseen.slice(0, maxListedCopies).join('; ')})`);
  // A folder that etcd has itself written to until this outage was moved. Any other is an older copy.
  const isMembersData = (candidate: DataCopy) =>
    dataDirs.includes(candidate.ref) ||
    (candidate.folder?.isOriginal === true && nowMs - Date.parse(candidate.time) < outageWindowMs);
  // Without its log, as with a separate --wal-dir, a folder may lack the last writes.
  if (folder?.lastEntry === undefined || !isMembersData(copy)) {
    return [...losses, `every write after ${formatTime(time)}`];
  }
  // Every acknowledged write is on a majority of the members, and so on at least one of any half of them.
  const voters = (folder.members ?? []).filter(({ id, learner }) => learner !== true && !folder.removed.includes(id));
  const hasWitness = (id: string) =>
    copies.some(
      (other) =>
        other.folder?.memberId === id &&
        isMembersData(other) &&
        !isEmptyCopy(other.folder) &&
        mayShareRaftHistory(other.folder, folder),
    );
  const unseenVoters = voters.filter(({ id }) => !hasWitness(id)).map(({ name, id }) => name || id);
  if (unseenVoters.length * 2 <= voters.length) return losses;
  return [...losses, `any writes that reached only ${unseenVoters.join(', ')}`];
}
