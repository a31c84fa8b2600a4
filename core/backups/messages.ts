/** Requests and responses for schedules and backups. See core/api/routes for the routes. */
import * as v from 'valibot';
import { requesterName, broadcastReply } from '../cluster/access/messages.ts';
import { failureRecord, snapshotSource } from '../base/protocol/messages.ts';
import { nodeName } from '../base/protocol/names.ts';
import { answerIds } from '../data/snapshot/answers.ts';
import { backupHistory } from '../data/snapshot/lineage.ts';
import { bundleCaKeys, snapshotManifest } from '../data/snapshot/manifest.ts';
import { storeOrScheduleName, scheduleRecord, scheduleSpec, backupEncodingSettings } from './schedule.ts';
import { nonNegativeInt, shortText } from '../base/protocol/values.ts';
import { storeReference } from './store-messages.ts';

export const removeByNameRequest = v.object({ name: storeOrScheduleName, by: requesterName });

export const scheduleRequest = v.object({ schedule: scheduleSpec, by: requesterName });
export const scheduleReply = v.object({
  schedule: scheduleRecord,
  /** Why the responding node can't take the increments that the schedule requires. */
  noIncrements: v.optional(v.string()),
  /** An identical schedule already existed, and was kept. */
  unchanged: v.optional(v.boolean()),
  ...broadcastReply.entries,
});
export const schedulesReply = v.object({ node: nodeName, schedules: v.array(scheduleRecord) });

export const testNotifyRequest = v.object({ schedule: storeOrScheduleName });
/**
 * The result of sending a notification. `to` is the target with its secret removed, and `why` is set if delivery
 * failed.
 */
const notifyDelivery = v.object({ to: v.string(), why: v.optional(v.string()) });
export type NotifyDelivery = v.InferOutput<typeof notifyDelivery>;
export const testNotifyReply = v.object({ deliveries: v.array(notifyDelivery) });

/** `history` is absent if the agent isn't enrolled. */
export const historyReply = v.object({ history: v.optional(backupHistory) });

export const takeBackupRequest = v.object({
  store: storeReference,
  ...backupEncodingSettings.entries,
  withPki: v.optional(v.boolean()),
  /** The cluster's name for file names and manifests, if the registry doesn't have one. */
  clusterName: v.optional(shortText),
  clusterUid: v.optional(shortText),
  /** Copied into the manifest. Set if the user chose a member that isn't known to belong to the cluster. */
  outside: v.optional(v.string()),
  by: requesterName,
});

export const runScheduleRequest = v.object({
  schedule: storeOrScheduleName,
  /** Skips retention after this backup. */
  keepsAll: v.optional(v.boolean()),
  by: requesterName,
});

export const acceptRequest = v.object({ ids: answerIds, schedule: v.optional(storeOrScheduleName) });
/** `accepted` has the IDs that are now in the history, whether or not they were before. */
export const acceptReply = v.object({ accepted: answerIds });

/**
 * The events that an agent streams during a backup or verification, one JSON line each. The last is `done` or `failed`.
 */
export const backupEvent = v.variant('event', [
  /** Identifies the source member. Sent right before the first byte. */
  v.object({ event: v.literal('source'), source: snapshotSource }),
  v.object({
    event: v.literal('progress'),
    /** `save`: streaming from etcd into the store. `verify`: reading it back. */
    phase: v.picklist(['save', 'verify']),
    doneBytes: nonNegativeInt,
    totalBytes: v.optional(nonNegativeInt),
  }),
  v.object({
    event: v.literal('done'),
    /** The file name in the store. */
    name: v.string(),
    manifest: snapshotManifest,
    /** The size in the store. */
    storedBytes: nonNegativeInt,
    tookMs: v.number(),
    verifyMs: v.optional(v.number()),
    /** Why the agent couldn't add the backup to the records on its own disk. */
    whyUnrecorded: v.optional(v.string()),
  }),
  v.object({ event: v.literal('failed'), tookMs: v.number(), failure: failureRecord }),
  /** The backups that retention has deleted. Follows the outcome of a schedule's backup. */
  v.object({ event: v.literal('deleted'), names: v.array(v.string()) }),
]);
export type BackupEvent = v.InferOutput<typeof backupEvent>;

export const etcdMachineRequest = v.object({ encryptTo: v.array(v.string()) });

/** The encrypted recovery bundle of an external etcd's machine, and why `restore` couldn't set the machine up from it. */
const etcdMachineBundle = v.object({
  base64: v.string(),
  whyUnusable: v.optional(v.string()),
  caKeys: v.optional(bundleCaKeys),
});
export type EtcdMachineBundle = v.InferOutput<typeof etcdMachineBundle>;

/** A node without etcd has no bundle to contribute. */
export const etcdMachineReply = v.object({ bundle: v.optional(etcdMachineBundle) });
