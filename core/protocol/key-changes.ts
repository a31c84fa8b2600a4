/** Changes of keys by hand, and a watch of all who change them. */
import * as v from 'valibot';
import { count } from './values.ts';

/** POST keyChange: keyChanged. One key, if it is still as it was seen. */
export const keyChangePath = '/v1/key';
/** GET, with `prefix` (latin1, several): keyWrite, a line of JSON each, until the caller hangs up. */
export const writesPath = '/v1/writes';

export const keyChange = v.object({
  /** Bytes, a character each (latin1). */
  key: v.pipe(v.string(), v.minLength(1)),
  /** The one that changed it last; 0 where there is no such key. */
  seenRevision: count,
  /** Base64. Without it the key is deleted. */
  value: v.optional(v.string()),
  /** Whether the key has a lease, which it is to keep. */
  keepsLease: v.optional(v.boolean()),
  /** The lease to attach the key to, in hexadecimal. Agents without `keyFactsPath` ignore it. */
  lease: v.optional(v.pipe(v.string(), v.regex(/^[\da-f]{1,16}$/))),
});
export type KeyChange = v.InferOutput<typeof keyChange>;

export const keyChanged = v.object({ revision: count });

export const keyWrite = v.object({
  key: v.string(),
  revision: count,
  /** 0 where it was deleted. */
  valueBytes: count,
  isDeletion: v.boolean(),
  /** Who wrote it, as far as the object's managedFields tell. */
  writer: v.optional(v.string()),
  /** Writes before this one that came faster than they were read. */
  missed: v.optional(count),
});
export type KeyWrite = v.InferOutput<typeof keyWrite>;
