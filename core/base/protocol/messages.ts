/**
 * The schemas of an agent's responses, from which both sides derive their types. Member and cluster IDs are hexadecimal
 * strings because they exceed 2^53; revisions, indexes and sizes are numbers.
 */
import * as v from 'valibot';
import { partKinds } from '../errors/advice.ts';
import type { Reason } from '../errors/reasons.ts';
import { redactMessage } from '../text/redact.ts';
import { watchedMember } from './former-members.ts';
import { nodeName, operationId } from './names.ts';
import { isoTimeString, nonNegativeInt, hexId, sha256, quotedText } from './values.ts';

/** The failures whose `why` quotes a log or a file, and so must be redacted. */
const reasonsNeedingRedaction = new Set<Reason>([
  'not-started',
  'settings-rejected',
  'member-not-in-sync',
  'kubelet-config-unreadable',
  'etcd-config-unreadable',
  'etcd-command-unreadable',
  'manifest-unreadable',
]);

/** A serialized Failure. */
export const failureRecord = v.pipe(
  v.object({
    // Any string is accepted, because agents of other versions have other reasons.
    reason: v.custom<Reason>((value) => typeof value === 'string'),
    what: v.string(),
    node: v.optional(v.string()),
    why: v.optional(v.string()),
    next: v.optional(v.string()),
    /** `next`, split into its steps and commands. Unknown kinds from newer agents are decoded as `text`. */
    nextParts: v.optional(v.array(v.object({ kind: v.fallback(v.picklist(partKinds), 'text'), text: v.string() }))),
    exit: v.optional(v.number()),
    timedOut: v.optional(v.boolean()),
  }),
  v.transform((record) =>
    record.why !== undefined && reasonsNeedingRedaction.has(record.reason)
      ? { ...record, why: redactMessage(record.why) }
      : record,
  ),
);
export type FailureRecord = v.InferOutput<typeof failureRecord>;

/** Installers that regenerate etcd's files at each start. We read those files but never edit them. */
export const installer = v.picklist(['k0s', 'k3s', 'kops', 'openshift', 'rke1', 'rke2']);
export type Installer = v.InferOutput<typeof installer>;

/** How etcd is run on a node, according to the agent's inspection. */
export const etcdSetup = v.object({
  /**
   * `container`: started by a unit or a container runtime outside Kubernetes. `embedded-process`: part or child of
   * another program.
   */
  host: v.picklist(['static-pod', 'systemd', 'process', 'container', 'embedded-process']),
  /** Absent if the user or kubeadm owns the configuration. */
  managedBy: v.optional(installer),
  /** The manifest, unit or (in local mode) process description that these settings were read from. */
  source: v.string(),
  name: v.string(),
  dataDir: v.string(),
  walDir: v.optional(v.string()),
  /** The URL that the agent connects to. */
  clientUrl: v.string(),
  advertisedClientUrls: v.array(v.string()),
  peerUrls: v.array(v.string()),
  /** The database quota; etcd's default if the flag is absent or zero. */
  quotaBytes: nonNegativeInt,
  /** From --listen-metrics-urls, or else the client URL. */
  metricsUrl: v.optional(v.string()),
  /** The bootstrap settings for an empty data directory; ignored if data exists. */
  initial: v.optional(
    v.object({ cluster: v.optional(v.string()), state: v.optional(v.string()), forcesNewCluster: v.boolean() }),
  ),
  /**
   * Set if etcd compares its data with its peers' data before it starts serving. kubeadm enables this with
   * --experimental-initial-corrupt-check.
   */
  comparesFirst: v.optional(v.boolean()),
  image: v.optional(v.string()),
  /** The host path of the etcd binary; absent if it is inside a container. */
  program: v.optional(v.string()),
  /**
   * The unit's environment file that sets the initial cluster. Absent if the initial cluster is set by flags, or not
   * set at all.
   */
  environmentFile: v.optional(v.string()),
  /** The --config-file. If set, etcd ignores all other options. */
  configFile: v.optional(v.string()),
  /** Other etcd instances on this node. They have separate data, and we never change them. */
  others: v.optional(v.array(v.object({ source: v.string(), name: v.string(), clientUrl: v.string() }))),
});
export type EtcdSetup = v.InferOutput<typeof etcdSetup>;

/** etcd's current process, or the static pod's newest container. */
export const etcdProcess = v.object({
  state: v.picklist(['running', 'exited', 'created', 'absent', 'unknown']),
  pid: v.optional(nonNegativeInt),
  startedAt: v.optional(v.string()),
  exitCode: v.optional(v.number()),
  restarts: v.optional(nonNegativeInt),
  /** The last error line in etcd's log, which explains why etcd isn't running. */
  lastError: v.optional(quotedText),
});
export type EtcdProcess = v.InferOutput<typeof etcdProcess>;

/** The operation that is open on this node. */
const openOperation = v.object({ id: operationId, title: v.string(), by: v.string() });
export type UnfinishedOperation = v.InferOutput<typeof openOperation>;

/**
 * Describes a voter that restarted with less data than it had before, because its disk was lost, replaced or reverted.
 * Since then, it may have voted for a leader that also lacks data.
 */
export const memberDataRegression = v.object({
  foundAt: v.string(),
  /** The newest entry known to be committed when the agent last saw the member. */
  had: v.object({ at: v.string(), term: nonNegativeInt, index: nonNegativeInt, revision: v.optional(nonNegativeInt) }),
  /**
   * Whether the cluster is missing the entry in `had`, or any earlier entry. `unknown` if the log doesn't reach back
   * that far.
   */
  missing: v.picklist(['nothing', 'something', 'unknown']),
});
export type MemberDataRegression = v.InferOutput<typeof memberDataRegression>;

/** Whether this node's member lost data within the last week, or drops every write now. */
export const dataRegressionReply = v.object({
  setBack: v.optional(memberDataRegression),
  dropsWrites: v.optional(v.boolean()),
  /** Set if the data files that etcd has open aren't the files that it would open after a restart. */
  isDetached: v.optional(v.boolean()),
  /** Set if etcd is running now, but is in a restart loop. */
  keepsRestarting: v.optional(v.boolean()),
  /** The former members that answered this agent's last check. */
  formerMembers: v.optional(v.array(watchedMember)),
});
export type SelfCheck = v.InferOutput<typeof dataRegressionReply>;

/** A member of etcd. The name is empty if it is unknown. */
const peer = v.object({ name: v.string(), urls: v.array(v.string()) });
export type Peer = v.InferOutput<typeof peer>;

export const maxBareAddresses = 64;

/** A machine that was searched, and has no etcd process, configuration, certificates or data. */
const bareMachine = v.object({ addresses: v.pipe(v.array(v.string()), v.maxLength(maxBareAddresses)) });
export type BareMachine = v.InferOutput<typeof bareMachine>;

/** This node's member, if it has one, and the other members that the node knows of. */
export const peersReply = v.object({ own: v.optional(peer), others: v.array(peer), bare: v.optional(bareMachine) });
export type PeersReply = v.InferOutput<typeof peersReply>;

/** A kubeadm process that is changing the node. */
const kubeadmRun = v.object({
  /**
   * The subcommand, such as `upgrade apply`. Arguments are never included, because they may contain tokens and keys.
   */
  command: v.string(),
  pid: nonNegativeInt,
  ageSeconds: nonNegativeInt,
});
export type KubeadmRun = v.InferOutput<typeof kubeadmRun>;

/** Fields shared by at least two of `agentReport`, `nodeDetails` and `nodeStateReply`. */
export const nodeFields = v.object({
  node: nodeName,
  /** When `kubectl etcd install` created this installation, if known. */
  installedAt: v.optional(v.string()),
  /** Exactly one of `etcd` and `noEtcd` is set. */
  etcd: v.optional(etcdSetup),
  noEtcd: v.optional(failureRecord),
  /** Set with `noEtcd` if there is no trace of etcd, as after a reinstall. */
  bare: v.optional(bareMachine),
  process: v.optional(etcdProcess),
  /** Why etcd does not answer. */
  silent: v.optional(failureRecord),
  /** Why the agent is keeping etcd stopped, or stopped it and won't restart it. */
  keptStopped: v.optional(failureRecord),
  /** The operation that fenced this node. The agent keeps etcd and the API server stopped. */
  fencedBy: v.optional(v.string()),
  kubeadm: v.optional(kubeadmRun),
});

/** The agent's identity, and what it found on its node. */
export const agentReport = v.object({
  ...v.pick(nodeFields, ['node', 'installedAt', 'etcd', 'noEtcd', 'keptStopped', 'process']).entries,
  protocol: v.number(),
  version: v.string(),
  /** The agent's `programBuild`. */
  build: v.optional(v.string()),
  /** Non-fatal problems on this node that the user should fix, as sentences. */
  warnings: v.optional(v.array(v.string())),
  openOperation: v.optional(openOperation),
  /** The last snapshot that a client with the backup role, such as a CronJob, has downloaded since the agent started. */
  lastJobSnapshot: v.optional(v.object({ at: isoTimeString, by: v.string() })),
});
export type AgentReport = v.InferOutput<typeof agentReport>;

/** The files that remain in the state directory after the agent is removed. */
export const agentRemovalReply = v.object({ kept: v.array(v.string()) });

/** One member's Status response from etcd. */
export const memberStatus = v.object({
  version: v.string(),
  dbSizeBytes: nonNegativeInt,
  dbInUseBytes: nonNegativeInt,
  /** '0' if the member knows no leader. */
  leader: hexId,
  raftTerm: nonNegativeInt,
  raftIndex: nonNegativeInt,
  raftAppliedIndex: nonNegativeInt,
  /** The key space revision, from the response header. */
  revision: nonNegativeInt,
  learner: v.boolean(),
  errors: v.array(v.string()),
  /** How long a linearizable read took. Absent if it timed out, or on a learner. */
  readMs: v.optional(v.number()),
  /** etcd's error message, if it confirmed the read but denied the agent access because authentication is enabled. */
  wantsUser: v.optional(v.string()),
  /** The next three are absent before etcd 3.6. */
  storageVersion: v.optional(v.string()),
  /** etcd 3.6.5 leaves this out if the quota is the default. */
  reportedQuotaBytes: v.optional(v.number()),
  downgrade: v.optional(v.object({ enabled: v.boolean(), targetVersion: v.string() })),
});
export type MemberStatus = v.InferOutput<typeof memberStatus>;

/** An entry in etcd's member list. */
export const listedMember = v.object({
  id: hexId,
  /** Empty if the member was added but never started. */
  name: v.string(),
  learner: v.boolean(),
  peerUrls: v.array(v.string()),
  clientUrls: v.array(v.string()),
});
export type ListedMember = v.InferOutput<typeof listedMember>;

const memberWithStatus = v.object({
  ...listedMember.entries,
  /** The client URL that was queried. */
  endpoint: v.optional(v.string()),
  status: v.optional(memberStatus),
  /** The connection error, if there is no status. */
  error: v.optional(v.string()),
  /** Set if --endpoints doesn't lead to this member, so that its state is unknown. */
  isUnreached: v.optional(v.boolean()),
  /**
   * The other cluster's ID, if the etcd at that URL belongs to another cluster. Most likely the member was wiped and
   * started a new cluster.
   */
  otherCluster: v.optional(hexId),
});
export type MemberWithStatus = v.InferOutput<typeof memberWithStatus>;

/** True for a voter that confirms reads, or a learner that knows a leader. */
export function isMemberHealthy({ learner, status }: MemberWithStatus): boolean {
  return status !== undefined && status.leader !== '0' && (learner || status.readMs !== undefined);
}

/** The member list according to this node's member, with the status that each member reports. */
export const membersReply = v.object({
  /** The operation that is open on the responding node. */
  openOperation: v.optional(openOperation),
  node: nodeName,
  etcdClusterId: hexId,
  /** The ID of the member on the responding node. */
  memberId: hexId,
  /** True if the node runs no member. `memberId` is then the member of the external etcd that the agent queried. */
  isRemote: v.optional(v.boolean()),
  members: v.array(memberWithStatus),
  /** `NOSPACE` and `CORRUPT` by member ID. Read from Status.errors, which works without quorum. */
  alarms: v.array(v.object({ memberId: hexId, alarm: v.string() })),
});
export type MembersReply = v.InferOutput<typeof membersReply>;

/** Describes a snapshot's source. Sent before the first byte, in the header `x-snapshot-source`. */
export const snapshotSource = v.object({
  node: nodeName,
  etcdClusterId: hexId,
  memberId: hexId,
  memberName: v.string(),
  etcdVersion: v.string(),
  role: v.picklist(['leader', 'follower', 'learner', 'no leader']),
  raftTerm: nonNegativeInt,
  raftIndex: nonNegativeInt,
  members: v.array(listedMember),
  /** An estimate for progress output only, because the database may grow before the snapshot begins. */
  dbSizeBytes: nonNegativeInt,
  /** The size without free pages. */
  dbInUseBytes: v.optional(nonNegativeInt),
  /**
   * The revision of a linearizable read made right before the snapshot. The snapshot therefore holds every write
   * acknowledged up to that read. If the member couldn't confirm the read, this is absent and `unconfirmed` says why.
   */
  confirmedRevision: v.optional(nonNegativeInt),
  unconfirmed: v.optional(v.string()),
  /** Other etcd instances on the node, whose data (usually events) isn't in this snapshot. */
  without: v.optional(v.array(v.string())),
  /** Set for a member without a node. */
  fromEndpoint: v.optional(v.boolean()),
});
export type SnapshotSource = v.InferOutput<typeof snapshotSource>;

/** Describes the keys' source. Sent before the first key, in the header `x-keys-source`. */
export const keyListingSource = v.object({
  node: nodeName,
  etcdClusterId: hexId,
  memberId: hexId,
  /** All keys are listed as of this revision. */
  revision: nonNegativeInt,
  /**
   * Why the member couldn't confirm that it has every acknowledged write (no quorum, or a learner). Absent if it could.
   */
  unconfirmed: v.optional(v.string()),
  /**
   * The number of voters, from a member list that a quorum has confirmed. Absent without a quorum.
   */
  members: v.optional(nonNegativeInt),
});
export type KeyListingSource = v.InferOutput<typeof keyListingSource>;

/**
 * The number of live keys without a lease, and the total size of their names and values. Estimated from a sample if
 * there are too many to read.
 */
export const nonExpiringKeyTotals = v.object({ keys: nonNegativeInt, bytes: nonNegativeInt });
export type NonExpiringKeyTotals = v.InferOutput<typeof nonExpiringKeyTotals>;

/** What the last page check found in a member's database. */
export const memberDamage = v.object({ foundAt: v.string(), why: v.string() });
export type MemberDamage = v.InferOutput<typeof memberDamage>;

/** The last block of a stream of blocks. */
export const blockStreamTrailer = v.object({
  lengthBytes: nonNegativeInt,
  /**
   * The hash of everything sent. For a snapshot, the hash excludes the last 32 bytes, so it equals etcd's trailing
   * checksum.
   */
  sha256,
  /** The result of a snapshot's page check. Absent if the check couldn't run. */
  pages: v.optional(v.union([v.object({ damage: v.string() }), v.object({ unleased: nonExpiringKeyTotals })])),
});
export type BlockStreamTrailer = v.InferOutput<typeof blockStreamTrailer>;
