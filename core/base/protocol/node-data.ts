/** What is on a node's disk, whether or not its etcd answers, and which peers the node can reach. */
import * as v from 'valibot';
import { nonNegativeInt } from './values.ts';

/** Where kubeadm keeps etcd's data unless it is told otherwise. */
export const defaultDataDir = '/var/lib/etcd';

const logPositionSchema = v.object({ term: nonNegativeInt, index: nonNegativeInt });

/** The first entry of a raft term, and a checksum of the first request that the term's leader logged. */
const termStart = v.object({ ...logPositionSchema.entries, firstRequest: v.optional(nonNegativeInt) });
export type TermStart = v.InferOutput<typeof termStart>;

/** A summary of a write-ahead log, detailed enough to tell whether another log contains all of this log's writes. */
const walSummary = v.object({
  /** The index of the first entry that this summary covers. */
  from: nonNegativeInt,
  /** The last write of each term, oldest first. */
  lastWrites: v.array(logPositionSchema),
  /** The start of each term, oldest first. */
  termStarts: v.optional(v.array(termStart)),
  /** The last write that is known to be committed. */
  lastCommittedWrite: v.optional(logPositionSchema),
  writeCount: nonNegativeInt,
  /** The index at which --force-new-cluster most recently made this log diverge from the other members' logs. */
  forcedAt: v.optional(nonNegativeInt),
  /** How the cluster began, if the log reaches back that far. */
  origin: v.optional(v.picklist(['empty', 'restored'])),
  /** A checksum of the cluster's first request, which distinguishes clusters that were created with the same IDs. */
  firstRequest: v.optional(nonNegativeInt),
});
export type WalSummary = v.InferOutput<typeof walSummary>;

/** Describes one etcd `member` folder. Fields that can't be read are absent. */
export const memberFolder = v.object({
  folder: v.string(),
  clusterId: v.optional(v.string()),
  memberId: v.optional(v.string()),
  members: v.optional(
    v.array(
      v.object({ id: v.string(), name: v.string(), peerUrls: v.array(v.string()), learner: v.optional(v.boolean()) }),
    ),
  ),
  /** The IDs of removed members. If a removed member connects, etcd tells it to exit. */
  removed: v.array(v.string()),
  /** Set if the database still lists members that --force-new-cluster or a restore has dropped from the log. */
  hasGhostMembers: v.optional(v.boolean()),
  /** The UID of the kube-system namespace. */
  uid: v.optional(v.string()),
  /** When the kube-system namespace was created. */
  createdAt: v.optional(v.string()),
  /** How many values in the database differ from the log. Checked only while the member has no quorum, or a peer is down. */
  alteredCount: v.optional(nonNegativeInt),
  /**
   * Set if the altered values were found while the member had a quorum, which means that the member's data hash
   * includes them.
   */
  servesAlteredValues: v.optional(v.boolean()),
  /** The database's revision, and the last entry that it has applied. */
  revision: v.optional(nonNegativeInt),
  appliedIndex: v.optional(nonNegativeInt),
  /** The term of the entry at `appliedIndex`. Available since etcd 3.5. */
  appliedTerm: v.optional(nonNegativeInt),
  /** An estimate of the revision once the whole log is applied. */
  newestRevision: nonNegativeInt,
  lastEntry: v.optional(logPositionSchema),
  log: v.optional(walSummary),
  writtenAt: v.optional(v.string()),
});

const dataCopy = v.object({
  ...memberFolder.entries,
  /**
   * Describes the surviving member's data from before a recovery. Set if the recovery raised the revisions, and so
   * created this cluster with new IDs and a new log.
   */
  recoveredFrom: v.optional(memberFolder),
  /** When the cluster first ran, if the log goes back to its empty start. */
  firstRanAt: v.optional(v.string()),
  /** Set for an unused folder that nobody has moved or copied since etcd last wrote to it. */
  isLeftInPlace: v.optional(v.boolean()),
});
export type MemberDataCopy = v.InferOutput<typeof dataCopy>;

/**
 * The result of connecting to a peer URL. `closed`: the connection was refused. `unreachable`: it timed out, or there
 * is no route. `silent`: it opened, but no response came. `rejects`: the response wasn't a member list.
 */
const peerProbe = v.object({
  url: v.string(),
  result: v.picklist(['answers', 'closed', 'unreachable', 'silent', 'rejects']),
  why: v.optional(v.string()),
});
export type PeerProbe = v.InferOutput<typeof peerProbe>;

/**
 * Whether the host name failed to resolve. Checks the resolver's error message, which agents of every version pass on.
 */
export function isUnresolved({ why = '' }: Pick<PeerProbe, 'why'>): boolean {
  return why.startsWith('getaddrinfo ');
}

/** Describes an etcd whose open data files aren't the files that it would open after a restart. */
export const detachedData = v.object({
  pid: nonNegativeInt,
  /** The `member` folder that etcd has open. Absent if its files were deleted, or weren't found. */
  folder: v.optional(v.string()),
  /**
   * The rename that would put the files back, if a rename can. `isOccupied` is true if something else now exists at the
   * destination.
   */
  moveBack: v.optional(v.object({ from: v.string(), to: v.string(), isOccupied: v.boolean() })),
  /** The data directory in use, if the manifest has been edited since etcd started. */
  earlierDataDir: v.optional(v.string()),
});
export type DetachedData = v.InferOutput<typeof detachedData>;

/** Returns the rest of a sentence that starts with "etcd". */
export function describeDetachedData({ folder }: DetachedData, dataDir = 'its data directory'): string {
  return folder === undefined
    ? `runs on files that are no longer in ${dataDir}`
    : `runs on ${folder.replace(/\/member$/, '')}, but its next start uses ${dataDir}${folder.endsWith('/member') ? '' : '/member'}`;
}

/** The requests that deleted the objects of a vital kind. etcd's history still has the state before them. */
const massDeletion = v.object({
  /** The revision of the first request. */
  revision: nonNegativeInt,
  /** Set unless a single request emptied all `folders`. */
  isInBatches: v.optional(v.boolean()),
  /**
   * Set if there may have been batches before the revision `before`, usually because the history is compacted there.
   * `lastingKeys` counts etcd's keys just before `revision`, except for events, to compare them with a backup's.
   */
  unseen: v.optional(v.object({ before: nonNegativeInt, lastingKeys: nonNegativeInt })),
  /** The emptied folders below the API server's prefix, such as `secrets`. Later requests may have emptied some. */
  folders: v.array(v.string()),
  /** How many keys Kubernetes had just before the deletion, and how many it has now. */
  keysBefore: nonNegativeInt,
  keysNow: nonNegativeInt,
  /** The UID of the kube-system namespace before the deletion. */
  uid: v.optional(v.string()),
});
export type MassDeletion = v.InferOutput<typeof massDeletion>;

export const nodeData = v.object({
  /** The data directory that was inspected. */
  dataDir: v.optional(v.string()),
  /** The data that etcd has open or, if etcd is stopped, the contents of its data directory. Absent if there is none. */
  own: v.optional(dataCopy),
  /** When the `member` folder in `own` was created, if the file system records creation times. */
  ownSince: v.optional(v.string()),
  /**
   * Set if etcd would open different files after a restart. `next` describes the data in the configured directory, if
   * there is any.
   */
  detached: v.optional(v.object({ ...detachedData.entries, next: v.optional(dataCopy) })),
  /** Copies that somebody moved aside since our last restore or recovery, newest first. */
  setAside: v.array(dataCopy),
  /**
   * Data directories that were created after the one in `own`, and are still where an etcd left them. They may also be
   * in `setAside`. Like `deletion`, this is reported only to `doctor`.
   */
  laterFolders: v.optional(v.array(dataCopy)),
  deletion: v.optional(massDeletion),
  /** When etcd's certificate or manifest was written, whichever is older. */
  setUpAt: v.optional(v.string()),
  /** When the kubelet finished joining a cluster. Absent unless kubeadm has set it up completely. */
  joinedAt: v.optional(v.string()),
  /** Set if the data directory doesn't survive a reboot. */
  volatile: v.optional(
    v.object({
      /** The mount point of a file system in memory, or else /tmp, which most systems clean at boot. */
      folder: v.string(),
      isInMemory: v.boolean(),
      /** When the node last started, if etcd was already configured to use this directory then. */
      emptiedAt: v.optional(v.string()),
    }),
  ),
  /** When an entry was last added to or removed from the data directory. */
  folderChangedAt: v.optional(v.string()),
  /** A file system that belongs at or above the data directory, but isn't mounted. */
  missingMount: v.optional(v.string()),
  /**
   * Whether the member applies writes. `dropped` means that the log is behind the database, so etcd skips every new
   * entry. Absent if there is no quorum.
   */
  writes: v.optional(v.picklist(['applied', 'unconfirmed', 'dropped'])),
  /** Whether etcd confirms reads. If it does, its data keeps changing. */
  isServing: v.optional(v.boolean()),
  listenPeerUrls: v.array(v.string()),
  /** The results of probing, from this node, each peer URL in the member list and in this member's flags. */
  peers: v.array(peerProbe),
});
export type NodeData = v.InferOutput<typeof nodeData>;
