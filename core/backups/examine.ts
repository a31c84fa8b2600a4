import { caIdentitiesInEtcdValue, serverInEtcdValue } from '../cluster/certificates/cluster-authorities.ts';
import { lastSnapshotRevision } from '../data/compare/compare-snapshot.ts';
import { damageFromError } from '../data/database/check-pages.ts';
import { openDatabase } from '../data/database/open-database.ts';
import { type SnapshotSummary, readSummary } from '../data/database/summary.ts';
import { advise, refusalFailure, nothingTouched } from '../base/errors/failure.ts';
import { kubeSystemKey, uidOf } from '../data/keyspace/cluster-uid.ts';
import { measureLiveDataSize } from '../data/keyspace/usage.ts';
import { createLeafRevisionScanner, type ScannedRevision } from '../data/keyspace/newest-first.ts';
import type { SortedKeys } from '../data/keyspace/sorted-keys.ts';
import { EncryptionCounter, type EncryptionKeyUsage } from '../data/keyspace/stored-encryption.ts';
import { type ClusterApiOwner, clusterApiOwnerOf, nodeKeyPrefix } from '../data/kubernetes/cluster-api.ts';
import { kubeletClientGrant } from '../data/kubernetes/grants.ts';
import { PendingHelmReleases, type PendingHelmRelease } from '../data/kubernetes/helm-releases.ts';
import { kubeadmConfigKey, kubernetesVersionInEtcdValue, newestVersion } from '../data/kubernetes/release.ts';
import type { DatabaseContents } from '../base/protocol/found-backups.ts';
import type { LiveKey } from '../base/protocol/key-records.ts';
import type { Digest } from '../base/protocol/values.ts';
import type { SnapshotManifest } from '../data/snapshot/manifest.ts';
import { isNoSnapshot, adviceForSoundPages, type VerifyOptions, verifySnapshot } from '../data/snapshot/verify.ts';
import { contentsWithKey } from './survey/contents.ts';
import { readTakenTime } from './survey/taken-time.ts';
import { snapshotEtcdVersion } from './newer-etcd.ts';

/** What a plan needs to know about a snapshot, read after every page was verified. */
export interface SnapshotFacts extends Digest {
  /** The name shown to the user. For a fetched snapshot, its name in the store. */
  readonly file: string;
  /** True if the file lacks etcd's checksum, as when it was copied from a data directory. */
  readonly withoutChecksum: boolean;
  readonly revision: number;
  readonly liveKeys: number;
  /** Measured only if the snapshot has a NOSPACE alarm, because the restore then defragments it. */
  readonly liveBytes?: number;
  /** `3.5`, with the patch version if known; undefined if not recorded. */
  readonly etcdVersion: string | undefined;
  readonly alarms: SnapshotSummary['alarms'];
  /** The cluster's members when the snapshot was taken. */
  readonly members?: SnapshotSummary['members'];
  /** Whether etcd's own authentication is enabled. */
  readonly authEnabled: boolean;
  /** Encryption at rest per resource, with the provider and key name. */
  readonly encryption: readonly EncryptionKeyUsage[];
  readonly manifest: SnapshotManifest | undefined;
  /** Whether the snapshot contains the agents' DaemonSet. */
  readonly hasAgents: boolean;
  readonly pendingReleases?: readonly PendingHelmRelease[] | undefined;
  /** The names of the webhook configurations. */
  readonly webhooks: readonly string[];
  /** Hashes of the server tokens that encrypt the bootstrap data of K3s and RKE2. */
  readonly tokenHashes: readonly string[];
  /** The UID of the kube-system namespace, which identifies the cluster. */
  readonly clusterUid: string | undefined;
  /** The Kubernetes CAs that the snapshot's ConfigMaps publish, each as its `caIdentityOf`. */
  readonly authorities?: readonly string[];
  /** The URL of the API servers in the snapshot's cluster-info. */
  readonly server?: string | undefined;
  readonly contents?: DatabaseContents;
  /** Such as `1.34.3`; undefined if the objects don't show it. */
  readonly kubernetesVersion?: string | undefined;
  /** Set if Cluster API manages the snapshot's Nodes. */
  readonly clusterApi?: ClusterApiOwner | undefined;
  readonly hasKubeadmConfig?: boolean | undefined;
  /**
   * Whether the snapshot contains the ClusterRoleBinding in `kubeletClientGrant`, or another binding for the same user.
   */
  readonly bindsKubeletClient?: boolean | undefined;
  /** When the snapshot was taken, estimated from the last renewal of its leases. */
  readonly takenAt?: string | undefined;
}

export interface SnapshotExamination extends SnapshotFacts {
  /** See `lastSnapshotRevision`. */
  readonly lastRevision: number;
}

export interface ExamineOptions extends Pick<VerifyOptions, 'source' | 'manifest' | 'hashes' | 'onProgress'> {
  readonly title: string;
  /** Receives the live keys, for a comparison with the running etcd. */
  readonly keys?: SortedKeys | undefined;
  /** Receives every revision, newest first. */
  readonly onRevision?: ((revision: ScannedRevision) => void) | undefined;
  readonly signal: AbortSignal;
}

/**
 * Verifies every page, gathers the facts and collects the keys, all in one scan.
 * @throws {Failure} `snapshot-not-sound` (exit code 5: nothing was touched), or any error from reading the file.
 */
export async function examineSnapshot(options: ExamineOptions): Promise<SnapshotExamination> {
  const { source, title, manifest, keys, signal } = options;
  const factCollector = new ObjectFactCollector();
  const liveKeys: LiveKey[] = [];
  const compactedRevision = await readSummary(source).then(
    (summary) => summary.compactedRevision,
    (error: unknown) => {
      // Ignore errors caused by damage, because `verifySnapshot` below reports damage in more detail.
      if (damageFromError(error) === undefined) throw error;
      return undefined;
    },
  );
  const scanLeaf = createLeafRevisionScanner(compactedRevision ?? 0, (revision) => {
    options.onRevision?.(revision);
    const { page, record, isLive } = revision;
    // `snapshot restore --bump-revision` leaves an empty key, which no client can read.
    if (!isLive || record.keyEnd === record.keyStart) return;
    const key = page.bytes.toString('latin1', record.keyStart, record.keyEnd);
    factCollector.add(key, page.bytes.subarray(record.valueStart, record.valueEnd));
    liveKeys.push({ key, createRevision: record.createRevision, modRevision: record.modRevision });
  });
  const { summary, ...verdict } = await verifySnapshot({
    ...options,
    onRevisions: async (leaves) => {
      for (const leaf of leaves) scanLeaf(leaf);
      await keys?.add(liveKeys);
      liveKeys.length = 0;
    },
  });
  if (!verdict.sound || summary === undefined) {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${title} is ${isNoSnapshot(verdict.problems, manifest) ? 'not an etcd snapshot' : 'damaged'}`,
      why: verdict.problems
        .slice(0, 5)
        .map(({ text }) => text)
        .join('\n'),
      next: advise`${nothingTouched}; ${adviceForSoundPages(verdict, title) ?? 'use another snapshot, or fetch this one again from its source'}`,
    });
  }
  const isOverQuota = summary.alarms.some(({ alarm }) => alarm === 'NOSPACE');
  return {
    file: title,
    sizeBytes: verdict.sizeBytes,
    sha256: verdict.sha256,
    withoutChecksum: verdict.trailer !== 'matches',
    revision: summary.revision,
    lastRevision: lastSnapshotRevision(summary),
    etcdVersion: snapshotEtcdVersion(summary, manifest),
    alarms: summary.alarms,
    members: summary.members,
    ...(isOverQuota ? { liveBytes: await measureLiveDataSize(source, signal) } : {}),
    authEnabled: summary.authEnabled,
    manifest,
    takenAt: await readTakenTime(await openDatabase(source)),
    ...factCollector.total(),
  };
}

// These assume the API server's default key prefix.
export const agentDaemonSetKeyPrefix = '/registry/daemonsets/kubectl-etcd/';
const bindingKeyPrefix = '/registry/clusterrolebindings/';
const bootstrapKeyPrefix = '/bootstrap/';
const webhookKeyPattern = /^\/registry\/(?:validating|mutating)webhookconfigurations\/(.+)$/;
const maxNames = 100;

/** Collects facts about a snapshot from its live keys and their values. */
class ObjectFactCollector {
  readonly #encryption = new EncryptionCounter();
  readonly #releases = new PendingHelmReleases();
  readonly #webhooks: string[] = [];
  readonly #tokenHashes: string[] = [];
  readonly #authorities: string[] = [];
  #server: string | undefined;
  #hasAgents = false;
  #hasKubeadmConfig = false;
  #bindsKubeletClient = false;
  #kubernetesVersion: string | undefined;
  #liveKeyCount = 0;
  #contents: DatabaseContents = 'nothing';
  #clusterUid: string | undefined;
  #clusterApi: ClusterApiOwner | undefined;

  add(key: string, value: Buffer): void {
    this.#liveKeyCount += 1;
    this.#contents = contentsWithKey(this.#contents, key);
    this.#encryption.add(key, value);
    this.#releases.add(key, value);
    if (key === kubeSystemKey) this.#clusterUid = uidOf(value);
    if (key.startsWith(nodeKeyPrefix)) this.#clusterApi ??= clusterApiOwnerOf(value);
    this.#authorities.push(...caIdentitiesInEtcdValue(key, value));
    this.#server ??= serverInEtcdValue(key, value);
    this.#hasAgents ||= key.startsWith(agentDaemonSetKeyPrefix);
    this.#hasKubeadmConfig ||= key === kubeadmConfigKey;
    // Match the binding by its key as well as by its subject, because the value may be encrypted.
    this.#bindsKubeletClient ||=
      key.startsWith(bindingKeyPrefix) &&
      (key === bindingKeyPrefix + kubeletClientGrant.binding || value.includes(kubeletClientGrant.subject.name));
    const version = kubernetesVersionInEtcdValue(key, value);
    if (version !== undefined) this.#kubernetesVersion = newestVersion([this.#kubernetesVersion, version]);
    if (key.startsWith(bootstrapKeyPrefix) && this.#tokenHashes.length < maxNames) {
      this.#tokenHashes.push(key.slice(bootstrapKeyPrefix.length));
    }
    const webhookName = webhookKeyPattern.exec(key)?.[1];
    if (webhookName !== undefined && this.#webhooks.length < maxNames) this.#webhooks.push(webhookName);
  }

  total() {
    return {
      liveKeys: this.#liveKeyCount,
      contents: this.#contents,
      encryption: this.#encryption.total(),
      clusterUid: this.#clusterUid,
      clusterApi: this.#clusterApi,
      authorities: this.#authorities,
      server: this.#server,
      hasAgents: this.#hasAgents,
      pendingReleases: this.#releases.total(),
      hasKubeadmConfig: this.#hasKubeadmConfig,
      bindsKubeletClient: this.#bindsKubeletClient,
      kubernetesVersion: this.#kubernetesVersion,
      webhooks: this.#webhooks.toSorted(),
      tokenHashes: this.#tokenHashes.toSorted(),
    };
  }
}
