/**
 * Defines needs: the prerequisites of steps on a node, such as free space. They are derived from a plan's steps
 * (needs-of.ts) and checked by the node's agent.
 */
import * as v from 'valibot';
import { failureRecord } from '../../base/protocol/messages.ts';
import { operationId } from '../../base/protocol/names.ts';
import { nonNegativeInt, absolutePath, shortText } from '../../base/protocol/values.ts';
import { addressMappings } from './address-moves.ts';
import { memberAddress } from './member-requests.ts';
import { configurationText } from './steps.ts';
import { workload } from './workload.ts';

/** The etcd that will be started. `draft` is its configuration, if the operation hasn't written it yet. */
const plannedEtcdConfig = v.object({
  workload,
  draft: v.optional(configurationText),
  /** Addresses that the operation will replace in etcd's configuration before it starts etcd. */
  moves: v.optional(addressMappings),
});
export type PlannedEtcdConfig = v.InferOutput<typeof plannedEtcdConfig>;

/** Free disk space. Needs on the same file system are added up. */
const spaceNeed = v.object({
  need: v.literal('space'),
  /** The folder in which the space is needed. Default: the agent's state directory. */
  folder: v.optional(absolutePath),
  bytes: nonNegativeInt,
  /** A file or folder that will be copied. Its current size is added to `bytes`. */
  copyOf: v.optional(absolutePath),
});

/** Space for the copy that etcd writes when it defragments. Applies only to a node that runs one of these members. */
const defragmentSpaceNeed = v.object({
  need: v.literal('space-to-defragment'),
  members: v.array(v.string()),
  /** If true, a compaction removes the history first, so only live data is copied. */
  compactsFirst: v.boolean(),
});

/**
 * Space for a compaction. bbolt never overwrites a page, so even deleting needs free pages in the file, or disk space
 * for the file to grow.
 */
const compactSpaceNeed = v.object({ need: v.literal('space-to-compact') });

/** Space for etcd's next log file, and for what the kubelet and the runtime write when they start a pod. */
const startSpaceNeed = v.object({ need: v.literal('space-to-start'), etcd: plannedEtcdConfig });

/**
 * Files can be created in this folder, or in its nearest parent that exists. Without `folder`, this means the agent's
 * state directory.
 */
const writableFolderNeed = v.object({ need: v.literal('writable'), folder: v.optional(absolutePath) });

/** Requires that the file can be renamed, replaced or created. */
const replaceableFileNeed = v.object({ need: v.literal('replaceable'), file: absolutePath });

/** Enough memory to run one of etcd's programs in addition to what is already running. */
const memoryNeed = v.object({ need: v.literal('memory') });

/** Requires that the node has the addresses that etcd listens on, and that no other process is using etcd's ports. */
const listenersNeed = v.object({ need: v.literal('listeners'), etcd: plannedEtcdConfig });

/**
 * Requires that etcd's user can read its keys and access the data. With `existing`, this applies to the files in
 * `member`, or to new files with the same owner. With `empty`, etcd will create `member` itself.
 */
const ownershipNeed = v.object({
  need: v.literal('ownership'),
  etcd: plannedEtcdConfig,
  data: v.picklist(['existing', 'empty']),
});

/**
 * Requires that etcd's quota exceeds the size of the database that etcd will hold. `database` gives that size in bytes,
 * or says which database to measure: this node's (`own`), or the database of the member `name` at `url`, to
 * which the agents on `nodes` may relay.
 */
const quotaNeed = v.object({
  need: v.literal('quota'),
  etcd: plannedEtcdConfig,
  database: v.union([
    v.object({ bytes: nonNegativeInt }),
    v.literal('own'),
    v.object({ url: v.string(), name: v.optional(v.string()), nodes: v.optional(v.array(shortText)) }),
  ]),
});

/** Requires that the node can query these members, or will be able to once they run. See connections-of.ts. */
const connectionsNeed = v.object({
  need: v.literal('connections'),
  /** Whether it must reach its own member at the local URL. */
  own: v.boolean(),
  members: v.array(memberAddress),
  /** The nodes whose agents may relay to their members. */
  nodes: v.array(shortText),
  /** Whether etcd is restarted on other data first, so that the users in today's data don't matter. */
  getsNewData: v.boolean(),
  /** Whether its own member must accept it as a user. Before 3.5.28, etcd gives its status even to an unknown one. */
  needsUser: v.optional(v.literal(true)),
});

/** Requires an empty machine with this address, a container runtime, and kubeadm and a kubelet of this minor version. */
const joinableNeed = v.object({
  need: v.literal('joinable'),
  minor: nonNegativeInt,
  pki: absolutePath,
  dataDir: absolutePath,
  address: shortText,
  /** The socket of the other nodes' runtime. */
  socket: v.optional(absolutePath),
  /** The files and folders without which the kubelet wouldn't start. */
  kubeletPaths: v.optional(v.array(absolutePath)),
  /** What this operation has put on the machine doesn't count. */
  operation: operationId,
});

const nodeRequirement = v.variant('need', [
  spaceNeed,
  defragmentSpaceNeed,
  compactSpaceNeed,
  startSpaceNeed,
  writableFolderNeed,
  replaceableFileNeed,
  memoryNeed,
  listenersNeed,
  ownershipNeed,
  quotaNeed,
  connectionsNeed,
  joinableNeed,
]);
export type NodeRequirement = v.InferOutput<typeof nodeRequirement>;
export type RequirementOfKind<Name extends NodeRequirement['need']> = Extract<NodeRequirement, { need: Name }>;

export const preflightRequest = v.object({
  /** The operation's name in messages, such as `the restore`. */
  purpose: shortText,
  /** See `Plan.etcd`. */
  etcd: v.optional(shortText),
  needs: v.pipe(v.array(nodeRequirement), v.maxLength(1000)),
});
export type PreflightRequest = v.InferOutput<typeof preflightRequest>;

export const preflightReply = v.object({
  /** Only the problems that would certainly cause a failure. */
  unmet: v.array(failureRecord),
  /** Possible problems, and needs that could not be checked. */
  warnings: v.array(v.string()),
});
export type PreflightReply = v.InferOutput<typeof preflightReply>;
