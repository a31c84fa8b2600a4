/** GET /v1/usage: what fills the database of a member, a line of JSON each; complete when the last line has come. */
import * as v from 'valibot';
import { count } from './values.ts';

export const usagePath = '/v1/usage';
/** Query: the API server's prefix in etcd, where it is not the usual one. */
export const etcdPrefixQuery = 'prefix';

const taken = {
  resource: v.string(),
  namespace: v.optional(v.string()),
  liveBytes: count,
  oldRevisions: count,
  oldBytes: count,
};

export const usageLine = v.union([
  /** While the database is read. */
  v.object({ doneBytes: count, totalBytes: count }),
  /** The largest first, both. */
  v.object({ entry: v.object({ ...taken, liveKeys: count }) }),
  v.object({ object: v.object({ ...taken, name: v.string() }) }),
  /** The last line. */
  v.object({ end: v.object({ databaseBytes: count, pageBytes: count, freeBytes: count, overheadBytes: count }) }),
]);
export type UsageLine = v.InferOutput<typeof usageLine>;
