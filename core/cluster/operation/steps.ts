/**
 * The schemas of all steps. Each step is self-contained, so a restarted agent can retry or undo it. Paths are host
 * paths.
 */
import * as v from 'valibot';
import { previousFileVersion, componentSupervisor } from '../../base/protocol/control-plane.ts';
import { formerMember } from '../../base/protocol/former-members.ts';
import { memberFolder } from '../../base/protocol/node-data.ts';
import { addOnRestarts } from './add-ons.ts';
import { addressMappings } from './address-moves.ts';
import { certificateSteps } from './certificate-steps.ts';
import { clusterIdentity, memberIdentity } from './identity.ts';
import { kubeadmJoinStep } from './kubeadm-join.ts';
import { apiServerEndpoint, dataDirectories } from './locations.ts';
import { labelsAndTaints } from './node-registration.ts';
import { workload } from './workload.ts';
import { absolutePath, nonNegativeInt, hexId, sha256 } from '../../base/protocol/values.ts';

/** A file in the operation's directory. */
const operationFileName = v.pipe(v.string(), v.regex(/^[a-z0-9][a-z0-9.-]{0,60}$/));

/** A member's name and client URL. */
const endpoint = v.object({ name: v.string(), url: v.string() });

/** Receives a snapshot from the plugin or from another node's agent, then verifies every page. */
const receiveStep = v.object({
  kind: v.literal('receive'),
  file: operationFileName,
  sizeBytes: nonNegativeInt,
  sha256,
  /** A second checksum in stored plans of 0.4.0 and earlier. `operation show` prints it, but only `sha256` is checked. */
  gmac: v.optional(v.object({ key: v.string(), tag: v.string() })),
  from: v.optional(v.string()),
  /**
   * If true, starts copying while the `from` node is still receiving the file. If the copy fails, the `build` step
   * copies the file later.
   */
  whileArriving: v.optional(v.boolean()),
  /** Set if the node has already fetched the file from a store, so that no additional disk space is needed. */
  isFetched: v.optional(v.boolean()),
});
/** Saves the current data: a snapshot if the member responds, or else a copy of its files. */
const safeguardStep = v.object({
  kind: v.literal('safeguard'),
  file: operationFileName,
  places: dataDirectories,
  /** Set if the plan has a `save-old-data` step for this file, to which the node may leave the work. */
  canWait: v.optional(v.boolean()),
});
/** Makes the snapshot that `safeguard` has put off, from the data that `exchange` has moved aside. */
const saveOldDataStep = v.object({
  kind: v.literal('save-old-data'),
  file: operationFileName,
  places: dataDirectories,
});
/** Builds the new data directory next to the old one, with etcd's own tool. */
const buildStep = v.object({
  kind: v.literal('build'),
  snapshot: operationFileName,
  places: dataDirectories,
  /** The version of etcd on this node. */
  etcdVersion: v.string(),
  /** The directory of the etcd binary, if it is on the host. Its tools may be there too. */
  etcdFolder: v.optional(absolutePath),
  name: v.string(),
  token: v.string(),
  identity: clusterIdentity,
  /** The snapshot's revision. */
  revision: nonNegativeInt,
  /** Added to the revision; lower revisions are marked as compacted. Absent if the tool doesn't support it. */
  bumpRevision: v.optional(nonNegativeInt),
  /** The file lacks etcd's trailing checksum, because it was copied from a data directory. */
  withoutChecksum: v.boolean(),
  /**
   * If set, only the node `by` runs etcd's tool on the snapshot, which has this size and hash. The other nodes apply
   * the resulting changes to their own copies. They run the tool themselves only if they can't fetch those changes.
   */
  shared: v.optional(v.object({ by: v.string(), sizeBytes: nonNegativeInt, sha256 })),
});
/** Copies the stopped member's data, and makes the copy the only member of its cluster. */
const forceNewClusterStep = v.object({
  kind: v.literal('force-new-cluster'),
  places: dataDirectories,
  /** The version of etcd on this node. */
  etcdVersion: v.string(),
  /** The directory of the etcd binary, if it is on the host. */
  etcdFolder: v.optional(absolutePath),
  /** The cluster ID and member identity, which the data must match. */
  clusterId: hexId,
  member: memberIdentity,
  /** The advertised client URLs. */
  clientUrls: v.array(v.string()),
  /** The commit index at inspection. The log must reach at least this far. */
  commitAtLeast: nonNegativeInt,
  revisionAtLeast: nonNegativeInt,
  /**
   * Raises the copy's revisions, because watchers may have seen higher revisions from the lost members. This also turns
   * the copy into a new cluster. Absent if unnecessary or impossible.
   */
  raised: v.optional(v.object({ by: nonNegativeInt, token: v.string(), identity: clusterIdentity })),
  /**
   * Describes the survivor's original data, for comparison with any member that returns later. Set if `raised` discards
   * the survivor's log.
   */
  source: v.optional(memberFolder),
});
const stopStep = v.object({
  kind: v.literal('stop'),
  workloads: v.array(workload),
  graceSeconds: nonNegativeInt,
  /**
   * Whether undo restarts the workloads. False if the node had no data, because etcd would create a new, empty cluster.
   * Also false if etcd is configured with --force-new-cluster, because it would expel the other members.
   */
  startsAgain: v.boolean(),
  /** Set if the container runtime is down, so that only the manifests can be moved. */
  withoutRuntime: v.optional(v.boolean()),
  /** The metrics URL to wait for when undo restarts etcd. See `servesAt` in the `start` step. */
  servesAt: v.optional(v.string()),
});
/** Moves the old member data aside and the new data into place, with renames. */
const exchangeStep = v.object({
  kind: v.literal('exchange'),
  places: dataDirectories,
  /** Whether member data existed when the plan was made. */
  hadMember: v.boolean(),
});
/** New flag values for etcd's static manifest or its unit's environment file, by flag name. Null removes a flag. */
const etcdFlags = v.record(v.string(), v.nullable(v.string()));
/** The exact current value of the API server's `--etcd-servers`, and its new value. */
const etcdServers = v.object({ from: v.pipe(v.string(), v.minLength(1)), to: v.pipe(v.string(), v.minLength(1)) });
const startStep = v.object({
  kind: v.literal('start'),
  workloads: v.array(workload),
  etcdFlags: v.optional(etcdFlags),
  etcdServers: v.optional(etcdServers),
  /**
   * Set if etcd must copy a large database before it serves, so its startup probe is relaxed. `list-members` restores
   * the probe.
   */
  copiesFirst: v.optional(v.boolean()),
  /** Wait for this metrics URL, which responds as soon as etcd serves its peers. */
  servesAt: v.optional(v.string()),
  /** Wait until this API server is ready. */
  apiServer: v.optional(apiServerEndpoint),
  /**
   * If true, don't wait for the API server when this node's member isn't serving, because the API server may have no
   * other etcd endpoint.
   */
  unlessMemberIsOut: v.optional(v.boolean()),
  /** If true, releases the controllers' expired leases once the API server is ready. */
  releasesLeases: v.optional(v.boolean()),
});
/** Restarts this node's etcd with an --initial-cluster that also lists the members that joined later. */
const listMembersStep = v.object({
  kind: v.literal('list-members'),
  workloads: v.array(workload),
  etcdFlags,
  /**
   * If true, also restarts the kubelet. A kubelet that has never reached an API server wouldn't start the pod a second
   * time (k8s#105543).
   */
  restartsKubelet: v.optional(v.boolean()),
});
/**
 * Checks that exactly the expected members form one cluster, that none is a learner, that their data hashes agree, and
 * that the key count matches the snapshot.
 */
const checkStep = v.object({
  kind: v.literal('check'),
  identity: clusterIdentity,
  endpoints: v.array(endpoint),
  revisionAtLeast: nonNegativeInt,
  /** The snapshot's key count, if known. */
  liveKeys: v.optional(nonNegativeInt),
});
/** Tests that the planned moves and edits will work, before anything is stopped. */
const rehearseStep = v.object({
  kind: v.literal('rehearse'),
  places: dataDirectories,
  workloads: v.array(workload),
  etcdFlags: v.optional(etcdFlags),
});
/**
 * Drops overwritten and deleted revisions on all members. They make up most of a database that has reached its quota.
 */
const compactStep = v.object({ kind: v.literal('compact') });
/** Shrinks the members' database files one at a time, because a member doesn't respond while it defragments. */
const defragmentStep = v.object({
  kind: v.literal('defragment'),
  endpoints: v.array(v.object({ ...endpoint.entries, quotaBytes: v.optional(nonNegativeInt) })),
  /** In a restore, the size of the snapshot's live data, which is how much each member will copy. */
  liveBytes: v.optional(nonNegativeInt),
});
/** Disarms NOSPACE alarms, which block all writes. With `all`, also disarms every alarm of members that are gone. */
const disarmStep = v.object({ kind: v.literal('disarm'), all: v.optional(v.boolean()) });
/** Tests that etcd accepts a write. */
const writeStep = v.object({ kind: v.literal('write') });
/**
 * Fences the nodes that are left out: if they return, their agents keep etcd and the API server stopped. One agent runs
 * this step and tells the other agents.
 */
const fenceStep = v.object({
  kind: v.literal('fence'),
  nodes: v.array(v.string()),
  by: v.string(),
  /** The members whose addresses the agents watch from now on. */
  watch: v.optional(v.array(formerMember)),
});
/** Records the new kube-system UID in the registry, after a restore from another cluster's snapshot. */
const recordClusterStep = v.object({
  kind: v.literal('record-cluster'),
  uid: v.string(),
  before: v.optional(v.string()),
});
/** Lifts this node's fence so that it can rejoin. Undo sets a new fence under this operation's ID. */
const liftFenceStep = v.object({ kind: v.literal('lift-fence'), by: v.string() });
/** Moves a stopped member's data aside, without putting new data in its place. */
const setAsideStep = v.object({
  kind: v.literal('set-aside'),
  places: dataDirectories,
  /** Whether member data existed when the plan was made. */
  hadMember: v.boolean(),
});
/** Changes the owner of these files to the owner of the data directory. Records each file's old owner and mode. */
const ownDataStep = v.object({
  kind: v.literal('own-data'),
  uid: nonNegativeInt,
  gid: nonNegativeInt,
  files: v.array(v.object({ path: absolutePath, uid: nonNegativeInt, mode: nonNegativeInt })),
});
/** Removes a member, after moving leadership away from it. Runs on a node with a healthy member. */
const memberRemoveStep = v.object({ kind: v.literal('member-remove'), member: memberIdentity });
/** Adds a member before its etcd starts. Runs on a node with a healthy member. */
const memberAddStep = v.object({
  kind: v.literal('member-add'),
  name: v.string(),
  peerUrls: v.pipe(v.array(v.string()), v.minLength(1)),
  /** A learner doesn't vote until it is promoted. */
  asLearner: v.boolean(),
});
/** Waits until this node's newly joined etcd has copied the data from the others. */
const catchUpStep = v.object({
  kind: v.literal('catch-up'),
  places: dataDirectories,
  /** A healthy member to compare progress with. */
  ahead: endpoint,
  /** The database size of the `ahead` member, which is roughly the amount to copy. */
  sizeBytes: nonNegativeInt,
});
/** Promotes a learner and confirms that it votes. Runs on a node with a healthy member. */
const memberPromoteStep = v.object({
  kind: v.literal('member-promote'),
  name: v.string(),
  peerUrls: v.pipe(v.array(v.string()), v.minLength(1)),
});
/** The text of a manifest or, in local mode, of a process description. Usually a few KiB. */
export const configurationText = v.pipe(v.string(), v.minLength(1), v.maxLength(256 * 1024));
/** Writes etcd's configuration on a node that has none, in the place where `start` will find it. */
const draftConfigurationStep = v.object({ kind: v.literal('draft-configuration'), workload, text: configurationText });
/** Copies CAs or the service account key pair, with their private keys, from another node's agent. */
const fetchAuthorityStep = v.object({
  kind: v.literal('fetch-authority'),
  from: v.string(),
  authorities: v.array(
    v.object({
      /** `source` has the paths on the other node; `certFile` and `keyFile` are the paths on this one. */
      source: v.object({ certFile: absolutePath, keyFile: absolutePath }),
      certFile: absolutePath,
      keyFile: absolutePath,
      /** The CA certificate's fingerprint. Both a fetched and an existing certificate must match it. */
      fingerprint: sha256,
    }),
  ),
});
/** Restarts the kubelet so that it reloads all state. */
const restartKubeletStep = v.object({
  kind: v.literal('restart-kubelet'),
  /** Wait until the kubelet stays up and can start these workloads. */
  readyFor: v.optional(v.array(workload)),
});
/** Tests a write and a read through the first API server. */
const canaryStep = v.object({ kind: v.literal('canary'), apiServer: apiServerEndpoint });
const boundedText = v.pipe(v.string(), v.maxLength(1000));
/**
 * Updates the Nodes, kubeadm's ConfigMaps and the API server endpoints to name exactly the cluster's current machines.
 * Uses the API server, once all machines are running.
 */
const updateRecordsStep = v.object({
  kind: v.literal('update-records'),
  apiServer: apiServerEndpoint,
  /** The control-plane nodes. */
  nodes: v.pipe(
    v.array(
      v.object({
        name: boundedText,
        address: boundedText,
        port: nonNegativeInt,
        criSocket: v.optional(boundedText),
        /** Labels and taints for this node, which override the step's `labels` and `taints`. */
        marks: v.optional(labelsAndTaints),
      }),
    ),
    v.minLength(1),
  ),
  /** The nodes that are new to the cluster. `labels` and `taints` mark them as control-plane nodes. */
  joined: v.array(boundedText),
  ...labelsAndTaints.entries,
  /** New contents for kubeadm's ConfigMaps in kube-system. */
  configMaps: v.optional(v.array(v.object({ name: boundedText, data: v.record(boundedText, v.string()) }))),
  /** Nodes that no longer exist. */
  gone: v.array(boundedText),
  /** The API server endpoint that workers use, if it has changed: `prod.example:6443`. */
  endpoint: v.optional(v.object({ from: boundedText, to: boundedText })),
});
/**
 * Adapts restored objects to a control plane that has a different CA, token key or address. Covers cluster-info,
 * kube-proxy's configuration, the Nodes, stored tokens, and the pods that call the API server. Objects that already
 * match are left alone.
 */
const publishControlPlaneStep = v.object({
  kind: v.literal('publish-control-plane'),
  apiServer: apiServerEndpoint,
  /** The Nodes that must have the control-plane role. */
  nodes: v.array(boundedText),
  /** Further Nodes to keep. If the CA is new, all other control-plane Nodes are removed. */
  keep: v.array(boundedText),
  /**
   * The API servers' new address. By default, the address in the node's admin.conf is used if the published address
   * doesn't match this control plane.
   */
  endpoint: v.optional(boundedText),
  /** Set if the key that signs tokens is new. A new CA implies this. */
  hasNewTokenKey: v.optional(v.boolean()),
});
/** Waits until each member responds, knows the leader and confirms a read, before anything else is stopped. */
const settleStep = v.object({
  kind: v.literal('settle'),
  endpoints: v.array(endpoint),
  /** If true, undoing this step also waits, with a timeout. Set if a rollback stops the members one at a time. */
  whenUndone: v.optional(v.boolean()),
  /** Undo fails unless these members are serving, because undoing the earlier steps stops another member. */
  neededToUndo: v.optional(v.array(endpoint)),
  /**
   * Set if the cluster was down, so some members may be broken for unrelated reasons. The step then succeeds once
   * `size` members of one cluster are serving, provided that every member in `including` is among them. The step's
   * result lists the members that aren't serving.
   */
  quorum: v.optional(v.object({ size: nonNegativeInt, including: v.array(v.string()) })),
});
/** Waits until this node's restarted etcd serves, and checks that it has these flags. */
const awaitSettingsStep = v.object({ kind: v.literal('await-settings'), etcdFlags });
/** Writes etcd's flags to kubeadm-config, if there is one. */
const recordSettingsStep = v.object({
  kind: v.literal('record-settings'),
  apiServer: apiServerEndpoint,
  etcdFlags,
  /** The command to retry with, shown in the warning if this step fails. */
  again: boundedText,
});

/** Changes a member's peer URLs in the member list. Runs on a node with a healthy member. */
const memberUpdateStep = v.object({
  kind: v.literal('member-update'),
  member: memberIdentity,
  before: v.array(v.string()),
});
/** Replaces addresses in files, and keeps the originals. */
const replaceAddressesStep = v.object({
  kind: v.literal('replace-addresses'),
  ...addOnRestarts,
  moves: addressMappings,
  files: v.array(absolutePath),
  /** Set if systemd reads any of the files. */
  reloadsUnits: v.boolean(),
});
/** Replaces addresses in kubeadm's ConfigMaps, and restarts kube-proxy if its ConfigMap has changed. */
const moveRecordsStep = v.object({
  kind: v.literal('move-records'),
  apiServer: apiServerEndpoint,
  moves: addressMappings,
});

/** etcd's data directory, set if the step may start etcd. The step fails if this directory has no data. */
const optionalDataDir = v.optional(absolutePath);
/** Replaces a component's files with earlier versions. Each replaced file is kept at its `aside` path. */
const putBackFilesStep = v.object({
  kind: v.literal('put-back-files'),
  startsEtcdOn: optionalDataDir,
  component: v.string(),
  /**
   * The files to replace. `sha256` is absent if the file is currently missing. `before` is absent if the file didn't
   * exist earlier.
   */
  files: v.array(
    v.object({
      path: absolutePath,
      aside: absolutePath,
      sha256: v.optional(sha256),
      before: v.optional(previousFileVersion),
    }),
  ),
  reloadsUnits: v.boolean(),
});
/**
 * Stops the control plane, and replaces its files with those in `file`, which a `receive` step has brought. A file that
 * has no new content is only set aside.
 */
const exchangeConfigurationStep = v.object({
  kind: v.literal('exchange-configuration'),
  ...addOnRestarts,
  file: operationFileName,
  pods: v.array(workload),
  /** `staysAside` is set for a manifest that undo must not put back. See `startsAgain` in the `stop` step. */
  files: v.array(
    v.object({ path: absolutePath, aside: absolutePath, existed: v.boolean(), staysAside: v.optional(v.boolean()) }),
  ),
  /** The kubelet's state before, to which undo returns. */
  kubelet: v.picklist(['working', 'failing', 'stopped']),
});
/** Restarts a unit, or ends the back-off of a static pod. */
const startComponentStep = v.object({
  kind: v.literal('start-component'),
  runsAs: componentSupervisor,
  startsEtcdOn: optionalDataDir,
  /** Set if the pod's container runs, and must be stopped first. */
  isRunning: v.optional(v.boolean()),
});

export const step = v.variant('kind', [
  putBackFilesStep,
  exchangeConfigurationStep,
  startComponentStep,
  memberUpdateStep,
  replaceAddressesStep,
  moveRecordsStep,
  receiveStep,
  safeguardStep,
  saveOldDataStep,
  buildStep,
  forceNewClusterStep,
  rehearseStep,
  stopStep,
  compactStep,
  defragmentStep,
  disarmStep,
  writeStep,
  exchangeStep,
  fenceStep,
  liftFenceStep,
  setAsideStep,
  ownDataStep,
  memberRemoveStep,
  memberAddStep,
  catchUpStep,
  memberPromoteStep,
  startStep,
  listMembersStep,
  checkStep,
  canaryStep,
  recordClusterStep,
  restartKubeletStep,
  ...certificateSteps,
  fetchAuthorityStep,
  draftConfigurationStep,
  settleStep,
  awaitSettingsStep,
  recordSettingsStep,
  updateRecordsStep,
  publishControlPlaneStep,
  kubeadmJoinStep,
]);
export type Step = v.InferOutput<typeof step>;
export type EtcdServers = v.InferOutput<typeof etcdServers>;
export type EtcdFlags = v.InferOutput<typeof etcdFlags>;
export type StepKind = Step['kind'];
export type StepOfKind<Kind extends StepKind> = Extract<Step, { kind: Kind }>;
