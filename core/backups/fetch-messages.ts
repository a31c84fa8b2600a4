/** The requests that make a node fetch a backup and work on it. Only administrators may send them. */
import * as v from 'valibot';
import { clusterApiOwner } from '../data/kubernetes/cluster-api.ts';
import { pendingHelmRelease } from '../data/kubernetes/helm-releases.ts';
import { databaseContents } from '../base/protocol/found-backups.ts';
import { failureRecord, keyListingSource } from '../base/protocol/messages.ts';
import { operationId } from '../base/protocol/names.ts';
import { nonNegativeInt, sha256 } from '../base/protocol/values.ts';
import { changesLine, changesQuery } from '../data/snapshot/history/changes.ts';
import { chainCut } from '../data/snapshot/increment/chain.ts';
import { snapshotManifest } from '../data/snapshot/manifest.ts';
import { storeReference, storedFileName } from './store-messages.ts';

const stringList = v.array(v.string());
const base64String = v.pipe(v.string(), v.base64());
/** A string or undefined. Also accepts null or a missing field, because JSON drops fields that are undefined. */
const optionalText = v.pipe(
  v.optional(v.nullable(v.string()), null),
  v.transform((text) => text ?? undefined),
);

export const ageHeadersRequest = v.object({ store: storeReference, names: v.array(storedFileName) });
/** Each file's age header, or null if it isn't encrypted. */
export const ageHeadersReply = v.object({ headers: v.array(v.nullable(base64String)) });

const backupFileWithKey = v.object({
  name: storedFileName,
  /** From the manifest, whose signature the plugin has checked. */
  manifest: v.object({ sizeBytes: nonNegativeInt, sha256 }),
  /**
   * The file's decryption key, in base64. The format isn't validated, because a validation error would quote the secret
   * key.
   */
  fileKey: v.optional(v.string()),
});
export type BackupFileWithKey = v.InferOutput<typeof backupFileWithKey>;

const backupFields = {
  store: storeReference,
  /** A full snapshot, followed by its increments. */
  links: v.tupleWithRest([backupFileWithKey], backupFileWithKey),
  /** The manifest of the last file in `links`. */
  manifest: snapshotManifest,
};

export const fetchRequest = v.object({
  ...backupFields,
  /** Set if the chain ends within its last increment. */
  cut: v.optional(chainCut),
  /** How many more copies of the database the command will need disk space for. */
  moreCopies: nonNegativeInt,
  /** Whether the command may ask for a compact copy later. */
  mayCompact: v.optional(v.boolean()),
});
export type FetchRequest = v.InferOutput<typeof fetchRequest>;

/** The facts in which a compact copy differs from its original. */
export const compactCopyFacts = v.object({ sizeBytes: nonNegativeInt, sha256, withoutChecksum: v.boolean() });

const snapshotFactsSchema = v.object({
  file: v.string(),
  ...compactCopyFacts.entries,
  revision: nonNegativeInt,
  lastRevision: nonNegativeInt,
  liveKeys: nonNegativeInt,
  liveBytes: v.exactOptional(nonNegativeInt),
  etcdVersion: optionalText,
  alarms: v.array(v.object({ memberId: v.string(), alarm: v.string() })),
  members: v.array(
    v.object({ id: v.string(), name: v.string(), learner: v.boolean(), peerUrls: stringList, clientUrls: stringList }),
  ),
  authEnabled: v.boolean(),
  encryption: v.array(
    v.object({
      resource: v.string(),
      provider: v.string(),
      version: optionalText,
      keyName: optionalText,
      keys: nonNegativeInt,
    }),
  ),
  hasAgents: v.boolean(),
  pendingReleases: v.optional(v.pipe(v.array(pendingHelmRelease), v.readonly())),
  webhooks: stringList,
  tokenHashes: stringList,
  clusterUid: optionalText,
  authorities: stringList,
  server: v.optional(v.string()),
  kubernetesVersion: v.optional(v.string()),
  bindsKubeletClient: v.optional(v.boolean()),
  clusterApi: v.optional(clusterApiOwner),
  hasKubeadmConfig: v.optional(v.boolean()),
  contents: v.exactOptional(v.picklist(databaseContents)),
});

export const fetchEvent = v.variant('event', [
  v.object({
    event: v.literal('progress'),
    part: v.picklist(['fetch', 'join', 'verify']),
    doneBytes: nonNegativeInt,
    totalBytes: nonNegativeInt,
  }),
  v.object({
    event: v.literal('ready'),
    id: v.string(),
    facts: snapshotFactsSchema,
    /** Whether a compact copy is worthwhile. */
    isWorthCompacting: v.boolean(),
  }),
  /** `file` is set if one stored file is at fault. */
  v.object({ event: v.literal('failed'), failure: failureRecord, file: v.optional(v.string()) }),
]);
export type FetchProgress = Extract<v.InferOutput<typeof fetchEvent>, { event: 'progress' }>;

export const compareBackupRequest = v.object({ clusterUid: v.optional(v.string()) });

const keyCountSchema = v.object({ keys: nonNegativeInt, examples: stringList });
const keyDiffSummarySchema = v.object({
  keys: nonNegativeInt,
  groups: v.array(
    v.object({
      resource: v.string(),
      namespace: v.exactOptional(v.string()),
      keys: nonNegativeInt,
      examples: stringList,
    }),
  ),
  others: keyCountSchema,
  namespaces: stringList,
  permissions: stringList,
  nodes: v.exactOptional(stringList),
  secrets: v.exactOptional(
    v.object({ helmRecords: keyCountSchema, bootstrapTokens: keyCountSchema, others: keyCountSchema }),
  ),
});

export const dataLossDocumentSchema = v.union([
  v.object({
    snapshot: v.object({ file: v.string(), revision: nonNegativeInt, keys: nonNegativeInt }),
    live: v.object({ ...keyListingSource.entries, keys: nonNegativeInt }),
    lost: keyDiffSummarySchema,
    broughtBack: keyDiffSummarySchema,
    setBack: v.nullable(keyDiffSummarySchema),
    setBackUnknown: v.exactOptional(v.string()),
  }),
  v.object({
    snapshot: v.object({ file: v.string(), revision: nonNegativeInt }),
    live: v.null(),
    unreadable: failureRecord,
  }),
]);

export const stageBackupRequest = v.object({ operation: operationId });

export const historySearchRequest = v.object({
  ...backupFields,
  query: v.omit(changesQuery, ['source']),
  /** See `selectChanges`. */
  awaited: stringList,
});
export type HistorySearchRequest = v.InferOutput<typeof historySearchRequest>;

/**
 * One line of a history search's results. Before the final line with the revision span, the node sends a line for each
 * key that remains in `awaited` (see `selectChanges`).
 */
export const searchResultLine = v.union([
  changesLine,
  v.object({ awaited: v.string() }),
  v.object({ failure: failureRecord }),
]);
