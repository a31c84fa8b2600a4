/** Requests and responses for operations. See core/api/routes for the routes. */
import * as v from 'valibot';
import { encryptionConfiguration } from '../../data/keyspace/decryptable.ts';
import { clusterApiOwner } from '../../data/kubernetes/cluster-api.ts';
import {
  failureRecord,
  memberDamage,
  memberStatus,
  type EtcdProcess,
  type FailureRecord,
  nodeFields,
} from '../../base/protocol/messages.ts';
import { sharedKey } from '../../base/protocol/inspection.ts';
import { nodeName } from '../../base/protocol/names.ts';
import { type NodeData, detachedData, memberFolder } from '../../base/protocol/node-data.ts';
import { nonNegativeInt, shortText } from '../../base/protocol/values.ts';
import { addOn } from './add-ons.ts';
import { journalRecord } from './journal.ts';
import { apiServerEndpoint } from './locations.ts';
import { plan, type Plan } from './plan.ts';
import { workload } from './workload.ts';

/** An operation as stored on one node. */
export const storedOperation = v.object({
  plan,
  journal: v.array(journalRecord),
  closed: v.boolean(),
  /** Set while this node coordinates the operation. */
  coordinates: v.optional(v.boolean()),
});
export type StoredOperation = v.InferOutput<typeof storedOperation>;

/** `taken` is false if the operation was already open. */
export const operationOpenedReply = v.object({ taken: v.boolean() });

/** The node's operations, newest first. Paginated if `?after=` is given. */
export const operationsReply = v.object({
  node: nodeName,
  operations: v.array(storedOperation),
  /** The `after` value for the next page. */
  next: v.optional(v.string()),
});
export type OperationsReply = v.InferOutput<typeof operationsReply>;

export const progressEvent = v.object({
  event: v.literal('progress'),
  text: v.string(),
  doneBytes: v.optional(nonNegativeInt),
  totalBytes: v.optional(nonNegativeInt),
});

/** The events that an agent streams during a step, one JSON line each. The last is `done` or `failed`. */
export const stepEvent = v.variant('event', [
  progressEvent,
  v.object({ event: v.literal('done'), tookMs: v.number(), result: v.optional(v.unknown()) }),
  v.object({ event: v.literal('failed'), tookMs: v.number(), failure: failureRecord }),
]);
export type StepEvent = v.InferOutput<typeof stepEvent>;

export const closeRequest = v.object({
  outcome: v.picklist(['done', 'rolled-back', 'abandoned', 'withdrawn']),
  by: shortText,
});

export const setRunDirectionRequest = v.object({
  way: v.picklist(['back', 'on']),
  by: shortText,
  /** Roll back even if the new data may have been served. */
  force: v.optional(v.boolean()),
});
export type SetRunDirectionRequest = v.InferOutput<typeof setRunDirectionRequest>;

const memberList = v.array(
  v.object({ id: v.string(), name: v.string(), peerUrls: v.array(v.string()), learner: v.optional(v.boolean()) }),
);

/** Everything that planning needs to know about this node. Read-only. */
export const nodeStateReply = v.object({
  ...v.pick(nodeFields, ['node', 'etcd', 'noEtcd', 'bare', 'silent', 'kubeadm', 'fencedBy', 'installedAt']).entries,
  /** etcd's status, if it responds. */
  status: v.optional(memberStatus),
  /** The member list according to this member; read from its database or its log if it doesn't respond. */
  members: v.optional(memberList),
  /**
   * The members that could still be found in damaged files, when no complete list is readable. This list may omit
   * current members, or include former ones.
   */
  partialMembers: v.optional(memberList),
  /** How much of the raft log the member has. If etcd was found, exactly one of `raft` and `noRaft` is set. */
  raft: v.optional(
    v.object({
      clusterId: v.string(),
      memberId: v.string(),
      /** The index of the last entry that the member knows to be committed. */
      commitIndex: nonNegativeInt,
      /** The last applied entry. When read from disk, it comes from the database, which may be ahead of the log. */
      appliedIndex: nonNegativeInt,
      /** The newest entry in the log, committed or not. Absent if the log is unreadable. */
      lastEntry: v.optional(v.object({ term: nonNegativeInt, index: nonNegativeInt })),
      entriesAboveCommit: v.optional(nonNegativeInt),
      revision: nonNegativeInt,
      source: v.picklist(['live', 'disk']),
      /**
       * When the database was last written. For a member without quorum, that is the time of its last change or its
       * last start.
       */
      writtenAt: v.optional(v.string()),
    }),
  ),
  noRaft: v.optional(failureRecord),
  /** The old data of a fenced node, which reports no `data`. */
  fencedCopy: v.optional(memberFolder),
  detached: v.optional(detachedData),
  /**
   * What can still be read when `noRaft` is set: the database if its pages are intact, and the last log entry if it is
   * readable.
   */
  remains: v.optional(
    v.object({
      database: v.optional(v.object({ file: v.string(), revision: nonNegativeInt })),
      log: v.optional(
        v.object({ clusterId: v.string(), last: v.object({ term: nonNegativeInt, index: nonNegativeInt }) }),
      ),
    }),
  ),
  /** The owner of a stopped member's data directory, and the files in it that the owner lacks permission to use. */
  denied: v.optional(
    v.object({
      uid: nonNegativeInt,
      gid: nonNegativeInt,
      files: v.array(v.object({ path: v.string(), uid: nonNegativeInt, mode: nonNegativeInt })),
    }),
  ),
  /** The version that is running or ran last: `3.5.16`. */
  etcdVersion: v.optional(v.string()),
  /** The version of the member's data (`dataVersionOf`). Read only while the member has no leader, or is stopped. */
  dataVersion: v.optional(v.string()),
  /** Cluster API's name for the cluster, if it manages the Nodes. Read from the files of a member that has no leader. */
  clusterApi: v.optional(clusterApiOwner),
  /** etcd first, then any control-plane components. */
  workloads: v.array(workload),
  /** The node's other static pods, such as kube-vip. */
  addOns: v.optional(v.array(addOn)),
  /** Why etcd's membership flags must be edited by hand. Absent if an operation can edit them. */
  etcdFlagsFixed: v.optional(v.string()),
  apiServer: v.optional(apiServerEndpoint),
  /** The API server's `--etcd-servers` and its workload. Also set on nodes without etcd. */
  etcdServers: v.optional(
    v.object({
      list: v.string(),
      workload,
      /** Why the flag must be edited by hand. */
      fixed: v.optional(v.string()),
    }),
  ),
  places: v.optional(
    v.object({
      dataDir: v.string(),
      walDir: v.optional(v.string()),
      /**
       * The WAL directory is a mount point, on the host or in etcd's container. etcd can continue an existing log
       * there, but can't create one.
       */
      walIsMounted: v.optional(v.boolean()),
      besideData: v.string(),
      besideWal: v.optional(v.string()),
      /** The size of the current data, and the free space on its file system. */
      usedBytes: nonNegativeInt,
      freeBytes: nonNegativeInt,
      /** Free space for the operation's directory, and whether that is on the data's file system. */
      stateFreeBytes: nonNegativeInt,
      oneFileSystem: v.boolean(),
      /** Whether member data exists. */
      hasMember: v.boolean(),
    }),
  ),
  /** The file system of the container images, and whether it also holds etcd's data and the operation's directory. */
  imageDisk: v.optional(
    v.object({ totalBytes: nonNegativeInt, freeBytes: nonNegativeInt, hasData: v.boolean(), hasState: v.boolean() }),
  ),
  /** The tool that would build the data directory. */
  tool: v.optional(v.object({ program: v.string(), version: v.string(), path: v.string(), canBump: v.boolean() })),
  noTool: v.optional(failureRecord),
  /** An etcd binary that can be run even while etcd's container is stopped. */
  etcdProgram: v.optional(v.object({ version: v.string(), path: v.string() })),
  noEtcdProgram: v.optional(failureRecord),
  /**
   * What would prevent etcd or the API server from restarting, such as invalid certificates or a manifest that can't be
   * edited.
   */
  obstacles: v.array(failureRecord),
  /**
   * The API server's encryption configuration. Null if it has none; absent if there is no API server or the file is
   * unreadable.
   */
  encryption: v.nullish(encryptionConfiguration),
  /** The sha256 of the file in `encryption`. Keys of the same name may have different secrets on two nodes. */
  encryptionSha256: v.optional(v.string()),
  /** The CAs and the service account key, and whether the node has their private keys. */
  sharedKeys: v.optional(v.array(sharedKey)),
  /** The etcd and control-plane configuration files that an operation may move or edit. */
  configuration: v.optional(v.array(v.object({ path: v.string(), sha256: v.string() }))),
  /** The operation that is open on this node. */
  openOperation: v.optional(v.string()),
  /** Set while the member is known to have a damaged database. */
  damage: v.optional(memberDamage),
  /** The safety snapshots that operations took here, each with its etcd cluster ID. */
  snapshots: v.optional(
    v.array(v.object({ path: v.string(), takenAt: v.string(), clusterId: v.string(), revision: nonNegativeInt })),
  ),
  /**
   * The etcd clusters that operations on this node have replaced: the old and new cluster IDs, and the new cluster's
   * first revision.
   */
  succeeded: v.optional(v.array(v.object({ from: v.string(), to: v.string(), revision: v.optional(nonNegativeInt) }))),
  /**
   * Why this agent runs in its pod instead of on the host. Such an agent stops with its pod, and won't come back after
   * a reboot while the API server is down.
   */
  inPod: v.optional(v.string()),
  /** Set if Helm or another tool has deployed this agent. */
  isDeclared: v.optional(v.boolean()),
  /** The version in the image tag of the API server's manifest, such as `1.34.3`. */
  kubernetesVersion: v.optional(v.string()),
  /** The node's Kubernetes CAs, identified by `caIdentityOf`. */
  kubernetesCas: v.optional(v.array(v.string())),
  /** Whether this node's API server needs `kubeletClientGrant` in order to call the kubelets. */
  needsKubeletClientGrant: v.optional(v.boolean()),
  /** Whether this agent can reach the other agents. Without a CA, agents don't know about each other. */
  enrolled: v.optional(v.boolean()),
});
/**
 * The agent's reply, extended by the plugin for planners that replace the members' data. The plugin adds `data`, and
 * also adds `process` if etcd doesn't respond.
 */
export type NodeState = NodeStateReply & {
  readonly data?: NodeData | undefined;
  /** Why `data` could not be read. */
  readonly noData?: Pick<FailureRecord, 'what' | 'why'> | undefined;
  readonly process?: EtcdProcess | undefined;
  /** The kube-system UID of the cluster that the agents were installed for. */
  readonly installedUid?: string | undefined;
  /** The plan of `fencedBy`, if it was looked up. Null if no node has it any more. */
  readonly fencingPlan?: Plan | null | undefined;
  /** The plans of the later operations that have left the node out again. */
  readonly laterFencingPlans?: readonly (Plan | null)[] | undefined;
};

/** The part of a `NodeState` that the agent sends. */
export type NodeStateReply = v.InferOutput<typeof nodeStateReply>;

/** A state whose workloads and obstacles may be unknown. */
export type PartialNodeState = Pick<NodeState, 'node'> & Partial<NodeState>;

/** The files that operations moved aside on this node. */
export const retainedDataReply = v.object({
  node: nodeName,
  kept: v.array(
    v.object({
      operation: v.string(),
      path: v.string(),
      what: v.string(),
      sizeBytes: nonNegativeInt,
      since: v.string(),
      /** The original path. */
      inPlaceOf: v.optional(v.string()),
      /** Moved aside by a fence. Never deleted, because the component couldn't be started without it. */
      held: v.optional(v.boolean()),
    }),
  ),
  /** In the reply to a DELETE request, the reasons why some files weren't deleted. */
  needed: v.optional(v.array(failureRecord)),
});
export type RetainedDataReply = v.InferOutput<typeof retainedDataReply>;

/** What the cluster's quorum currently serves, according to the plugin. */
export interface LiveClusterSummary {
  /** 0 if there is no quorum. */
  readonly revision: number;
  readonly members: number;
  /**
   * The current cluster ID, and the IDs of the earlier clusters that it replaced through operations. Empty for older
   * plugins.
   */
  readonly clusters: readonly string[];
}
