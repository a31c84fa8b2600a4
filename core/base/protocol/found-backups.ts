/** Backups that people made themselves, and left on a node: snapshot files and copies of a data directory. */
import * as v from 'valibot';
import { clusterUid } from './names.ts';
import { nonNegativeInt, absolutePath, shortText, isoTimeString } from './values.ts';

/**
 * Where to search for backups. `set-aside` covers only data directories that are next to or inside etcd's data
 * directory.
 */
export type SearchScope = 'everywhere' | 'set-aside';

/**
 * The kinds of content that a database can hold, ordered by how closely they resemble a Kubernetes cluster, closest
 * first. `contentsText` explains each kind.
 */
export const databaseContents = ['cluster', 'objects', 'other', 'events', 'nothing'] as const;
export type DatabaseContents = (typeof databaseContents)[number];

/** The facts about a backup that can be learned by reading only a few of its pages. */
const backupIdentitySchema = v.object({
  contents: v.picklist(databaseContents),
  revision: nonNegativeInt,
  clusterUid: v.optional(clusterUid),
  clusterCreatedAt: v.optional(isoTimeString),
  /** When the backup was taken, judging by the last lease renewal that it contains. */
  takenAt: v.optional(isoTimeString),
  raftIndex: v.optional(nonNegativeInt),
  /** A hash of the write at `revision`. */
  lastWrite: v.optional(shortText),
  /** The approximate number of database pages that hold the backup's keys. */
  leaves: v.optional(nonNegativeInt),
});
export type BackupIdentity = v.InferOutput<typeof backupIdentitySchema>;

const verdictSchema = v.variant('state', [
  v.object({
    state: v.literal('intact'),
    /** The database's revision. In a data directory, the write-ahead log may contain later revisions. */
    revision: nonNegativeInt,
    /** The UID of its kube-system namespace. */
    clusterUid: v.optional(clusterUid),
    /** The number of live keys, excluding events and leases. */
    objects: v.optional(nonNegativeInt),
    /**
     * The average revision of the deletions in the backup's history. Set only if the deletions outnumber the remaining
     * objects.
     */
    emptiedAtRevision: v.optional(nonNegativeInt),
    /** The Kubernetes CAs in the backup, identified by `caIdentityOf`. */
    authorities: v.optional(v.array(shortText)),
    /**
     * The `lastWrite` hashes of other backups. A hash is in `continues` if this backup has the same write at that
     * revision, and in `contradicts` if it has a different write.
     */
    continues: v.optional(v.array(shortText)),
    contradicts: v.optional(v.array(shortText)),
  }),
  v.object({ state: v.literal('damaged'), why: shortText, clusterUid: v.optional(clusterUid) }),
  v.object({
    state: v.literal('unverified'),
    why: shortText,
    /** Set if the check was skipped only because another backup was chosen. */
    isNotChosen: v.optional(v.boolean()),
  }),
]);
export type BackupVerdict = v.InferOutput<typeof verdictSchema>;

const foundBackup = v.object({
  kind: v.picklist(['file', 'data-directory']),
  /** For a data directory, the folder with `snap` and `wal`. */
  path: absolutePath,
  /** The database's path inside the archive, if the archive holds several databases. */
  entry: v.optional(v.string()),
  /** The size of the file, or of the database in a directory or archive. */
  sizeBytes: nonNegativeInt,
  modifiedAt: isoTimeString,
  verdict: verdictSchema,
  /** Absent if the backup couldn't be examined. */
  identity: v.optional(backupIdentitySchema),
  /** Describes any later changes that are stored next to the backup, but that a restore wouldn't apply. */
  notApplied: v.optional(shortText),
  /** Set if a user other than root or etcd's user could have created or modified the backup. */
  isOpenToOthers: v.boolean(),
});
export type SurveyedBackup = v.InferOutput<typeof foundBackup>;

export const foundBackupsReply = v.object({
  /** Newest first. */
  backups: v.pipe(v.array(foundBackup), v.maxLength(100)),
  /** How many older backups were found but not listed. */
  notListed: v.optional(nonNegativeInt),
  /** The folder at which the search ran out of time, or reached its limit. */
  stoppedAt: v.optional(absolutePath),
});
export type FoundBackupsReply = v.InferOutput<typeof foundBackupsReply>;

export const backupDescription = v.object({
  sizeBytes: nonNegativeInt,
  modifiedAt: isoTimeString,
  /** The text of the manifest next to a file. */
  manifest: v.optional(v.string()),
  /** See `SurveyedBackup`. */
  notApplied: v.optional(shortText),
});

/** Builds the `node://` URL with which a SNAPSHOT argument refers to a file or folder on a node. */
export function formatNodeFileUrl(node: string, hostPath: string): string {
  return `node://${node}${hostPath}`;
}
