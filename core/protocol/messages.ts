/**
 * The schemas of all replies of an agent; the types on both sides come from them. Member and cluster ids are hexadecimal strings, as they pass 2^53;
 * revisions, indexes and sizes are numbers.
 */
import * as v from 'valibot';
import { nodeName, operationId } from './names.ts';
import { count, hexId, sha256 } from './values.ts';

/** A Failure on its way through the link. */
export const failureRecord = v.object({
  reason: v.string(),
  what: v.string(),
  node: v.optional(v.string()),
  why: v.optional(v.string()),
  next: v.optional(v.string()),
  exit: v.optional(v.number()),
});
export type FailureRecord = v.InferOutput<typeof failureRecord>;

/** Installers that write their etcd's files anew at each start: those files are read, never edited. */
export const installer = v.picklist(['k0s', 'k3s', 'kops', 'openshift', 'rke1', 'rke2']);
export type Installer = v.InferOutput<typeof installer>;

/** How etcd is run on a node, as the agent read it from the node itself. */
export const foundEtcd = v.object({
  /** `container`: a unit or a container runtime outside Kubernetes starts it. `embedded-process`: a part or a child of another program. */
  host: v.picklist(['static-pod', 'systemd', 'process', 'container', 'embedded-process']),
  /** Absent where a person, or kubeadm, owns the configuration. */
  managedBy: v.optional(installer),
  /** The file it was read from: a manifest, a unit, a description. */
  source: v.string(),
  name: v.string(),
  dataDir: v.string(),
  walDir: v.optional(v.string()),
  /** Where the agent reaches it. */
  clientUrl: v.string(),
  advertisedClientUrls: v.array(v.string()),
  peerUrls: v.array(v.string()),
  /** Bytes; etcd's default where the flag is absent or zero. */
  quotaBytes: count,
  /** Where it tells its metrics: that of --listen-metrics-urls, else the client URL. */
  metricsUrl: v.optional(v.string()),
  /** With what it would start on an empty directory; ignored where there is data. */
  initial: v.optional(
    v.object({ cluster: v.optional(v.string()), state: v.optional(v.string()), forcesNewCluster: v.boolean() }),
  ),
  /** It compares its data with its peers before it serves anybody (--experimental-initial-corrupt-check, as kubeadm sets it). */
  comparesFirst: v.optional(v.boolean()),
  image: v.optional(v.string()),
  /** Where its program lies, as a path of the host; absent where that is in a container. */
  program: v.optional(v.string()),
  /** Of a unit's files of variables the one that names the initial cluster; absent where flags do, or nothing does. */
  environmentFile: v.optional(v.string()),
  /** That of --config-file: etcd then goes by it alone. */
  configFile: v.optional(v.string()),
  /** Other etcds of this node, which have data of their own and are left alone. */
  others: v.optional(v.array(v.object({ source: v.string(), name: v.string(), clientUrl: v.string() }))),
});
export type FoundEtcd = v.InferOutput<typeof foundEtcd>;

/** What runs etcd right now: the newest container of the static pod, or the process. */
export const etcdProcess = v.object({
  state: v.picklist(['running', 'exited', 'created', 'absent', 'unknown']),
  pid: v.optional(count),
  startedAt: v.optional(v.string()),
  exitCode: v.optional(v.number()),
  restarts: v.optional(count),
  /** Why it does not run, in a few words: the last line of its log that says so. */
  lastError: v.optional(v.string()),
});
export type EtcdProcess = v.InferOutput<typeof etcdProcess>;

/** What has been begun on this node and is not closed. */
const openOperation = v.object({ id: operationId, title: v.string(), by: v.string() });
export type OpenOperation = v.InferOutput<typeof openOperation>;

/** A voter that came back with less than it had: its disk was lost, exchanged, or set back to an older copy. It may have voted for one that has less, too. */
export const setBack = v.object({
  foundAt: v.string(),
  /** What it had when the agent saw it last: the newest entry that was surely committed. */
  had: v.object({ at: v.string(), term: count, index: count, revision: v.optional(count) }),
  /** Whether the cluster has that entry, and so all before it; `unknown` where its log does not reach back that far. */
  missing: v.picklist(['nothing', 'something', 'unknown']),
});
export type SetBack = v.InferOutput<typeof setBack>;

/** GET /v1/set-back: whether the member of this node did, within the last week. */
export const setBackReply = v.object({ setBack: v.optional(setBack) });

/** GET /v1/agent: who answers, and what it found on its node. Exactly one of `etcd` and `noEtcd` is there. */
export const agentReport = v.object({
  protocol: v.number(),
  version: v.string(),
  node: nodeName,
  /** When `kubectl etcd install` has made the installation that this agent is of, where that is known. */
  installedAt: v.optional(v.string()),
  etcd: v.optional(foundEtcd),
  noEtcd: v.optional(failureRecord),
  /** Sentences about what a person should mend on this node; nothing that stops us. */
  warnings: v.optional(v.array(v.string())),
  /** Why the agent itself keeps etcd stopped, or has stopped it and does not start it again. */
  keptStopped: v.optional(failureRecord),
  openOperation: v.optional(openOperation),
  process: v.optional(etcdProcess),
});
export type AgentReport = v.InferOutput<typeof agentReport>;

/** DELETE /v1/agent: what stays in the agent's state directory when everything of the agent itself is gone. */
export const removalReply = v.object({ kept: v.array(v.string()) });
export type RemovalReply = v.InferOutput<typeof removalReply>;

/** etcd's own Status reply of one member. */
export const memberStatus = v.object({
  version: v.string(),
  dbSizeBytes: count,
  dbInUseBytes: count,
  /** '0' where the member knows of no leader. */
  leader: hexId,
  raftTerm: count,
  raftIndex: count,
  raftAppliedIndex: count,
  /** The revision of its key space, from the reply's header. */
  revision: count,
  learner: v.boolean(),
  errors: v.array(v.string()),
  /** How long a linearizable read took; absent where it was not answered in time or not possible (a learner). */
  readMs: v.optional(v.number()),
  /** Its words where it confirmed a read, and did not let the agent have it: authentication is switched on. */
  wantsUser: v.optional(v.string()),
});
export type MemberStatus = v.InferOutput<typeof memberStatus>;

/** A member as another lists it. */
export const listedMember = v.object({
  id: hexId,
  /** Empty where the member was added and never started. */
  name: v.string(),
  learner: v.boolean(),
  peerUrls: v.array(v.string()),
  clientUrls: v.array(v.string()),
});
export type ListedMember = v.InferOutput<typeof listedMember>;

export const memberAnswer = v.object({
  ...listedMember.entries,
  /** Which of its client URLs was asked. */
  endpoint: v.optional(v.string()),
  status: v.optional(memberStatus),
  /** Why there is no status: in the words of the connection. */
  error: v.optional(v.string()),
  /** An etcd answers there, and is of this cluster: its member was wiped, most likely, and has begun one of its own. */
  otherCluster: v.optional(hexId),
});
export type MemberAnswer = v.InferOutput<typeof memberAnswer>;

/** GET /v1/members: all members as one of them lists them, each asked for its own status. */
export const membersReply = v.object({
  /** On the node that answers. */
  openOperation: v.optional(openOperation),
  node: nodeName,
  etcdClusterId: hexId,
  /** The id of the member on the answering agent's node. */
  memberId: hexId,
  members: v.array(memberAnswer),
  /** `NOSPACE` and `CORRUPT` by member id, read from Status.errors so that it goes without quorum. */
  alarms: v.array(v.object({ memberId: hexId, alarm: v.string() })),
});
export type MembersReply = v.InferOutput<typeof membersReply>;

/** What a snapshot is of; sent before its first byte, in the header `x-snapshot-source`. */
export const snapshotSource = v.object({
  node: nodeName,
  etcdClusterId: hexId,
  memberId: hexId,
  memberName: v.string(),
  etcdVersion: v.string(),
  role: v.picklist(['leader', 'follower', 'learner', 'no leader']),
  raftTerm: count,
  raftIndex: count,
  members: v.array(listedMember),
  /** For the progress display alone: the database may grow before the snapshot begins. */
  dbSizeBytes: count,
  /** Without its free pages; absent from older agents. */
  dbInUseBytes: v.optional(count),
  /**
   * The revision of the linearizable read right before: the snapshot holds at least everything acknowledged by then. Absent if the member could not
   * confirm it: see `unconfirmed`.
   */
  confirmedRevision: v.optional(count),
  unconfirmed: v.optional(v.string()),
  /** Other etcds of the node, which hold what this one does not: events, most often. */
  without: v.optional(v.array(v.string())),
});
export type SnapshotSource = v.InferOutput<typeof snapshotSource>;

/** GET /v1/keys: which state the keys are of; sent before the first of them, in the header `x-keys-source`. */
export const keysSource = v.object({
  node: nodeName,
  etcdClusterId: hexId,
  memberId: hexId,
  /** All keys are listed as they were at this revision of the member. */
  revision: count,
  /** Why the member could not confirm that it has every acknowledged write (no quorum, a learner); absent where it has. */
  unconfirmed: v.optional(v.string()),
  /** How many members the cluster has that vote, as its majority knows it; absent from an earlier agent, and where there is no majority. */
  members: v.optional(count),
});
export type KeysSource = v.InferOutput<typeof keysSource>;

/** The live keys without a lease, and the bytes of their names and values. Estimated from a sample if there are very many. */
export const unleased = v.object({ keys: count, bytes: count });
export type Unleased = v.InferOutput<typeof unleased>;

/** What the last page check found in a member's database. */
export const memberDamage = v.object({ foundAt: v.string(), why: v.string() });
export type MemberDamage = v.InferOutput<typeof memberDamage>;

/** The last block of a stream of blocks. */
export const streamEnd = v.object({
  lengthBytes: count,
  /** Of all that was sent; of a snapshot the one that is its last 32 bytes: of all before them. */
  sha256,
  /** The result of a snapshot's page check. Absent if the agent is older, or could not check it. */
  pages: v.optional(v.union([v.object({ damage: v.string() }), v.object({ unleased })])),
});
export type StreamEnd = v.InferOutput<typeof streamEnd>;
