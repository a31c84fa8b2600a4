import * as v from 'valibot';

const atLeastOne = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

/** What is to stay: a snapshot stays while any of them wants it. No rules: everything stays. */
export const retentionRules = v.object({
  /** The newest so many. */
  last: v.optional(atLeastOne),
  /** The newest of each of the last so many hours, days, weeks (from Monday on) and months that have one; UTC. */
  hourly: v.optional(atLeastOne),
  daily: v.optional(atLeastOne),
  weekly: v.optional(atLeastOne),
  monthly: v.optional(atLeastOne),
  /** All that are not older. */
  withinSeconds: v.optional(atLeastOne),
  /** The newest, as many as fit into so many bytes, as they are stored. */
  totalBytes: v.optional(atLeastOne),
});
export type RetentionRules = v.InferOutput<typeof retentionRules>;
