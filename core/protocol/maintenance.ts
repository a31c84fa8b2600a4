/** Requests about one member: its history, its alarms, how quick it is. All take etcdQuery. */
import * as v from 'valibot';
import { histogram } from './inspection.ts';
import { memberStatus } from './messages.ts';
import { count, hexId, time } from './values.ts';

export const maintenancePath = {
  /** GET: history. */
  history: '/v1/history',
  /** POST compactRequest: the history that is left. */
  compact: '/v1/compact',
  /** POST disarmRequest: alarmsReply, those that are still raised. */
  disarm: '/v1/alarms/disarm',
  /** POST: writeTest, after some seconds. Whoever hangs up ends it. */
  writeTest: '/v1/write-test',
  /** GET: memberLoad. */
  load: '/v1/load',
} as const;

const amount = v.pipe(v.number(), v.minValue(0));

export const history = v.object({
  /** The newest. */
  revision: count,
  /** The oldest that can still be read. */
  oldestRevision: count,
  /** Up to which the API servers compact next; absent where none has ever done so. */
  nextRevision: v.optional(count),
  dbSizeBytes: count,
  dbInUseBytes: count,
});
export type History = v.InferOutput<typeof history>;

export const compactRequest = v.object({ revision: v.pipe(count, v.minValue(1)) });

export const raisedAlarm = v.object({
  /** Hexadecimal; '0' where etcd named none. */
  memberId: hexId,
  alarm: v.picklist(['NOSPACE', 'CORRUPT']),
});
export const disarmRequest = v.object({ alarms: v.pipe(v.array(raisedAlarm), v.maxLength(100)) });
/** A short run of writes, at the rate of the smallest load of `etcdctl check perf`. */
export const writeTest = v.object({
  writes: count,
  perSecond: amount,
  slowestMs: amount,
  /** Standard deviation. */
  deviationMs: amount,
});
export type WriteTest = v.InferOutput<typeof writeTest>;

/** What a member has done since it was started, and how it is now. */
export const memberLoad = v.object({
  /** By the node's clock. */
  at: time,
  memberId: v.string(),
  status: memberStatus,
  /** Absent where its metrics cannot be had. */
  metrics: v.optional(
    v.object({
      puts: amount,
      deletes: amount,
      reads: amount,
      sentBytes: amount,
      receivedBytes: amount,
      slowRequests: amount,
      watchers: amount,
      walFsync: v.optional(histogram),
      backendCommit: v.optional(histogram),
      /** Round trips to other members. */
      peers: v.array(v.object({ memberId: v.string(), roundTrips: histogram })),
    }),
  ),
});
export type MemberLoad = v.InferOutput<typeof memberLoad>;

export const alarmsReply = v.object({ alarms: v.array(v.object({ memberId: v.string(), alarm: v.string() })) });
