/** Requests and replies about operations: see paths.ts for who asks what. */
import * as v from 'valibot';
import { failureRecord, foundEtcd, memberDamage, memberStatus } from '../protocol/messages.ts';
import { nodeName } from '../protocol/names.ts';
import { count, shortText } from '../protocol/values.ts';
import { encryptionConfiguration } from '../snapshot/keys/decryptable.ts';
import { journalRecord } from './journal.ts';
import { apiServerPlace } from './places.ts';
import { plan } from './plan.ts';
import { workload } from './workload.ts';

/** What is kept of an operation on one node. */
export const keptOperation = v.object({ plan, journal: v.array(journalRecord), closed: v.boolean() });
export type KeptOperation = v.InferOutput<typeof keptOperation>;

/** POST /v1/operations: whether it was taken up now, or had been before. */
export const takenReply = v.object({ taken: v.boolean() });

/** GET /v1/operations: all that the node keeps, the newest first; in pieces where `?after=` is given. */
export const operationsReply = v.object({
  node: nodeName,
  operations: v.array(keptOperation),
  /** What to ask for the next piece `after`. */
  next: v.optional(v.string()),
});
export type OperationsReply = v.InferOutput<typeof operationsReply>;

/** What an agent says while a step goes on, a line of JSON each; the last one is `done` or `failed`. */
export const stepEvent = v.variant('event', [
  v.object({
    event: v.literal('progress'),
    text: v.string(),
    doneBytes: v.optional(count),
    totalBytes: v.optional(count),
  }),
  v.object({ event: v.literal('done'), tookMs: v.number(), result: v.optional(v.unknown()) }),
  v.object({ event: v.literal('failed'), tookMs: v.number(), failure: failureRecord }),
]);
export type StepEvent = v.InferOutput<typeof stepEvent>;

export const closeRequest = v.object({
  outcome: v.picklist(['done', 'rolled-back', 'abandoned', 'withdrawn']),
  by: shortText,
});

export const turnRequest = v.object({
  way: v.picklist(['back', 'on']),
  by: shortText,
  /** To go back also where the new data may have been served. */
  force: v.optional(v.boolean()),
});
export type TurnRequest = v.InferOutput<typeof turnRequest>;

/** GET /v1/survey: everything about this node that a plan is made of. Nothing is changed by looking. */
export const nodeSurvey = v.object({
  node: nodeName,
  /** Exactly one of `etcd` and `noEtcd` is there. */
  etcd: v.optional(foundEtcd),
  noEtcd: v.optional(failureRecord),
  /** Of etcd itself, where it answers. */
  status: v.optional(memberStatus),
  /** Why etcd does not answer. */
  silent: v.optional(failureRecord),
  /** All members as this one lists them; where it does not answer, as the database on its disk has them. */
  members: v.optional(
    v.array(
      v.object({ id: v.string(), name: v.string(), peerUrls: v.array(v.string()), learner: v.optional(v.boolean()) }),
    ),
  ),
  /** How much of the cluster's log it holds; exactly one of `raft` and `noRaft` is there where there is an etcd. */
  raft: v.optional(
    v.object({
      clusterId: v.string(),
      memberId: v.string(),
      /** The last entry that it knows to be committed. */
      commitIndex: count,
      /** The last that it has applied; on a disk that of its database, which may be further than its log says. */
      appliedIndex: count,
      /** The newest entry in its log, committed or not; absent where the log could not be read. */
      lastEntry: v.optional(v.object({ term: count, index: count })),
      entriesAboveCommit: v.optional(count),
      revision: count,
      source: v.picklist(['live', 'disk']),
      /** When its database was written to last: without a quorum that is the last change that it has seen, or its last start. */
      writtenAt: v.optional(v.string()),
    }),
  ),
  noRaft: v.optional(failureRecord),
  /** Of the program that runs, or ran last: `3.5.16`. */
  etcdVersion: v.optional(v.string()),
  /** etcd first, then what there is of the control plane. */
  workloads: v.array(workload),
  /** Why only a person can change the flags by which etcd is told of the members; absent where an operation can. */
  etcdFlagsFixed: v.optional(v.string()),
  apiServer: v.optional(apiServerPlace),
  /** `--etcd-servers` of that API server, and what runs it: also where there is no etcd. */
  etcdServers: v.optional(
    v.object({
      list: v.string(),
      workload,
      /** Why only a person can change it. */
      fixed: v.optional(v.string()),
    }),
  ),
  places: v.optional(
    v.object({
      dataDir: v.string(),
      walDir: v.optional(v.string()),
      /** The WAL directory is a mount point, on the host or in etcd's container: etcd goes on with a log that is there, and cannot begin one. */
      walIsMounted: v.optional(v.boolean()),
      besideData: v.string(),
      besideWal: v.optional(v.string()),
      /** What the present data takes, and what is free on its file system. */
      usedBytes: count,
      freeBytes: count,
      /** The operation's own folder: on the same file system or on another. */
      stateFreeBytes: count,
      oneFileSystem: v.boolean(),
      /** Whether there is a member at all. */
      hasMember: v.boolean(),
    }),
  ),
  /** The file system of the container images, and whether etcd's data and the operation's own folder are on it as well. */
  imageDisk: v.optional(v.object({ totalBytes: count, freeBytes: count, hasData: v.boolean(), hasState: v.boolean() })),
  /** Of the tool that would build the data directory. */
  tool: v.optional(v.object({ program: v.string(), version: v.string(), path: v.string(), canBump: v.boolean() })),
  noTool: v.optional(failureRecord),
  /** etcd's own program, as it is at hand while its container is not. */
  etcdProgram: v.optional(v.object({ version: v.string(), path: v.string() })),
  noEtcdProgram: v.optional(failureRecord),
  /** What would keep etcd or the API server from being started again: certificates that are not valid now, a manifest that cannot be edited. */
  obstacles: v.array(failureRecord),
  /** What the API server of this node can decrypt; null where it is told nothing, absent where there is none or it could not be read. */
  encryption: v.nullish(encryptionConfiguration),
  /** The files that say how its etcd and control plane are run, where an operation may move or edit them. */
  configuration: v.optional(v.array(v.object({ path: v.string(), sha256: v.string() }))),
  /** The operation that is not closed here. */
  openOperation: v.optional(v.string()),
  /** The operation that has left this node out: its agent keeps etcd and API server stopped. */
  fencedBy: v.optional(v.string()),
  /** Set while the member is known to have a damaged database. */
  damage: v.optional(memberDamage),
  /** Snapshots that operations have taken here before they began, with the cluster of etcd's that they are of. */
  snapshots: v.optional(
    v.array(v.object({ path: v.string(), takenAt: v.string(), clusterId: v.string(), revision: count })),
  ),
  /** By ids of etcd's clusters: which one operations here have put in the place of which, and the revision that it began with. */
  succeeded: v.optional(v.array(v.object({ from: v.string(), to: v.string(), revision: v.optional(count) }))),
  /** When `kubectl etcd install` has made the installation that this agent is of, where that is known. */
  installedAt: v.optional(v.string()),
  /** Why this agent cannot live on the node itself: it ends with its pod, and no reboot brings it back while the API server is down. */
  inPod: v.optional(v.string()),
  /** Whether this agent can tell the others anything: without an authority none knows of another. */
  enrolled: v.optional(v.boolean()),
});
export type NodeSurvey = v.InferOutput<typeof nodeSurvey>;

/** GET /v1/kept: what operations have moved aside here; DELETE: what of it was deleted. */
export const keptReply = v.object({
  node: nodeName,
  kept: v.array(
    v.object({
      operation: v.string(),
      path: v.string(),
      what: v.string(),
      sizeBytes: count,
      since: v.string(),
      /** Where it was before. */
      inPlaceOf: v.optional(v.string()),
      /** What a fence has moved aside: it is not deleted, as nothing else could be started. */
      held: v.optional(v.boolean()),
    }),
  ),
  /** Where it was to be deleted: why some of it was not. */
  needed: v.optional(v.array(failureRecord)),
});
export type KeptReply = v.InferOutput<typeof keptReply>;
