/** Requests and replies about stores and what is in them: see paths.ts for who asks what. */
import * as v from 'valibot';
import { by, toldReply } from '../access/messages.ts';
import { failureRecord } from '../protocol/messages.ts';
import { nodeName } from '../protocol/names.ts';
import { count, time } from '../protocol/values.ts';
import { snapshotManifest } from '../snapshot/manifest.ts';
import { retentionRules } from './retention/rules.ts';
import { definitionName } from './schedule.ts';

/** Flat within a store, and never hidden. */
export const storedFileName = v.pipe(v.string(), v.regex(/^[^./\0][^/\0]{0,254}$/, 'it is not a file name in a store'));

/** A store as a request names it: by its name in the register, or by all that is to be known of it. */
export const storeChoice = v.union([
  v.object({ name: definitionName }),
  // Decoded by core/store, which knows what it may say.
  v.object({ definition: v.looseObject({ url: v.string() }) }),
]);
export type StoreChoice = v.InferOutput<typeof storeChoice>;

/** A definition as it may be shown: core/store says what of it is secret. */
const shownStore = v.looseObject({ name: v.string(), version: count, url: v.string() });

/** GET /v1/stores */
export const storesReply = v.object({ node: nodeName, stores: v.array(shownStore) });
export type StoresReply = v.InferOutput<typeof storesReply>;

/** PUT /v1/stores: a definition but for `version`, `by` and `at`. */
export const storeWish = v.object({
  store: v.looseObject({ name: definitionName, url: v.string() }),
  by,
  /** Without it, one that encrypts is not replaced by one that does not: schedules would go on, in the clear. */
  withoutEncryption: v.optional(v.boolean()),
});
export const storeReply = v.object({ store: shownStore, ...toldReply.entries });
export type StoreReply = v.InferOutput<typeof storeReply>;

/** GET /v1/stores/definitions: as the register has them, with what is secret. */
export const definitionsReply = v.object({ stores: v.array(v.looseObject({ name: v.string(), version: count })) });
export type DefinitionsReply = v.InferOutput<typeof definitionsReply>;

/** POST /v1/stores/test, /v1/stores/list */
export const storeRequest = v.object({ store: storeChoice });
export const storeTestReply = v.object({
  node: nodeName,
  url: v.string(),
  locality: v.picklist(['shared', 'node']),
  writeMs: v.number(),
  readMs: v.number(),
  /** Whether the store refused to write over what was there: without that two agents may overwrite each other's. */
  refusesToReplace: v.boolean(),
});
export type StoreTestReply = v.InferOutput<typeof storeTestReply>;

/** A line of the reply to /v1/stores/list. The last is `end`: what ends without it has broken off. */
export const catalogLine = v.variant('line', [
  v.object({
    line: v.literal('snapshot'),
    name: v.string(),
    /** As it is stored. */
    sizeBytes: count,
    modifiedAt: time,
    manifest: snapshotManifest,
  }),
  /** `incomplete`: without a manifest (being written, or left by one that was cut off), or without its file. `foreign`: never one of ours. */
  v.object({
    line: v.picklist(['incomplete', 'foreign']),
    name: v.string(),
    sizeBytes: v.optional(count),
    modifiedAt: v.optional(time),
    why: v.string(),
    /** It is a snapshot all the same, for whoever knows increments: earlier versions read this line as that of a foreign file. */
    increment: v.optional(snapshotManifest),
  }),
  v.object({ line: v.literal('failed'), failure: failureRecord }),
  /** `isThere`: false of a directory that nobody has made yet. */
  v.object({ line: v.literal('end'), isThere: v.optional(v.boolean()) }),
]);
export type CatalogLine = v.InferOutput<typeof catalogLine>;

/** POST /v1/stores/read: the reply is blocks, as a snapshot's. */
export const readRequest = v.object({
  store: storeChoice,
  name: storedFileName,
  offsetBytes: v.optional(count, 0),
  lengthBytes: v.optional(count),
});

/** PUT /v1/stores/write: what stands before the file. Its store may have an authority's certificates in it: too long for a header. */
export const writeRequest = v.object({ store: storeChoice, name: storedFileName, expectedBytes: v.optional(count) });
export const writeReply = v.object({ sizeBytes: count, exclusive: v.picklist(['by-store', 'by-looking']) });

/** POST /v1/stores/digest, /v1/stores/verify, /v1/stores/recheck */
export const storedFileRequest = v.object({ store: storeChoice, name: storedFileName });
export const recheckReply = v.object({ isDamaged: v.boolean() });
export const digestReply = v.object({ sizeBytes: count, sha256: v.string() });

/** POST /v1/stores/delete: snapshots, each with its manifest. */
export const deleteRequest = v.object({
  store: storeChoice,
  /** These files alone, whether they are there or not: what a writer takes back that has failed. */
  filesAlone: v.optional(v.boolean()),
  names: v.pipe(v.array(storedFileName), v.maxLength(1000)),
});
export const deleteReply = v.object({ deleted: v.array(v.string()) });
export type DeleteReply = v.InferOutput<typeof deleteReply>;

/** POST /v1/stores/prune: by these rules, of this cluster's snapshots alone. */
export const pruneRequest = v.object({ store: storeChoice, rules: retentionRules, dryRun: v.boolean() });
export const pruneReply = v.object({
  node: nodeName,
  dryRun: v.boolean(),
  kept: v.array(v.object({ name: v.string(), sizeBytes: count, time, because: v.array(v.string()) })),
  removed: v.array(v.object({ name: v.string(), sizeBytes: count, time, because: v.array(v.string()) })),
});
export type PruneReply = v.InferOutput<typeof pruneReply>;
