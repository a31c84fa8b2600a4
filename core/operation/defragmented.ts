import * as v from 'valibot';
import { count } from '../protocol/values.ts';

/** The journal's result of a defragmentation: each member's database size before and after. */
export const defragmented = v.object({
  members: v.array(
    v.object({ name: v.string(), beforeBytes: count, afterBytes: count, quotaBytes: v.optional(count) }),
  ),
});
export type Defragmented = v.InferOutput<typeof defragmented>;
