/** Requests to change keys manually and to watch all writes. */
import * as v from 'valibot';
import { nonNegativeInt } from './values.ts';

export const keyChangeRequest = v.object({
  /** One character per byte (latin1). */
  key: v.pipe(v.string(), v.minLength(1)),
  /** The key's last modification revision; 0 if it doesn't exist. */
  seenRevision: nonNegativeInt,
  /** The new value in Base64. If absent, the key is deleted. */
  value: v.optional(v.string()),
  /** Whether the key has a lease that it should keep. */
  keepsLease: v.optional(v.boolean()),
  /** The hexadecimal ID of the lease to attach the key to. */
  lease: v.optional(v.pipe(v.string(), v.regex(/^[\da-f]{1,16}$/))),
});
export type KeyChangeRequest = v.InferOutput<typeof keyChangeRequest>;

export const keyChangeReply = v.object({ revision: nonNegativeInt });

export const maxRangesPerDelete = 1_000;

export const rangeDeletion = v.object({
  /** The key ranges to delete. Both `first` and `last` are inclusive. */
  ranges: v.pipe(
    v.array(v.object({ first: keyChangeRequest.entries.key, last: keyChangeRequest.entries.key })),
    v.maxLength(maxRangesPerDelete),
  ),
  /** Keys that were written after this revision aren't deleted. */
  revision: nonNegativeInt,
});
export type RangeDeletion = v.InferOutput<typeof rangeDeletion>;

export const rangeDeletionReply = v.object({ deleted: nonNegativeInt });

export const keyWriteEvent = v.object({
  key: v.string(),
  revision: nonNegativeInt,
  /** 0 for a deletion. */
  valueBytes: nonNegativeInt,
  isDeletion: v.boolean(),
  /** The writer, according to the object's managedFields. */
  writer: v.optional(v.string()),
  /** How many earlier writes were dropped because they arrived faster than they were read. */
  missed: v.optional(nonNegativeInt),
});
export type KeyWriteEvent = v.InferOutput<typeof keyWriteEvent>;
