/** The options of etcd that `config get` shows and `config set` changes. */
import * as v from 'valibot';

/** By flag name. None of them holds a secret, or tells members where to find each other. */
export const settingNames = [
  'quota-backend-bytes',
  'heartbeat-interval',
  'election-timeout',
  'snapshot-count',
  'log-level',
  'initial-cluster-state',
] as const;
export type SettingName = (typeof settingNames)[number];

/** One member's settings, keyed by name. */
export const memberSettings = v.object({
  /** As written in etcd's configuration. A setting that isn't there has etcd's default. */
  values: v.record(v.string(), v.string()),
  /** Why a setting must be changed by hand, although an operation can edit etcd's configuration. */
  fixed: v.record(v.string(), v.string()),
});
export type MemberSettings = v.InferOutput<typeof memberSettings>;
