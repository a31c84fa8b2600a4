/** Requests and responses for stores and their contents. See core/api/routes for the routes. */
import * as v from 'valibot';
import { requesterName, broadcastReply } from '../cluster/access/messages.ts';
import { failureRecord } from '../base/protocol/messages.ts';
import { nodeName } from '../base/protocol/names.ts';
import { nonNegativeInt, isoTimeString } from '../base/protocol/values.ts';
import { retentionRules } from './retention/rules.ts';
import { snapshotManifest } from '../data/snapshot/manifest.ts';
import { storeOrScheduleName } from './schedule.ts';

/** No subdirectories and no hidden files. */
export const storedFileName = v.pipe(v.string(), v.regex(/^[^./\0][^/\0]{0,254}$/, 'it is not a file name in a store'));

/** Identifies a store by its name in the registry, or by a full definition. */
export const storeReference = v.union([
  v.object({ name: storeOrScheduleName }),
  // core/backups/store validates the other fields.
  v.object({ definition: v.looseObject({ url: v.string() }) }),
]);
export type StoreReference = v.InferOutput<typeof storeReference>;

/** A definition without secrets; core/backups/store decides which fields are secret. */
const redactedStore = v.looseObject({ name: v.string(), version: nonNegativeInt, url: v.string() });

export const storesReply = v.object({ node: nodeName, stores: v.array(redactedStore) });

/** A definition without `version`, `by` and `at`. */
export const storeSpec = v.object({
  store: v.looseObject({ name: storeOrScheduleName, url: v.string() }),
  by: requesterName,
  /**
   * Required to replace an encrypting store with one that doesn't encrypt, since its schedules would continue in
   * plaintext.
   */
  withoutEncryption: v.optional(v.boolean()),
});
export const storeReply = v.object({ store: redactedStore, ...broadcastReply.entries });

/** The registry's store definitions, including secrets. */
export const storeDefinitionsReply = v.object({
  stores: v.array(v.looseObject({ name: v.string(), version: nonNegativeInt })),
});

export const storeRequest = v.object({ store: storeReference });
export const storeTestReply = v.object({
  node: nodeName,
  url: v.string(),
  locality: v.picklist(['shared', 'node']),
  writeMs: v.number(),
  readMs: v.number(),
  /** Whether the store refused to overwrite an existing file. If not, two agents may overwrite each other's files. */
  refusesToReplace: v.boolean(),
  /** The test file, if it could not be deleted. */
  leftBehind: v.optional(v.object({ name: v.string(), otherName: v.optional(v.string()), why: v.string() })),
  /** See `StoreTestResult`. */
  whyNoCleanUp: v.optional(v.string()),
  isTooSlowToTest: v.optional(v.boolean()),
  isVersioned: v.optional(v.boolean()),
});

/** One line of the response to /v1/stores/list. A response without a final `end` line was cut off. */
export const catalogLine = v.variant('line', [
  v.object({
    line: v.literal('snapshot'),
    name: v.string(),
    /** The size in the store. */
    sizeBytes: nonNegativeInt,
    modifiedAt: isoTimeString,
    manifest: snapshotManifest,
    archiveTier: v.optional(v.string()),
    restNamedUntil: v.optional(isoTimeString),
  }),
  /**
   * `incomplete`: the manifest is missing (the write is in progress or was interrupted), or the data file is.
   * `foreign`: not one of our files.
   */
  v.object({
    line: v.picklist(['incomplete', 'foreign']),
    name: v.string(),
    sizeBytes: v.optional(nonNegativeInt),
    modifiedAt: v.optional(isoTimeString),
    why: v.string(),
    /** True if the file has no manifest. */
    lacksManifest: v.optional(v.boolean()),
    /** True if the manifest is in an archive tier, and so could not be read. */
    isArchived: v.optional(v.boolean()),
    archiveTier: v.optional(v.string()),
    restNamedUntil: v.optional(isoTimeString),
    /** Set if the file is really an increment. */
    increment: v.optional(snapshotManifest),
  }),
  v.object({ line: v.literal('failed'), failure: failureRecord }),
  /** `isThere` is false for a directory that doesn't exist yet. */
  v.object({ line: v.literal('end'), isThere: v.optional(v.boolean()) }),
]);
export type CatalogLine = v.InferOutput<typeof catalogLine>;

export const readRequest = v.object({
  store: storeReference,
  name: storedFileName,
  offsetBytes: v.optional(nonNegativeInt, 0),
  lengthBytes: v.optional(nonNegativeInt),
});

/**
 * Sent as a JSON line before the file's bytes. An HTTP header won't do, because a store definition with CA certificates
 * is too long for one.
 */
export const writeRequest = v.object({
  store: storeReference,
  name: storedFileName,
  expectedBytes: v.optional(nonNegativeInt),
});
export const writeReply = v.object({ sizeBytes: nonNegativeInt, exclusive: v.picklist(['by-store', 'by-looking']) });

export const storedFileRequest = v.object({ store: storeReference, name: storedFileName });
export const damageRecheckReply = v.object({ isDamaged: v.boolean() });
export const digestReply = v.object({ sizeBytes: nonNegativeInt, sha256: v.string() });

/** Deletes snapshots with their manifests. */
export const deleteRequest = v.object({
  store: storeReference,
  /** Delete exactly these files and ignore missing ones. Used to clean up after a failed write. */
  filesAlone: v.optional(v.boolean()),
  names: v.pipe(v.array(storedFileName), v.maxLength(1000)),
});
export const deleteReply = v.object({ deleted: v.array(v.string()) });

/** Applies these rules to this cluster's snapshots only. */
export const pruneRequest = v.object({ store: storeReference, rules: retentionRules, dryRun: v.boolean() });
export const pruneReply = v.object({
  node: nodeName,
  dryRun: v.boolean(),
  kept: v.array(
    v.object({ name: v.string(), sizeBytes: nonNegativeInt, time: isoTimeString, because: v.array(v.string()) }),
  ),
  removed: v.array(
    v.object({ name: v.string(), sizeBytes: nonNegativeInt, time: isoTimeString, because: v.array(v.string()) }),
  ),
});
