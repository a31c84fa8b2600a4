/** What a node has done of backups, does, and will do. */
import * as v from 'valibot';
import { failureRecord, memberDamage, snapshotSource } from '../protocol/messages.ts';
import { nodeName } from '../protocol/names.ts';
import { count, time } from '../protocol/values.ts';
import { drillReport } from './drill-messages.ts';
import { scheduleRecord } from './schedule.ts';

/** Something that was done, as it stands in the node's records. */
export const runRecord = v.object({
  kind: v.picklist(['backup', 'drill', 'prune', 'increment']),
  node: nodeName,
  /** Absent for what somebody asked for. */
  schedule: v.optional(v.string()),
  /** The time at which it was due. */
  tick: v.optional(time),
  /** Its name, or its URL where it has none. */
  store: v.string(),
  startedAt: time,
  endedAt: time,
  /** `settled`: another has done it, and this node has found that so; what is said of the snapshot is what the store has. */
  result: v.picklist(['done', 'failed', 'settled']),
  /** Of the snapshot. */
  name: v.optional(v.string()),
  sizeBytes: v.optional(count),
  storedBytes: v.optional(count),
  revision: v.optional(count),
  /** How what was stored has been checked. */
  verified: v.optional(v.string()),
  /** The member could not say that it had every write: it may have been cut off. */
  unconfirmed: v.optional(v.boolean()),
  /** As the snapshot's manifest has it: it holds far less than one that the store had before. */
  holdsLess: v.optional(v.object({ than: v.string(), why: v.string() })),
  /** What its recovery bundle lacks for a rebuild from nothing, as sentences; absent where no bundle was saved. */
  lacks: v.optional(v.array(v.string())),
  clusterUid: v.optional(v.string()),
  etcdClusterId: v.optional(v.string()),
  removed: v.optional(v.array(v.string())),
  drill: v.optional(drillReport),
  /** The backup on which a drill has passed a verdict, as its manifest identifies it. Absent if the drill failed for a reason of the node's. */
  drilled: v.optional(v.object({ schedule: v.string(), tick: time, time: v.optional(time) })),
  failure: v.optional(failureRecord),
  by: v.optional(v.string()),
});
export type RunRecord = v.InferOutput<typeof runRecord>;

/** A full backup or an increment that can be restored. */
export const restorePoint = v.object({
  name: v.string(),
  /** Its name, or its URL where it has none. */
  store: v.string(),
  /** The moment that it restores. */
  time,
  revision: count,
  verified: v.string(),
  schedule: v.optional(v.string()),
  etcdClusterId: v.optional(v.string()),
});
export type RestorePoint = v.InferOutput<typeof restorePoint>;

/** What a node found when it last followed the chains in a schedule's store. */
export const chainCheck = v.object({
  at: time,
  node: nodeName,
  store: v.string(),
  /** False for a directory on the node. */
  isShared: v.boolean(),
  /** The newest backup whose chain is complete and undamaged, and its tick. */
  newest: v.optional(restorePoint),
  tick: v.optional(time),
  /** The tick of the newest such full backup. */
  fullTick: v.optional(time),
  /** Why newer backups cannot be restored; `why` names the file too. */
  broken: v.optional(v.object({ file: v.string(), why: v.string() })),
});
export type ChainCheck = v.InferOutput<typeof chainCheck>;

/** What people were last told of a schedule, and when this node last failed to tell them something. */
export const toldNews = v.object({
  event: v.optional(v.string()),
  at: v.optional(time),
  failedAt: v.optional(time),
  why: v.optional(v.string()),
});
export type ToldNews = v.InferOutput<typeof toldNews>;

/** What goes on at this moment. */
export const runUnderWay = v.object({
  kind: v.picklist(['backup', 'drill', 'prune']),
  schedule: v.optional(v.string()),
  tick: v.optional(time),
  startedAt: time,
  doneBytes: v.optional(count),
  totalBytes: v.optional(count),
});
export type RunUnderWay = v.InferOutput<typeof runUnderWay>;

/** GET /v1/backup */
export const backupState = v.object({
  node: nodeName,
  now: time,
  schedules: v.array(
    v.object({
      schedule: scheduleRecord,
      nextTick: v.optional(time),
      nextDrill: v.optional(time),
      /** Why this node would not take it now: it is fenced, an operation is open, it is paused. */
      held: v.optional(v.string()),
      told: v.optional(toldNews),
      check: v.optional(chainCheck),
    }),
  ),
  underWay: v.array(runUnderWay),
  /** Of this node, the newest first: the last, and of each schedule the newest that went well and that failed, however old. */
  runs: v.array(runRecord),
  /** The same of increments: earlier versions do not know of them. */
  increments: v.optional(v.array(runRecord)),
  /** The newest moment that can be restored, as far as this node knows. */
  newestVerified: v.optional(restorePoint),
  /** The operation that keeps everything else from this node. */
  openOperation: v.optional(v.string()),
  /** How this node's member takes part; absent where it does not answer. */
  role: v.optional(snapshotSource.entries.role),
  /** Set while this node's member is known to have a damaged database. */
  damage: v.optional(memberDamage),
  /** What it reads at this moment, as `URL NAME`: nobody may delete it. */
  reading: v.array(v.string()),
  /** Schedules that this version does not understand: a newer one has made them. */
  unreadable: v.array(v.object({ name: v.string(), why: v.string() })),
});
export type BackupState = v.InferOutput<typeof backupState>;
