/** The manifest beside a snapshot, FILE.json: its cluster, its content, its checksum. The snapshot is also usable without it. */
import { readFile } from 'node:fs/promises';
import * as v from 'valibot';
import { advise, asFailure, Failure, systemErrorCode } from '../../base/errors/failure.ts';
import { snapshotSource, nonExpiringKeyTotals } from '../../base/protocol/messages.ts';
import { fileName } from '../../base/protocol/names.ts';
import { nonNegativeInt, sha256 } from '../../base/protocol/values.ts';
import { replaceFile } from '../../base/files/durable.ts';

export const manifestFormat = 'kubectl-etcd.snapshot/v1';
/** A separate format, so that older versions don't mistake an increment for a full snapshot. */
export const incrementalManifestFormat = 'kubectl-etcd.increment/v1';

/** RFC 3339. */
const utcTime = v.pipe(v.string(), v.isoTimestamp(), v.endsWith('Z'));

/** The end of the log that a salvage replayed. `restore` compares it with the logs on the nodes. */
const salvagedLogSchema = v.object({
  clusterId: v.string(),
  last: v.object({ term: nonNegativeInt, index: nonNegativeInt }),
});
export type SalvagedWalSummary = v.InferOutput<typeof salvagedLogSchema>;

/** For each writer, the number of its last backup that belongs to the history. A writer is one run of one agent. */
export const lastNumbers = v.record(v.pipe(v.string(), v.regex(/^[0-9a-f]{12}$/)), nonNegativeInt);

/** A backup's place in its cluster's history: see lineage.ts. */
const backupLineage = v.object({
  /** Starts at 1, and increases with each restore, recovery or rebuild. */
  timeline: nonNegativeInt,
  writer: v.string(),
  /**
   * The backup's sequence number, assigned when it completed. It is higher than every number that the cluster assigned
   * before.
   */
  number: nonNegativeInt,
  /**
   * The next unused sequence number when the backup began. Sorting by this value orders backups by the age of their
   * data.
   */
  position: nonNegativeInt,
  /** The previous backup of the same kind, schedule and store. */
  after: v.optional(v.string()),
  /** When the cluster was last rebuilt. */
  rebuiltAt: v.optional(v.string()),
  /** The last backup number before the latest restore, recovery or adoption, even one with another tool. */
  decidedAfter: v.optional(nonNegativeInt),
  /** When the history's first backup was taken. Absent if an earlier release took that backup. */
  beganAt: v.optional(v.string()),
  /** The IDs of the owner's answers: see answers.ts. */
  accepted: v.optional(v.array(v.string())),
  /**
   * The last backup number of each writer in the history, up to and including this backup. Only the most recent writers
   * are listed.
   */
  ancestors: lastNumbers,
});
export type BackupLineage = v.InferOutput<typeof backupLineage>;

export const dataLoss = v.object({
  than: v.string(),
  why: v.string(),
  /**
   * The first backup that showed this drop in size, which distinguishes one data loss from the next. Older versions
   * omit this field.
   */
  since: v.optional(v.string()),
});

/** Whether a bundle has the private key of each CA that its certificates come from, by `caIdentityOf`. */
export const bundleCaKeys = v.record(v.string(), v.boolean());
export type BundleCaKeys = v.InferOutput<typeof bundleCaKeys>;

/**
 * The result of comparing a member's data with the other members'.
 * - `agrees`: a majority of the voters has the same data.
 * - `disputed`: another member has other data, and no majority shows which is right.
 * - `unknown`: too few members could be compared.
 */
export const memberAgreement = v.object({
  result: v.picklist(['agrees', 'disputed', 'unknown']),
  why: v.optional(v.string()),
});
export type MemberAgreement = v.InferOutput<typeof memberAgreement>;

/** What a backup is enough for, besides a restore. */
export const backupScope = v.object({
  /** Whether `rebuild` accepts the backup with nothing else. */
  canRebuild: v.boolean(),
  /** What is in the way, as sentences. */
  why: v.optional(v.array(v.string())),
  /** The machines of an external etcd that `restore` can set up after a reinstall. */
  etcdMachines: v.optional(v.array(v.string())),
  /** Those whose files are missing. Retention then keeps the last backup that has them all. */
  missingEtcdMachines: v.optional(v.array(v.string())),
});
export type BackupScope = v.InferOutput<typeof backupScope>;

/** etcd's revision at every half second from `from` until just before `to`: see increment/marks.ts. */
const revisionMarks = v.object({ from: utcTime, to: utcTime, steps: v.pipe(v.string(), v.regex(/^[\d,?]*$/)) });
export type RevisionMarks = v.InferOutput<typeof revisionMarks>;

const manifestFieldsSchema = v.object({
  format: v.picklist([manifestFormat, incrementalManifestFormat]),
  /** The hash of the whole file, including etcd's trailing checksum, so it matches the output of `sha256sum`. */
  sha256,
  sizeBytes: nonNegativeInt,
  /** The last revision in the file's `key` bucket. */
  revision: nonNegativeInt,
  /** The raft entry that the database had applied: its consistent index. */
  raftIndex: nonNegativeInt,
  /** From the file (etcd 3.5 and later), or else the member's term when the snapshot was taken. */
  raftTerm: nonNegativeInt,
  etcdVersion: v.string(),
  cluster: v.object({
    name: v.string(),
    /** UID of the kube-system namespace; absent without Kubernetes. */
    uid: v.optional(v.string()),
    etcdClusterId: snapshotSource.entries.etcdClusterId,
  }),
  members: snapshotSource.entries.members,
  /** When the data began to arrive from etcd, so that no later write is included; RFC 3339, UTC. Up to version 0.4.0, when the backup began. */
  time: utcTime,
  node: v.string(),
  memberId: snapshotSource.entries.memberId,
  pluginVersion: v.string(),
  /**
   * A revision that the snapshot must contain, taken from a linearizable read just before the snapshot. If that read
   * was not possible, holds the reason instead.
   */
  confirmed: v.union([v.object({ revision: nonNegativeInt }), v.object({ unconfirmed: v.string() })]),
  /** Why the snapshot's member may not belong to the cluster. Set only if the user explicitly chose such a member. */
  outside: v.optional(v.string()),
  /** Set if the snapshot was saved with --endpoints. Nobody could sign it, and `node` is only the member's name. */
  fromEndpoint: v.optional(v.boolean()),
  /** Set if the snapshot was salvaged from damaged files. Counts its keys by certainty. */
  salvaged: v.optional(
    v.object({
      isExact: v.boolean(),
      mayLackOthers: v.boolean(),
      exact: nonNegativeInt,
      possiblyStale: nonNegativeInt,
      possiblyDeleted: nonNegativeInt,
      lost: nonNegativeInt,
      log: v.optional(salvagedLogSchema),
    }),
  ),
  /** Other etcd instances on the node whose data is not included, usually the one for events. */
  without: v.optional(v.array(v.string())),
  /** Distinct keys at the last revision; absent if they were not counted. */
  keys: v.optional(nonNegativeInt),
  /** Database size without free pages. */
  inUseBytes: v.optional(nonNegativeInt),
  /** The amount of long-lived data (keys without a lease). Absent from increments, imports and older versions. */
  unleased: v.optional(nonExpiringKeyTotals),
  /**
   * Set if every page and record passed the checks of `snapshot verify` when the snapshot was saved. Older versions
   * didn't run these checks.
   */
  pagesChecked: v.optional(v.boolean()),
  /** Set if the agent tried to compare the member just before the backup. */
  compared: v.optional(memberAgreement),
  /** Set if this snapshot holds far less data than the previous one. Names that snapshot and says what shrank. */
  holdsLess: v.optional(dataLoss),
  /**
   * The stored file, if compressed or encrypted (core/backups/seal). `sha256` and `sizeBytes` above always describe the plain
   * snapshot.
   */
  stored: v.optional(
    v.object({
      name: fileName,
      sizeBytes: nonNegativeInt,
      sha256,
      compress: v.picklist(['zstd', 'gzip', 'none']),
      /** age recipients; empty if unencrypted. */
      encryptTo: v.array(v.string()),
      /**
       * The hash of the age header, up to and including the newline after its MAC. A node is given the file key only
       * for a header that matches this hash. Absent for unencrypted files, and from older versions.
       */
      headerSha256: v.optional(sha256),
      /**
       * An increment's index (increment/key-index.ts), encrypted to the same keys as the file. It is part of `stored`
       * because every version discards `stored` when it re-encrypts a file, so no index is left under the old keys.
       */
      keyIndex: v.optional(v.object({ header: v.optional(v.string()), data: v.string() })),
      /** Where a full backup has its index (core/backups/seal/appendix.ts). */
      appendix: v.optional(v.object({ offset: nonNegativeInt, sizeBytes: nonNegativeInt, sha256 })),
    }),
  ),
  /** The recovery bundle that is stored next to the snapshot (see core/backups/bundle). Bundles are always encrypted. */
  bundle: v.optional(
    v.object({
      name: fileName,
      sizeBytes: nonNegativeInt,
      sha256,
      /** Why the bundle lacks Kubernetes' keys, if it does. Older versions don't record this. */
      whyNoKeys: v.optional(v.string()),
      /** Why `rebuild` would refuse the bundle although it has those keys. Older versions don't record this. */
      whyIncomplete: v.optional(v.string()),
      /** Set if the node had all its files, and the defect shows only together with the snapshot. */
      hasAllFiles: v.optional(v.boolean()),
      /** Older versions don't record this. */
      scope: v.optional(backupScope),
      /** Older versions don't record this. */
      caKeys: v.optional(bundleCaKeys),
      /** The version of each of the agents' settings in the bundle, such as `schedule/main`. Absent in older backups. */
      settings: v.optional(v.record(v.string(), nonNegativeInt)),
    }),
  ),
  /** The schedule and the tick (RFC 3339, UTC) that the backup was taken for. */
  schedule: v.optional(
    v.object({
      name: v.string(),
      tick: utcTime,
      /**
       * Set if the requester isn't allowed to delete backups. Such a backup never causes retention to delete another
       * backup.
       */
      extra: v.optional(v.boolean()),
      /** The versions of the schedule and of its store, which let a node detect that it has missed a change. */
      versions: v.optional(v.object({ schedule: nonNegativeInt, store: nonNegativeInt, storeName: v.string() })),
      /** For earlier releases: the sum of those versions. */
      settings: v.optional(nonNegativeInt),
    }),
  ),
  /** Absent if the plugin or an earlier version wrote the backup. */
  lineage: v.optional(backupLineage),
  /** When the backup was last verified in the store, and how: `read-back`, `store-checksum` or `drill`. */
  verified: v.optional(v.object({ at: utcTime, how: v.string() })),
  /**
   * Set for an increment, which holds only the writes since another backup. core/data/snapshot/increment/chain.ts finds the
   * rest of its chain.
   */
  increment: v.optional(
    v.object({
      /** The increment holds the revisions after this revision. */
      from: nonNegativeInt,
      /** The preceding backup. Absent if this increment starts a new chain. */
      after: v.optional(
        v.object({
          name: fileName,
          sha256,
          time: v.pipe(v.string(), v.isoTimestamp()),
          number: v.optional(nonNegativeInt),
        }),
      ),
      /** Why this increment starts a new chain. */
      anew: v.optional(v.string()),
      /**
       * Set if this increment contains the changes from all of the schedule's increments since `after`. Those
       * increments may then be deleted.
       */
      merged: v.optional(v.boolean()),
      /** Absent if this increment starts a new chain, and from older versions. */
      marks: v.optional(revisionMarks),
    }),
  ),
  /**
   * A short hash of the last record, used to detect a restore: etcd still has that record unless the cluster has been
   * restored since. The hash is too short to reveal the record's value.
   */
  lastRecord: v.optional(v.pipe(v.string(), v.regex(/^[0-9a-f]{4}$/))),
  /**
   * Short hashes like `lastRecord`, covering the puts and deletions of the last 256 revisions (see
   * increment/fingerprint.ts). Older versions omit this field.
   */
  recentWrites: v.optional(v.object({ puts: v.string(), deletions: v.string() })),
  /** Reveals tampering by anyone with access to the store: core/backups/seal/sign.ts. */
  signature: v.optional(
    v.object({
      /** PEM, issued by the installation's CA. */
      certificate: v.string(),
      /** When it was signed: RFC 3339, UTC. */
      at: utcTime,
      /** The signature in Base64. It covers everything else in the manifest. */
      value: v.string(),
    }),
  ),
});
export type SnapshotManifest = v.InferOutput<typeof manifestFieldsSchema>;

const validManifestSchema = v.pipe(
  manifestFieldsSchema,
  v.check(
    ({ format, increment }) => (format === incrementalManifestFormat) === (increment !== undefined),
    'its increment fields are incomplete',
  ),
);

/**
 * The manifest's schema. It preserves unknown fields, because a newer version may have signed them, and the signature
 * wouldn't match without them.
 */
export const snapshotManifest = v.pipe(
  v.unknown(),
  v.rawTransform<unknown, SnapshotManifest>(({ dataset, addIssue, NEVER }) => {
    const parsed = v.safeParse(validManifestSchema, dataset.value, { abortEarly: true });
    // The schema transforms nothing, so the input can be returned as validated.
    if (parsed.success) return dataset.value as SnapshotManifest;
    const [issue] = parsed.issues;
    addIssue({ message: `${v.getDotPath(issue) ?? 'the whole'}: ${issue.message}` });
    return NEVER;
  }),
);

export function manifestPath(snapshotPath: string): string {
  return `${snapshotPath}.json`;
}

/** Reads the manifest beside a snapshot; undefined if there is none. @throws {Failure} `manifest-unreadable`, naming the field. */
export async function readManifest(snapshotPath: string): Promise<SnapshotManifest | undefined> {
  const file = manifestPath(snapshotPath);
  let text: string;
  try {
    text = await readFile(file, 'utf8');
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined;
    throw asFailure(error, { reason: 'manifest-unreadable', what: `cannot read the manifest ${file}` });
  }
  return parseManifest(text, file);
}

/** Decodes a manifest's text; `sourceName` names it in the failure. */
export function parseManifest(text: string, sourceName: string): SnapshotManifest {
  const unreadableFailure = (why: string, cause?: unknown) =>
    new Failure({
      reason: 'manifest-unreadable',
      what: `cannot understand the manifest ${sourceName}`,
      why,
      next: advise`to use the snapshot without its manifest, move the manifest elsewhere; a newer version may have written the manifest, so check yours: $ kubectl etcd version`,
      cause,
    });
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (cause) {
    throw unreadableFailure('it is not JSON', cause);
  }
  const result = v.safeParse(snapshotManifest, value, { abortEarly: true });
  if (result.success) return result.output;
  const [issue] = result.issues;
  throw unreadableFailure(issue.message);
}

export function serializeManifest(manifest: SnapshotManifest): string {
  return `${JSON.stringify(manifest, null, 2)}\n`;
}

/** Writes the manifest beside a snapshot, mode 0600, completely or not at all. @throws {Failure} `manifest-unwritable`. */
export async function writeManifest(snapshotPath: string, manifest: SnapshotManifest): Promise<void> {
  const file = manifestPath(snapshotPath);
  try {
    await replaceFile(file, serializeManifest(manifest), { partPath: `${file}.part` });
  } catch (error) {
    throw asFailure(error, { reason: 'manifest-unwritable', what: `cannot write the manifest ${file}` });
  }
}

/** A stored snapshot or increment. */
export interface NamedBackup {
  readonly name: string;
  readonly manifest: SnapshotManifest;
}

export type ClusterIdentity = Readonly<Pick<SnapshotManifest['cluster'], 'name' | 'uid'>>;

/** Compares the clusters by UID if both have one, because names can be reused or changed. */
export function isSameCluster(a: ClusterIdentity, b: ClusterIdentity): boolean {
  if (a.uid !== undefined && b.uid !== undefined) return a.uid === b.uid;
  return a.name === b.name;
}
