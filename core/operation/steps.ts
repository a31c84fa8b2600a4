/** All steps. Each carries everything that it needs, so that an agent that has just started can repeat or undo it. Paths are the node's own. */
import * as v from 'valibot';
import { certificateProfile } from './certificate-profile.ts';
import { clusterIdentity, memberIdentity } from './identity.ts';
import { apiServerPlace, dataPlaces } from './places.ts';
import { workload } from './workload.ts';
import { path, count, hexId, sha256 } from '../protocol/values.ts';

/** A file in the operation's own folder. */
const ownFile = v.pipe(v.string(), v.regex(/^[a-z0-9][a-z0-9.-]{0,60}$/));

/** Of a member, and where it answers. */
const endpoint = v.object({ name: v.string(), url: v.string() });

/** A snapshot comes onto the node: from whoever runs the operation, or from the agent of another node; then every page of it is verified. */
const receive = v.object({
  kind: v.literal('receive'),
  file: ownFile,
  sizeBytes: count,
  sha256,
  from: v.optional(v.string()),
});
/** What is there now is saved beside: a snapshot of the member where it answers, else a copy of its files. */
const safeguard = v.object({ kind: v.literal('safeguard'), file: ownFile, places: dataPlaces });
/** etcd's own tool builds the new data directory beside the old one. */
const build = v.object({
  kind: v.literal('build'),
  snapshot: ownFile,
  places: dataPlaces,
  /** Of etcd as it runs here. */
  etcdVersion: v.string(),
  /** Where its program lies, where that is on the host: its tools may be beside it. */
  etcdFolder: v.optional(path),
  name: v.string(),
  token: v.string(),
  identity: clusterIdentity,
  /** The snapshot's own. */
  revision: count,
  /** Added to the revision, and what is below marked as compacted; absent where the tool cannot. */
  bumpRevision: v.optional(count),
  /** The file ends without etcd's checksum: one that was copied out of a data directory. */
  withoutChecksum: v.boolean(),
});
/** A copy of the stopped member becomes the only member of its cluster, beside its place. */
const forceNewCluster = v.object({
  kind: v.literal('force-new-cluster'),
  places: dataPlaces,
  /** Of etcd as it runs here. */
  etcdVersion: v.string(),
  /** Where its program lies, where that is on the host. */
  etcdFolder: v.optional(path),
  /** What stays as it is. */
  clusterId: hexId,
  member: memberIdentity,
  /** Those that it advertises. */
  clientUrls: v.array(v.string()),
  /** Known to be committed when it was looked at; its log must have that much. */
  commitAtLeast: count,
  revisionAtLeast: count,
  /** Raises its revisions, as watchers may have seen higher ones from lost members. That also makes it a new cluster. Absent if not needed, or not possible. */
  raised: v.optional(v.object({ by: count, token: v.string(), identity: clusterIdentity })),
});
const stop = v.object({
  kind: v.literal('stop'),
  workloads: v.array(workload),
  graceSeconds: count,
  /** Whether undoing starts them again; not where there was no data: etcd would make a new, empty cluster. */
  startsAgain: v.boolean(),
  /** As in `start`, of an etcd that starts again. */
  servesAt: v.optional(v.string()),
});
/** The old member goes aside and the new one takes its place, by renames. */
const exchange = v.object({
  kind: v.literal('exchange'),
  places: dataPlaces,
  /** Whether there was a member when it was planned. */
  hadMember: v.boolean(),
});
/** What etcd's static manifest, or its unit's file of variables, is to say from now on, by the names of its flags; null takes one out. */
const etcdFlags = v.record(v.string(), v.nullable(v.string()));
/** `--etcd-servers` of the API server, word for word, and what it is to be from now on. */
const etcdServers = v.object({ from: v.pipe(v.string(), v.minLength(1)), to: v.pipe(v.string(), v.minLength(1)) });
const start = v.object({
  kind: v.literal('start'),
  workloads: v.array(workload),
  etcdFlags: v.optional(etcdFlags),
  etcdServers: v.optional(etcdServers),
  /** etcd copies a large database first, and the kubelet's startup probe is not to end it meanwhile; `list-members` puts the probe back. */
  copiesFirst: v.optional(v.boolean()),
  /** Where etcd tells its metrics, which it does as soon as it serves its peers: that is waited for. */
  servesAt: v.optional(v.string()),
  /** The API server that is to be ready; absent where that is not waited for. */
  apiServer: v.optional(apiServerPlace),
});
/** etcd of this node is started anew with all members as its initial cluster: some have joined after it. */
const listMembers = v.object({ kind: v.literal('list-members'), workloads: v.array(workload), etcdFlags });
/** Exactly the expected members, one cluster, no learner, equal hashes, and every key of the snapshot. */
const check = v.object({
  kind: v.literal('check'),
  identity: clusterIdentity,
  endpoints: v.array(endpoint),
  revisionAtLeast: count,
  /** What the snapshot holds; absent where that is not known. */
  liveKeys: v.optional(count),
});
/** Everything that will be moved can be moved, and everything that will be edited can be edited: found out while all still runs. */
const rehearse = v.object({
  kind: v.literal('rehearse'),
  places: dataPlaces,
  workloads: v.array(workload),
  etcdFlags: v.optional(etcdFlags),
});
/** What was overwritten or deleted is forgotten by all members: what a database that has reached its quota is mostly full of. */
const compact = v.object({ kind: v.literal('compact') });
/** Members give the free pages of their files back, one after the other: each answers nobody meanwhile. */
const defragment = v.object({
  kind: v.literal('defragment'),
  endpoints: v.array(v.object({ ...endpoint.entries, quotaBytes: v.optional(count) })),
  /** In a restore: the snapshot's live data, which is what each member will copy. */
  liveBytes: v.optional(count),
});
/** Disarms NOSPACE alarms, which block all writes. With `all`, also every alarm of members that are gone. */
const disarm = v.object({ kind: v.literal('disarm'), all: v.optional(v.boolean()) });
/** etcd itself takes a write, and gives it back. */
const write = v.object({ kind: v.literal('write') });
/** Nodes that are left out are fenced: should they come back, their agents keep etcd and API server stopped. Done by one agent, told to all. */
const fence = v.object({ kind: v.literal('fence'), nodes: v.array(v.string()), by: v.string() });
/** After the restore of another cluster's snapshot it is that cluster: the agents' register has the UID of its kube-system from now on. */
const recordCluster = v.object({ kind: v.literal('record-cluster'), uid: v.string(), before: v.optional(v.string()) });
/** The fence of this node is lifted: it is on its way back. Undone, another is put up under this operation's id. */
const liftFence = v.object({ kind: v.literal('lift-fence'), by: v.string() });
/** The member of an etcd that is stopped goes aside by renames, and nothing takes its place. */
const setAside = v.object({
  kind: v.literal('set-aside'),
  places: dataPlaces,
  /** Whether there was a member when it was planned. */
  hadMember: v.boolean(),
});
/** A member leaves the cluster, the leadership before it. Done on a node whose own member is well. */
const memberRemove = v.object({ kind: v.literal('member-remove'), member: memberIdentity });
/** A member is added, before its etcd is started. Done on a node whose own member is well. */
const memberAdd = v.object({
  kind: v.literal('member-add'),
  name: v.string(),
  peerUrls: v.pipe(v.array(v.string()), v.minLength(1)),
  /** Without a vote until it is promoted. */
  asLearner: v.boolean(),
});
/** The etcd of this node has joined, and takes what the others have. */
const catchUp = v.object({
  kind: v.literal('catch-up'),
  places: dataPlaces,
  /** Where a member that is well is asked how far it is. */
  ahead: endpoint,
  /** The size of its database: what there is to take, by and large. */
  sizeBytes: count,
});
/** A learner becomes a voter, and is seen to be one. Done on a node whose own member is well. */
const memberPromote = v.object({
  kind: v.literal('member-promote'),
  name: v.string(),
  peerUrls: v.pipe(v.array(v.string()), v.minLength(1)),
});
/** A manifest, or a description of the local mode: a few KiB. */
export const configurationText = v.pipe(v.string(), v.minLength(1), v.maxLength(256 * 1024));
/** What will run etcd on a node that has nothing of the kind any more: where `start` finds it. */
const draftConfiguration = v.object({ kind: v.literal('draft-configuration'), workload, text: configurationText });
/** etcd's certificate authority comes from the agent of another node, with its private key: new certificates are issued from it. */
const fetchAuthority = v.object({
  kind: v.literal('fetch-authority'),
  from: v.string(),
  authorities: v.array(
    v.object({
      /** On the other node; and where they go on this one. */
      source: v.object({ certFile: path, keyFile: path }),
      certFile: path,
      keyFile: path,
      /** Of the certificate: what comes is held to it, and so is one that is there already. */
      fingerprint: sha256,
    }),
  ),
});
/** The kubelet of the node reads everything anew. */
const restartKubelet = v.object({ kind: v.literal('restart-kubelet') });
/** The first API server takes a write and gives it back. */
const canary = v.object({ kind: v.literal('canary'), apiServer: apiServerPlace });
/** A certificate and its key, in files of their own. */
const pairFiles = { certFile: path, keyFile: path };
/** New pairs are issued from the authority on the node, beside the old ones, and tried. */
const issueCertificates = v.object({
  kind: v.literal('issue-certificates'),
  pairs: v.array(
    v.object({
      ...pairFiles,
      authority: v.object({ certFile: path, keyFile: path }),
      /** For one that is not there, or cannot be read: the others are made like what is there. */
      profile: certificateProfile,
      /** By the profile also where there is one: it is another node's, or does not name this one. */
      anew: v.optional(v.boolean()),
    }),
  ),
});
/** The old pairs go aside, and the new ones take their place, by renames. */
const exchangeCertificates = v.object({
  kind: v.literal('exchange-certificates'),
  /** With what there was before: what was missing is missing again when it is undone. */
  pairs: v.array(v.object({ ...pairFiles, hadCert: v.boolean(), hadKey: v.boolean() })),
});
const text = v.pipe(v.string(), v.maxLength(1000));
/** The cluster's own records name the machines that it runs on now, and no others. Done through the API server, when all of them run. */
const updateRecords = v.object({
  kind: v.literal('update-records'),
  apiServer: apiServerPlace,
  /** The control plane. */
  nodes: v.pipe(v.array(v.object({ name: text, address: text, port: count })), v.minLength(1)),
  /** Of these, the ones that the cluster has not known before; and what makes them control-plane nodes. */
  joined: v.array(text),
  labels: v.record(text, text),
  taints: v.array(v.object({ key: text, value: v.optional(text), effect: text })),
  /** Nodes that there are no more. */
  gone: v.array(text),
  /** Where workers find the API servers, if that is another place now: `prod.example:6443`. */
  endpoint: v.optional(v.object({ from: text, to: text })),
});
/** Members answer, know one leader, and confirm a read each: nothing else is stopped before. */
const settle = v.object({
  kind: v.literal('settle'),
  endpoints: v.array(endpoint),
  /** Undoing waits for them as well, though not for ever: where one member after the other is stopped once more to go back. */
  whenUndone: v.optional(v.boolean()),
});

export const step = v.variant('kind', [
  receive,
  safeguard,
  build,
  forceNewCluster,
  rehearse,
  stop,
  compact,
  defragment,
  disarm,
  write,
  exchange,
  fence,
  liftFence,
  setAside,
  memberRemove,
  memberAdd,
  catchUp,
  memberPromote,
  start,
  listMembers,
  check,
  canary,
  recordCluster,
  restartKubelet,
  issueCertificates,
  exchangeCertificates,
  fetchAuthority,
  draftConfiguration,
  settle,
  updateRecords,
]);
export type Step = v.InferOutput<typeof step>;
export type EtcdServers = v.InferOutput<typeof etcdServers>;
export type EtcdFlags = v.InferOutput<typeof etcdFlags>;
export type StepKind = Step['kind'];
export type StepOf<Kind extends StepKind> = Extract<Step, { kind: Kind }>;
