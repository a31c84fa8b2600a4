/** A node's past, running and upcoming backup work. */
import * as v from 'valibot';
import { failureRecord, memberDamage, snapshotSource } from '../base/protocol/messages.ts';
import { nodeName } from '../base/protocol/names.ts';
import { nonNegativeInt, isoTimeString } from '../base/protocol/values.ts';
import { backupHistory } from '../data/snapshot/lineage.ts';
import { backupScope, dataLoss, memberAgreement } from '../data/snapshot/manifest.ts';
import { drillReport } from './drill-messages.ts';
import { scheduleRecord } from './schedule.ts';

/** The node's record of a finished run. */
export const runRecord = v.object({
  kind: v.picklist(['backup', 'drill', 'prune', 'increment']),
  node: nodeName,
  /** Absent for a manual run. */
  schedule: v.optional(v.string()),
  /** The time at which the run was due. */
  tick: v.optional(isoTimeString),
  /** The store's name, or its URL if it has no name. */
  store: v.string(),
  startedAt: isoTimeString,
  endedAt: isoTimeString,
  /** `settled`: this node found that another node had done the run. The snapshot's details then come from the store. */
  result: v.picklist(['done', 'failed', 'settled']),
  /** The snapshot's name. */
  name: v.optional(v.string()),
  sizeBytes: v.optional(nonNegativeInt),
  storedBytes: v.optional(nonNegativeInt),
  revision: v.optional(nonNegativeInt),
  /** How many of the backup's keys have no lease. Absent for increments, and in records stored by earlier releases. */
  unleasedKeys: v.optional(nonNegativeInt),
  /** The backup's number in the cluster's history. */
  number: v.optional(nonNegativeInt),
  /** How the stored file was verified. */
  verified: v.optional(v.string()),
  /** The member couldn't confirm that it had every write; it may have been partitioned. */
  unconfirmed: v.optional(v.boolean()),
  /** From the manifest: whether the member had the same data as the others. */
  compared: v.optional(memberAgreement),
  /** From the manifest: this snapshot holds far less data than an earlier one in the store. */
  holdsLess: v.optional(dataLoss),
  /** What the recovery bundle lacks for a rebuild from scratch, as sentences. Absent if no bundle was saved. */
  lacks: v.optional(v.array(v.string())),
  clusterUid: v.optional(v.string()),
  etcdClusterId: v.optional(v.string()),
  removed: v.optional(v.array(v.string())),
  drill: v.optional(drillReport),
  /**
   * The backup that a drill passed or failed, identified as in its manifest. Absent if the drill failed because of a
   * problem on the node.
   */
  drilled: v.optional(v.object({ schedule: v.string(), tick: isoTimeString, time: v.optional(isoTimeString) })),
  failure: v.optional(failureRecord),
  by: v.optional(v.string()),
});
export type RunRecord = v.InferOutput<typeof runRecord>;

/** A full backup or an increment that can be restored. */
const restorePoint = v.object({
  name: v.string(),
  /** The store's name, or its URL if it has no name. */
  store: v.string(),
  /** The point in time that it restores. */
  time: isoTimeString,
  revision: nonNegativeInt,
  verified: v.string(),
  schedule: v.optional(v.string()),
  etcdClusterId: v.optional(v.string()),
});
export type RestorePoint = v.InferOutput<typeof restorePoint>;

/**
 * A group of backups in a store that this cluster's agents have no record of writing, so the user must decide what they
 * are. The fields describe the last backup of the group.
 */
const storeQuestion = v.object({
  /**
   * - `rival`: another installation or a copy of this cluster wrote the backups. Stops deletions.
   * - `set-back`: the backups continue this cluster's history beyond the agents' records, as if a node had been
   * reverted. Stops deletions.
   * - `other-cluster`: another cluster wrote the backups.
   * - `left-behind`: a rebuild, a new CA or an earlier answer explains the backups, so they only take up space.
   */
  kind: v.picklist(['rival', 'other-cluster', 'set-back', 'left-behind']),
  name: v.string(),
  node: v.string(),
  time: v.optional(v.string()),
  cluster: v.optional(v.string()),
  writer: v.optional(v.string()),
  number: v.optional(nonNegativeInt),
  count: v.optional(nonNegativeInt),
  /** Whether the backup was signed by this installation. */
  isSigned: v.boolean(),
  /** True if the node that wrote the backup belongs to this cluster, but does not answer. */
  isSilent: v.optional(v.boolean()),
  /** True if `latest` would have to ask without the cluster. */
  isFork: v.optional(v.boolean()),
  /** True if the backup has a higher revision than this node's member. */
  isAhead: v.optional(v.boolean()),
  hasNewerSettings: v.optional(v.boolean()),
  /**
   * The newer encryption keys. Set while this node still uses keys that were withdrawn; `replaces` is the hash of the
   * withdrawn keys.
   */
  newerKey: v.optional(v.object({ recipients: v.array(v.string()), replaces: v.string() })),
  /**
   * The IDs that the user can pass to `--accept`: `intended` leaves the backups as they are, and `ours` adopts them as
   * this cluster's own.
   */
  intended: v.optional(v.string()),
  ours: v.optional(v.string()),
  /** How the cluster that wrote the backups differs from this one, as phrases. */
  differences: v.optional(v.array(v.string())),
});
export type StoreQuestion = v.InferOutput<typeof storeQuestion>;

/** The result of a node's last check of the chains in a schedule's store. */
export const backupChainStatus = v.object({
  at: isoTimeString,
  node: nodeName,
  store: v.string(),
  /** False for a directory on the node. */
  isShared: v.boolean(),
  /** The newest backup whose chain is complete and undamaged, and the time it was scheduled for. */
  newest: v.optional(restorePoint),
  tick: v.optional(isoTimeString),
  /** The scheduled time of the newest undamaged full backup. */
  fullTick: v.optional(isoTimeString),
  /** Why newer backups cannot be restored; `why` names the file too. */
  broken: v.optional(v.object({ file: v.string(), why: v.string() })),
  /** The size of the schedule's backups; set if the schedule limits it. */
  storedBytes: v.optional(nonNegativeInt),
  /** The snapshots that this node's `holdsLess` warnings refer to, but that are now missing or unusable. */
  gone: v.optional(v.array(v.string())),
  /** Why the store has no backup of the cluster's current state, and when this node first noticed. */
  outdated: v.optional(
    v.object({
      why: v.string(),
      since: isoTimeString,
      /** Set if the data is current, but the recovery bundle lacks Kubernetes' keys. */
      lacksKeys: v.optional(v.boolean()),
      /** Set if the data is current, but `rebuild` would refuse the recovery bundle. */
      isIncomplete: v.optional(v.boolean()),
      /** The newest backup's name, if etcd has been restored since that backup. */
      restoredSince: v.optional(v.string()),
    }),
  ),
  /**
   * The size-drop warning from the manifest of the newest full backup. Set only while the earlier, larger backup is
   * still in the store.
   */
  holdsLess: runRecord.entries.holdsLess,
  /** What the newest full backup is enough for. */
  scope: v.optional(backupScope),
  /** A hash of the recipients that this node would encrypt to. */
  recipients: v.optional(v.string()),
  questions: v.optional(v.array(storeQuestion)),
});
export type BackupChainStatus = v.InferOutput<typeof backupChainStatus>;

/** Why a node can't check a schedule's store, and since when. */
const checkFailure = v.object({ since: isoTimeString, failure: failureRecord });
export type CheckFailure = v.InferOutput<typeof checkFailure>;

/** The last notification sent for a schedule, and this node's last failure to send one. */
export const lastNotification = v.object({
  event: v.optional(v.string()),
  /** A sequence number for ordering notifications, because their timestamps may come from a wrong clock. */
  count: v.optional(nonNegativeInt),
  /** The kinds of problem that were reported. */
  problems: v.optional(v.array(v.string())),
  at: v.optional(isoTimeString),
  failedAt: v.optional(isoTimeString),
  why: v.optional(v.string()),
});
export type LastNotification = v.InferOutput<typeof lastNotification>;

/** A node's last attempt at recurring work other than a backup. See held-back.ts. */
export const workAttempt = v.object({
  work: v.string(),
  of: v.string(),
  atMs: nonNegativeInt,
  /** `times` counts the skips in a row, on all nodes. */
  skipped: v.optional(v.object({ why: v.string(), sinceMs: nonNegativeInt, times: nonNegativeInt })),
});
export type WorkAttempt = v.InferOutput<typeof workAttempt>;

/** A run in progress. */
const activeRun = v.object({
  kind: v.picklist(['backup', 'drill', 'prune']),
  schedule: v.optional(v.string()),
  tick: v.optional(isoTimeString),
  startedAt: isoTimeString,
  doneBytes: v.optional(nonNegativeInt),
  totalBytes: v.optional(nonNegativeInt),
});
export type ActiveRun = v.InferOutput<typeof activeRun>;

/** A backup that a node is about to take, or is taking. */
const backupClaim = v.object({
  schedule: v.string(),
  /** Absent for a backup that replaces an outdated or broken one, as after a restore. */
  tick: v.optional(isoTimeString),
  isIncrement: v.optional(v.boolean()),
  /** Set once the node has seen that no other node claims the backup. */
  isGranted: v.boolean(),
});
export type BackupClaim = v.InferOutput<typeof backupClaim>;

/** How an agent's machine differs from the one that it has on record, and the ID with which the owner can accept that. */
const machineChange = v.object({ differences: v.array(v.string()), id: v.string() });
export type MachineChange = v.InferOutput<typeof machineChange>;

export const backupState = v.object({
  node: nodeName,
  now: isoTimeString,
  schedules: v.array(
    v.object({
      schedule: scheduleRecord,
      nextTick: v.optional(isoTimeString),
      nextDrill: v.optional(isoTimeString),
      /** Why this node wouldn't take a backup now: a fence, an operation, or a paused schedule. */
      held: v.optional(v.string()),
      told: v.optional(lastNotification),
      /** The last message about access files. Absent without webhooks, and on agents that send no such message. */
      toldOfAccess: v.optional(lastNotification),
      check: v.optional(backupChainStatus),
      /** Set if this node's last attempt to check the store has failed. */
      checkFailure: v.optional(checkFailure),
    }),
  ),
  underWay: v.array(activeRun),
  claims: v.optional(v.array(backupClaim)),
  /**
   * This node's runs, newest first: the most recent ones, plus each schedule's latest success and latest failure,
   * however old.
   */
  runs: v.array(runRecord),
  /** Like `runs`, for increments. Separate so that they don't crowd out the other runs. */
  increments: v.optional(v.array(runRecord)),
  /** The newest moment that can be restored, as far as this node knows. */
  newestVerified: v.optional(restorePoint),
  /** Absent if the agent isn't enrolled. */
  history: v.optional(backupHistory),
  /** The kube-system UID found in this node's etcd, if it differs from the UID that the agents were installed for. */
  otherClusterUid: v.optional(v.string()),
  /** Set if this node may be a clone. No agent that sees this deletes a backup. */
  machineChange: v.optional(machineChange),
  /** Why this node can't save its history of the backups. */
  unsavedHistory: v.optional(v.string()),
  /** The operation that is open on this node. */
  openOperation: v.optional(v.string()),
  /** The role of this node's member; absent if the member doesn't respond. */
  role: v.optional(snapshotSource.entries.role),
  /** The node runs only an API server, and backs up the external etcd as its client. */
  isRemote: v.optional(v.boolean()),
  /** A recovery bundle from this node would lack Kubernetes' keys. Known only if a schedule saves bundles. */
  lacksKeys: v.optional(v.boolean()),
  /** Set while this node's member is known to have a damaged database. */
  damage: v.optional(memberDamage),
  /**
   * Set if Helm or another tool declares the backups. `readAt` is set only if the node's last attempt to read the
   * declaration succeeded.
   */
  declaration: v.optional(
    v.object({
      readAt: v.optional(isoTimeString),
      problem: v.optional(failureRecord),
      /** Why the declaration couldn't be read. Set only while that failure doesn't yet count as a `problem`. */
      whyUnread: v.optional(v.string()),
    }),
  ),
  attempts: v.optional(v.array(workAttempt)),
  /** Stores that get plain text although their owner hasn't chosen it. See `storesAwaitingChoice`. */
  storesWithoutKey: v.optional(v.array(v.object({ name: v.string(), url: v.string() }))),
  /** The files that this node is reading, as `URL NAME`. They must not be deleted. */
  reading: v.array(v.string()),
  /** Schedules from a newer version that this version can't parse. */
  unreadable: v.array(v.object({ name: v.string(), why: v.string() })),
});
export type BackupState = v.InferOutput<typeof backupState>;
