/** An agent's read-only report on its node, for diagnosing problems. */
import * as v from 'valibot';
import { diskCauses } from '../errors/system-errors.ts';
import { defragLeftover } from './defrag-leftovers.ts';
import { foreignFiles } from './foreign-files.ts';
import { failureRecord, listedMember, memberStatus, memberDataRegression, nodeFields } from './messages.ts';
import { nodeWarning } from './node-warnings.ts';
import { memberSettings } from './settings.ts';
import { nonNegativeInt, hexId, isoTimeString } from './values.ts';

/** What a certificate is for. */
export const certificateRole = v.picklist([
  'etcd-server',
  'etcd-peer',
  'etcd-healthcheck-client',
  'apiserver-etcd-client',
  'etcd-ca',
  'etcd-peer-ca',
  'apiserver-etcd-ca',
  // The roles below appear only in `controlPlane`.
  'apiserver',
  'apiserver-kubelet-client',
  'front-proxy-client',
  'admin.conf',
  'super-admin.conf',
  'controller-manager.conf',
  'scheduler.conf',
  'kubelet-client',
  'kubernetes-ca',
  'front-proxy-ca',
]);
export type CertificateRole = v.InferOutput<typeof certificateRole>;

/** Describes one certificate on the node. Contains no secrets. */
export const certificateReport = v.object({
  role: certificateRole,
  file: v.string(),
  keyFile: v.optional(v.string()),
  /** Whether `keyFile` exists. */
  hasKey: v.optional(v.boolean()),
  /**
   * The kubeconfig that uses this certificate. If its path is also the certificate's path, the certificate is embedded
   * in it.
   */
  kubeconfig: v.optional(
    v.object({
      file: v.string(),
      server: v.string(),
      /** The embedded CAs. */
      trusts: v.array(v.object({ identity: v.string(), notAfter: isoTimeString })),
    }),
  ),
  /** Set if the file is missing or unreadable, in which case `facts` is absent. */
  problem: v.optional(failureRecord),
  facts: v.optional(
    v.object({
      subject: v.string(),
      issuer: v.string(),
      /** DNS names and addresses. */
      names: v.array(v.string()),
      notBefore: isoTimeString,
      notAfter: isoTimeString,
      /** Lower-case hexadecimal sha256. */
      fingerprint: v.string(),
      /** For a CA: a hash of its subject and public key. The hash stays the same when the CA's validity is extended. */
      identity: v.optional(v.string()),
      /** The allowed usages. Absent if the certificate doesn't restrict them. */
      usages: v.optional(v.array(v.picklist(['server', 'client', 'other']))),
      /** Whether the key file exists and matches. Absent for a CA. */
      key: v.optional(v.picklist(['matches', 'other', 'missing', 'unreadable'])),
      /** Whether the certificate is signed by the trusted CA. Absent if no CA is configured. */
      signed: v.optional(v.boolean()),
      /**
       * The hosts that the certificate doesn't cover, among those in the member's own URLs and those at which the
       * node's API server dials the member.
       */
      notCovered: v.optional(v.array(v.string())),
      /** The fingerprints of all certificates in the file; a CA file may hold several. */
      fingerprints: v.array(v.string()),
    }),
  ),
});
export type CertificateReport = v.InferOutput<typeof certificateReport>;

/** A key pair that is the same on all control-plane nodes. Contains no secrets. */
export const sharedKey = v.object({
  /** The role of a CA, or `service-account`. */
  role: v.string(),
  /** The certificate or, for service accounts, the public key. */
  certFile: v.string(),
  keyFile: v.string(),
  /** Lists `certFile` and `keyFile` if they don't exist. */
  missing: v.array(v.string()),
  /** The sha256 of the certificate or public key. Absent if that is unreadable. */
  fingerprint: v.optional(v.string()),
  /** The sha256 of the public key, taken from each of the two files that is readable. */
  publicKeys: v.array(v.string()),
});
export type SharedKey = v.InferOutput<typeof sharedKey>;

/** Whether the node has the private key, and that key matches the certificate. */
export function hasPrivateKey(key: SharedKey | undefined): boolean {
  return key?.publicKeys.length === 2 && key.publicKeys[0] === key.publicKeys[1];
}

export function isKeyOfEtcd({ role }: SharedKey): boolean {
  return role.startsWith('etcd-');
}

/** A Prometheus histogram with cumulative buckets. `total` is the +Inf bucket. */
export const histogram = v.object({
  total: nonNegativeInt,
  sumSeconds: v.number(),
  buckets: v.array(v.object({ upToSeconds: v.number(), count: nonNegativeInt })),
});
export type Histogram = v.InferOutput<typeof histogram>;

/** What a node's member reports about itself. */
export const localMemberInfo = v.object({
  etcdClusterId: hexId,
  memberId: hexId,
  status: memberStatus,
  /** Empty for a learner, which returns no member list. */
  members: v.array(listedMember),
  /** The quota according to etcd's metrics. Set only with --endpoints, where etcd's settings are out of reach. */
  quotaBytes: v.optional(nonNegativeInt),
  /** Set only with --endpoints, if the endpoint doesn't serve the member's metrics. */
  hasNoMetrics: v.optional(v.boolean()),
});
export type LocalMemberInfo = v.InferOutput<typeof localMemberInfo>;

/** An agent's report on the security of its etcd. */
const securityExposure = v.object({
  /** URLs that other machines can connect to without a certificate. */
  listeners: v.array(
    v.object({ url: v.string(), serves: v.picklist(['clients', 'peers']), lacks: v.picklist(['tls', 'certificate']) }),
  ),
  /**
   * Private keys and data that other users can read. If `group` is set, that group's members can read the path.
   * Otherwise every user on the node can.
   */
  readable: v.array(v.object({ path: v.string(), holds: v.picklist(['key', 'data']), group: v.optional(v.string()) })),
});

export const nodeDetails = v.object({
  ...v.pick(nodeFields, ['node', 'etcd', 'noEtcd', 'bare', 'process', 'silent', 'kubeadm', 'fencedBy', 'keptStopped'])
    .entries,
  /**
   * The etcd that was requested, if it isn't the one that the API server uses. Absent from agents that can't inspect
   * any other etcd.
   */
  otherEtcd: v.optional(v.string()),
  /** Set on a fenced node until its agent has seen etcd and the control plane stop. */
  isStopping: v.optional(v.boolean()),
  /** When the request arrived and the response was sent, by the node's clock. */
  receivedAt: isoTimeString,
  answeredAt: isoTimeString,
  /** Problems on this node that the user should fix, as sentences. */
  warnings: v.array(v.string()),
  /** The same warnings with their kinds. Read them with `decodeWarnings`. */
  typedWarnings: v.optional(v.array(nodeWarning)),
  /** The member's settings, as `config get` shows them. */
  settings: v.optional(memberSettings),
  exposure: v.optional(securityExposure),
  /** The names of etcd's `--experimental-*` options, which etcd 3.7 rejects. */
  experimentalFlags: v.optional(v.array(v.string())),
  member: v.optional(localMemberInfo),
  /** The member's peer URLs according to its own data. Absent if unknown. */
  storedPeerUrls: v.optional(v.array(v.string())),
  /** Set if etcd advertises an address that the machine doesn't have. */
  lostAddresses: v.optional(
    v.object({
      missing: v.array(v.string()),
      /** The addresses that could replace a missing one, excluding any that etcd already uses. */
      unused: v.array(v.string()),
      /**
       * True if etcd is also configured to listen on a missing address. In that case, NAT can't explain why the address
       * is missing.
       */
      isListenedOn: v.optional(v.boolean()),
      /** True if no unused address is in the subnet of a missing one, or of another member. */
      isOffNetwork: v.optional(v.boolean()),
    }),
  ),
  /** Which of the IP addresses in etcd's flags and its member list the machine has. */
  addresses: v.optional(
    v.object({
      own: v.array(v.string()),
      missing: v.array(v.string()),
      /** The flags that tell etcd to listen on a missing address. etcd exits if there is one. */
      unusableListeners: v.array(v.object({ flag: v.string(), address: v.string() })),
    }),
  ),
  /** Another process that holds the database lock. etcd runs but doesn't respond until that process exits. */
  lockedBy: v.optional(v.object({ pid: nonNegativeInt, command: v.string(), file: v.string() })),
  disk: v.optional(
    v.object({
      dataDir: v.string(),
      totalBytes: nonNegativeInt,
      /** The free space, including the part that only root can use. */
      freeBytes: nonNegativeInt,
      hasMember: v.boolean(),
      leftovers: v.optional(v.array(defragLeftover)),
      /** What fills the disk, largest first. Absent if the disk has room. */
      foreignFiles: v.optional(v.array(foreignFiles)),
    }),
  ),
  /**
   * Why etcd can't use its disk. Checked only if etcd doesn't respond. A cause that this version doesn't know is
   * decoded as undefined.
   */
  diskFault: v.fallback(v.optional(v.object({ path: v.string(), cause: v.picklist(diskCauses) })), undefined),
  /** Latency histograms since etcd started. Absent if its metrics are unavailable. */
  durations: v.optional(v.object({ walFsync: v.optional(histogram), backendCommit: v.optional(histogram) })),
  /**
   * Whether the leader is sending this member the whole database, because the member is too far behind to catch up from
   * the log. Absent if unknown.
   */
  receivesSnapshot: v.optional(v.boolean()),
  certificates: v.array(certificateReport),
  /** The certificates of the API server, the kubeconfigs and their CAs. */
  controlPlane: v.optional(v.array(certificateReport)),
  /** The key pairs that all control-plane nodes share. */
  sharedKeys: v.optional(v.array(sharedKey)),
  /** Absent if no kubelet reads static manifests. */
  manifests: v.optional(
    v.object({
      folder: v.string(),
      pods: v.array(v.object({ file: v.string(), namespace: v.string(), name: v.string(), runsEtcd: v.boolean() })),
      /** Files in the directory that aren't valid manifests. */
      unreadable: v.array(v.string()),
      /** The paths of those files. Read them with `decodeUnreadableFiles`. */
      unreadableFiles: v.optional(v.array(v.string())),
    }),
  ),
  apiServer: v.optional(
    v.object({
      url: v.string(),
      etcdServers: v.array(v.string()),
      /** The API server's own readiness, or `silent` if it doesn't respond. */
      state: v.picklist(['ready', 'not-ready', 'silent']),
      why: v.optional(v.string()),
    }),
  ),
  openOperation: v.optional(
    v.object({
      id: v.string(),
      title: v.string(),
      by: v.string(),
      undoing: v.boolean(),
      /** True if this node's journal shows that it is too late to roll back. */
      served: v.optional(v.boolean()),
      /** True if the operation can't be rolled back, because no node had data before it. */
      hadNoData: v.optional(v.boolean()),
      /** False if the operation has no step that stops etcd on this node. */
      stopsEtcd: v.optional(v.boolean()),
      /** Set while the operation keeps this node's API server stopped, or has failed to start it. */
      hasStoppedApiServer: v.optional(v.boolean()),
      /** Set if the operation has stopped here, because a component did not come up. */
      stalledBy: v.optional(failureRecord),
      /** Set while this node coordinates the operation, and so will finish it without help. */
      coordinates: v.optional(v.boolean()),
    }),
  ),
  /** Set if `readdress` ran while no API server was available, so kubeadm's ConfigMaps still have the old addresses. */
  hasUnrecordedMoves: v.optional(v.boolean()),
  setBack: v.optional(memberDataRegression),
  /** Snapshots that operations have left on this node. */
  snapshots: v.array(v.object({ path: v.string(), takenAt: isoTimeString, sizeBytes: nonNegativeInt })),
});
export type NodeDetails = v.InferOutput<typeof nodeDetails>;

export const keySpaceHash = v.object({
  /** The member that answered. */
  memberId: v.optional(v.string()),
  etcdClusterId: v.optional(v.string()),
  revision: nonNegativeInt,
  hash: v.number(),
  /** -1 if etcd has never compacted. */
  compactRevision: v.pipe(v.number(), v.safeInteger(), v.minValue(-1)),
});
export type KeySpaceHash = v.InferOutput<typeof keySpaceHash>;

export const memberDigest = v.object({
  memberId: v.string(),
  etcdClusterId: v.string(),
  revision: nonNegativeInt,
  /** Absent if the member hasn't reached the revision, or has compacted it. */
  digest: v.optional(nonNegativeInt),
});
export type MemberDigest = v.InferOutput<typeof memberDigest>;

export const unreadableObjects = v.object({
  /** A sample of the unreadable objects, chosen by `addUnreadableExample`. */
  objects: v.array(
    v.object({
      key: v.string(),
      resource: v.string(),
      why: v.string(),
      /** Whether the right encryption key would make the object readable. */
      lacksKey: v.optional(v.boolean()),
    }),
  ),
  count: nonNegativeInt,
  /** Set if some of the objects are encrypted. */
  encryption: v.optional(
    v.object({
      /** Absent if the API server has no --encryption-provider-config. */
      configuredFile: v.optional(v.string()),
      /** The encryption configurations on the node that decrypt some of the objects. */
      keyFiles: v.array(v.string()),
      isSearchComplete: v.boolean(),
    }),
  ),
  /** False if there was no time to read all objects. */
  isComplete: v.boolean(),
  /** Where an incomplete scan has stopped. */
  lastKey: v.optional(v.string()),
});
export type UnreadableObjects = v.InferOutput<typeof unreadableObjects>;

const maxRepeatedExamples = 20;
const maxExamples = 200;

/**
 * Adds an unreadable object to the examples. After the first `maxRepeatedExamples`, only objects with a new combination
 * of resource and cause are added.
 * @returns whether the object was added.
 */
export function addUnreadableExample(
  examples: UnreadableObjects['objects'],
  object: UnreadableObjects['objects'][number],
): boolean {
  const hasSimilarExample = examples.some(
    ({ resource, lacksKey }) => resource === object.resource && lacksKey === object.lacksKey,
  );
  if (examples.length >= (hasSimilarExample ? maxRepeatedExamples : maxExamples)) return false;
  examples.push(object);
  return true;
}
