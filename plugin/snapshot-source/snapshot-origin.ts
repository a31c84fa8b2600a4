/** Decides whether a snapshot is from this cluster. */
import { readAuthorityOrigin } from '../../core/cluster/access/read-certificate.ts';
import { defaultClusterName } from '../../core/cluster/access/register.ts';
import { inLines } from '../../core/base/errors/advice.ts';
import type { SnapshotFacts } from '../../core/backups/examine.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { advise, refusalFailure, nothingTouched, offeredFlags, Failure } from '../../core/base/errors/failure.ts';
import type { ClusterIdentifiers } from '../../core/base/protocol/cluster-identifiers.ts';
import { unknownEtcdClusterId } from '../../core/data/snapshot/confirmed.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { contentsText } from '../../core/backups/survey/contents.ts';
import { askEachAgent } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';

export interface SnapshotOriginEvidence {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  readonly snapshot: Pick<SnapshotFacts, 'file' | 'clusterUid' | 'authorities' | 'manifest' | 'contents'>;
  /** The cluster UID and CAs found in each node's files. Needed only if `needsClusterIdentifiers` is true. */
  readonly nodeIdentifiers?: readonly ClusterIdentifiers[] | undefined;
  /** Needed only if `needsNamingHistory` is true. If the history is absent, cluster names are not compared. */
  readonly namingHistory?: NamingHistory | undefined;
  /** The peer URLs of this cluster's members. */
  readonly peerUrls?: readonly string[] | undefined;
  /** Set if this command made the snapshot from the nodes' own data. */
  readonly isFromNodes?: boolean | undefined;
}

export interface ClusterIdentityEvidence extends SnapshotOriginEvidence {
  /** The value of `--different-cluster`: the cluster that the user says the snapshot is from. */
  readonly differentCluster: string | undefined;
  readonly allowNonKubernetes?: boolean | undefined;
  /** Whether a person will read the plan before it runs. */
  readonly canAsk?: boolean | undefined;
}

function snapshotClusterUid({ clusterUid, manifest }: SnapshotOriginEvidence['snapshot']): string | undefined {
  return clusterUid ?? manifest?.cluster.uid;
}

/**
 * Whether we must read the nodes' files to identify the cluster. True if the snapshot doesn't hold a Kubernetes
 * cluster, or has a UID that isn't known to be this cluster's.
 */
export function needsClusterIdentifiers({ cluster, snapshot }: SnapshotOriginEvidence): boolean {
  const uid = snapshotClusterUid(snapshot);
  return (snapshot.contents ?? 'cluster') !== 'cluster' || (uid !== undefined && uid !== cluster.uid);
}

/** Whether the snapshot was saved under a cluster name that differs from the current name. */
export function needsNamingHistory({ cluster, snapshot: { manifest }, isFromNodes }: SnapshotOriginEvidence): boolean {
  return (
    manifest !== undefined &&
    namesSourceCluster(manifest) &&
    isFromNodes !== true &&
    manifest.cluster.name !== cluster.name
  );
}

/**
 * Whether the manifest's cluster name shows where the snapshot came from. For a salvaged or imported snapshot, it is
 * only the name of the cluster that the snapshot was meant for.
 */
function namesSourceCluster({ salvaged, cluster }: SnapshotManifest): boolean {
  return salvaged === undefined && cluster.etcdClusterId !== unknownEtcdClusterId;
}

export type SnapshotClusterMatch =
  /** `because` is the text for the plan. It states the evidence, or which evidence is missing. */
  { readonly owner: 'ours' | 'unknown'; readonly because: string } | { readonly owner: 'another' };

const sameClusterMatch = (justification: string): SnapshotClusterMatch => ({ owner: 'ours', because: justification });
const unknownMatch = (justification: string): SnapshotClusterMatch => ({ owner: 'unknown', because: justification });
const otherClusterMatch: SnapshotClusterMatch = { owner: 'another' };

/**
 * Decides whether the snapshot is from this cluster, by UID and name. The UID alone isn't enough, because a clone
 * restored from this cluster's snapshot has the same UID.
 */
export function identifySnapshotCluster(evidence: SnapshotOriginEvidence): SnapshotClusterMatch {
  const verdict = matchByContents(evidence);
  return verdict.owner === 'ours' ? (matchByOtherName(evidence, verdict.because) ?? verdict) : verdict;
}

/** Judges a snapshot that has this cluster's contents under another name. Undefined if the names don't matter. */
function matchByOtherName(
  evidence: SnapshotOriginEvidence,
  contentsMatchText: string,
): SnapshotClusterMatch | undefined {
  const { cluster, snapshot, namingHistory, peerUrls = [] } = evidence;
  const { manifest } = snapshot;
  if (manifest === undefined || namingHistory === undefined || !needsNamingHistory(evidence)) return undefined;
  const { name } = manifest.cluster;
  if (namingHistory.names.includes(name)) {
    return sameClusterMatch(`${contentsMatchText}; the cluster was called ${name} before`);
  }
  if ([name, cluster.name].includes(defaultClusterName)) return undefined;
  const isBeforeInstall = Date.parse(manifest.time) < (namingHistory.sinceMs ?? Infinity);
  // Ignore the name if the agents were installed during the outage: they can't know which name or addresses the cluster
  // had.
  if (isBeforeInstall && cluster.uid === undefined) return undefined;
  const hasOurMember = manifest.members.some((member) => member.peerUrls.some((url) => peerUrls.includes(url)));
  if (isBeforeInstall && hasOurMember) {
    return sameClusterMatch(
      `${contentsMatchText}; it was saved from these members as ${name}, before the agents were installed`,
    );
  }
  if (!isBeforeInstall && !hasOurMember) return otherClusterMatch;
  return unknownMatch(
    `${contentsMatchText}, but was saved as ${name}, which may be an earlier name or a copy of this cluster`,
  );
}

/**
 * Uses the best available evidence, in this order: the cluster's UID, the UID in the nodes' files, the nodes' CA, the
 * cluster's name.
 */
function matchByContents(evidence: SnapshotOriginEvidence): SnapshotClusterMatch {
  const { cluster, snapshot, nodeIdentifiers = [] } = evidence;
  const uid = snapshotClusterUid(snapshot);
  if (uid === undefined) return matchWithoutUid(evidence);
  const uidText = `${snapshot.clusterUid === undefined ? 'its manifest' : 'it'} has the kube-system UID ${uid.slice(0, 8)}`;
  if (cluster.uid !== undefined) {
    return uid === cluster.uid ? sameClusterMatch(`${uidText}, like the cluster`) : otherClusterMatch;
  }
  if (nodeIdentifiers.some((identifier) => identifier.uid === uid)) {
    return sameClusterMatch(`${uidText}, like etcd's files on the nodes`);
  }
  const hasOurCa = sharesAuthority(evidence);
  // The nodes' files have a different UID. If the CA matches, that is inconclusive: the stored UID may be corrupt, or
  // etcd may have been restarted with empty data.
  if (nodeIdentifiers.some((identifier) => identifier.uid !== undefined)) {
    return hasOurCa === true
      ? unknownMatch("it has this cluster's CA, but the nodes' files have another kube-system UID")
      : otherClusterMatch;
  }
  if (hasOurCa !== undefined) {
    return hasOurCa
      ? sameClusterMatch("it has the nodes' Kubernetes CA; their files have no UID to compare")
      : otherClusterMatch;
  }
  return (
    matchByOrigin(evidence) ??
    unknownMatch("the nodes' files have no readable kube-system UID, and there is no CA to compare")
  );
}

function matchWithoutUid(evidence: SnapshotOriginEvidence): SnapshotClusterMatch {
  const { cluster, snapshot } = evidence;
  const name = snapshot.manifest?.cluster.name;
  if (name === undefined || name === cluster.name) {
    return matchByOrigin(evidence) ?? unknownMatch('it has no readable kube-system UID');
  }
  // A different name is inconclusive if the agents were installed during the outage: they know neither the cluster's
  // UID nor its former name.
  return cluster.uid === undefined && cluster.name === defaultClusterName
    ? unknownMatch(`it has no readable kube-system UID, and its manifest calls the cluster ${name}`)
    : otherClusterMatch;
}

/**
 * Matches by how the snapshot was made, or by the cluster name in its manifest. This is the last resort, if the
 * contents can't be compared.
 */
function matchByOrigin({
  cluster,
  snapshot: { manifest },
  isFromNodes,
}: SnapshotOriginEvidence): SnapshotClusterMatch | undefined {
  if (isFromNodes === true) return sameClusterMatch("it was just made from the nodes' own data");
  if (manifest?.cluster.name !== cluster.name || cluster.name === defaultClusterName) return undefined;
  if (!namesSourceCluster(manifest)) return undefined;
  return sameClusterMatch(`its manifest names ${cluster.name}; there is no UID to compare`);
}

/** Whether the snapshot has no UID and names no other cluster. `--yes` accepts such a snapshot. */
function isAnonymous({ cluster, snapshot }: SnapshotOriginEvidence): boolean {
  return (
    snapshotClusterUid(snapshot) === undefined && (snapshot.manifest?.cluster.name ?? cluster.name) === cluster.name
  );
}

/** Whether the snapshot and the nodes have a CA in common. Undefined if either side has no CA. */
function sharesAuthority({
  snapshot: { authorities = [] },
  nodeIdentifiers = [],
}: SnapshotOriginEvidence): boolean | undefined {
  const nodeCas = nodeIdentifiers.flatMap((identifier) => identifier.authorities);
  if (nodeCas.length === 0 || authorities.length === 0) return undefined;
  return authorities.some((authority) => nodeCas.includes(authority));
}

/** The warning for the plan and the prompt, if the user has to decide whose snapshot it is. */
export function snapshotOriginWarning(evidence: ClusterIdentityEvidence): string | undefined {
  const verdict = identifySnapshotCluster(evidence);
  if (verdict.owner !== 'unknown' || evidence.differentCluster !== undefined) return undefined;
  return `it is unknown whether the snapshot is from this cluster: ${verdict.because}`;
}

/** Refuses a snapshot that isn't known to be this Kubernetes cluster's, unless the user has allowed it. */
export function snapshotOriginRefusals(evidence: ClusterIdentityEvidence): Failure[] {
  const {
    cluster,
    snapshot: { file, contents = 'cluster' },
  } = evidence;
  if (evidence.allowNonKubernetes === true || !wouldRemoveKubernetes(evidence)) return otherClusterRefusals(evidence);
  return [
    refusalFailure({
      reason: 'snapshot-not-kubernetes',
      what: `${file} is not a backup of a Kubernetes cluster`,
      why: `it holds ${contentsText[contents]}, and would replace all objects of ${cluster.name}`,
      next: inLines([
        advise`${nothingTouched}; to see what your other backups hold: $ kubectl etcd snapshot list ./FOLDER`,
        'to restore it anyway: --allow-non-kubernetes',
      ]),
    }),
  ];
}

/**
 * Whether the restore would replace a Kubernetes cluster with other data. The less the snapshot looks like a cluster,
 * the less evidence we require that this etcd serves one.
 */
function wouldRemoveKubernetes({
  cluster,
  snapshot,
  nodeIdentifiers = [],
  isFromNodes,
}: SnapshotOriginEvidence): boolean {
  const { contents = 'cluster', manifest } = snapshot;
  // Data from the nodes themselves is allowed, because a salvage reports its own losses.
  if (contents === 'cluster' || isFromNodes === true) return false;
  if (nodeIdentifiers.some(({ uid }) => uid !== undefined)) return true;
  const kubernetesIndicators = [
    cluster.uid !== undefined,
    nodeIdentifiers.some(({ authorities }) => authorities.length > 0),
  ];
  if (contents === 'nothing') return manifest === undefined || kubernetesIndicators.includes(true);
  // Allow snapshots that we saved ourselves: they may be from a second etcd on the nodes, such as one for events.
  if (manifest !== undefined && manifest.cluster.etcdClusterId !== unknownEtcdClusterId) return false;
  return contents === 'objects' ? !kubernetesIndicators.includes(false) : kubernetesIndicators.includes(true);
}

/** Refuses another cluster's snapshot, and one of unknown origin if nobody can be asked about it. */
function otherClusterRefusals(evidence: ClusterIdentityEvidence): Failure[] {
  const { snapshot, differentCluster, canAsk = false } = evidence;
  const uid = snapshotClusterUid(snapshot);
  const sourceCluster = snapshot.manifest?.cluster.name ?? snapshot.clusterUid;
  const isNamedByFlag =
    differentCluster !== undefined && (differentCluster === sourceCluster || differentCluster === uid);
  const verdict = identifySnapshotCluster(evidence);
  const { owner } = verdict;
  if (owner === 'ours') {
    // Earlier versions required the flag whenever the cluster's UID was unknown, so scripts may still pass it.
    const wasInDoubt = needsClusterIdentifiers(evidence) || needsNamingHistory(evidence);
    if (differentCluster === undefined || (isNamedByFlag && wasInDoubt)) return [];
    return [
      refusalFailure({
        reason: 'not-a-different-cluster',
        what: `${snapshot.file} is from this cluster, not from "${differentCluster}"`,
        next: 'remove --different-cluster',
      }),
    ];
  }
  if (isNamedByFlag || isAnonymous(evidence)) return [];
  if (owner === 'unknown' && canAsk && differentCluster === undefined) return [];
  const overrule = {
    when: 'if that is the data you want',
    flags: ['--different-cluster', sourceCluster ?? uid ?? 'NAME'],
  };
  const flag = offeredFlags(overrule.flags);
  if (verdict.owner === 'unknown') {
    return [
      refusalFailure({
        reason: 'snapshot-cluster-unknown',
        what: 'it is unknown whether this snapshot is from this cluster',
        why: [...comparisonLines(evidence), verdict.because].join('\n'),
        next: inLines([
          advise`${nothingTouched}; to see what it holds: $ kubectl etcd snapshot objects ${snapshot.file}`,
          advise`to restore it, whichever cluster it is from: ${flag}`,
        ]),
        overrule,
      }),
    ];
  }
  return [
    refusalFailure({
      reason: 'different-cluster',
      what: 'this snapshot is from another cluster',
      why: [...comparisonLines(evidence), ...describeDifferences(evidence)].join('\n'),
      next: advise`${nothingTouched}; to restore it anyway: ${flag}`,
      overrule,
    }),
  ];
}

function describeDifferences(evidence: SnapshotOriginEvidence): string[] {
  if (matchByContents(evidence).owner === 'ours') {
    return ["the names differ, and the UID is the same because one cluster was restored from the other's snapshot"];
  }
  const hasOurCa = sharesAuthority(evidence);
  if (hasOurCa === undefined) return [];
  return [
    hasOurCa
      ? "it has this cluster's CA, so it may be from before etcd was started empty here"
      : `its Kubernetes CA is not the one on the nodes of ${evidence.cluster.name}`,
  ];
}

function comparisonLines({ cluster, snapshot, nodeIdentifiers = [] }: SnapshotOriginEvidence): string[] {
  const { manifest, clusterUid } = snapshot;
  const shortUid = (uid: string | undefined) => uid?.slice(0, 8) ?? 'unknown';
  const dateText = manifest === undefined ? '' : `, taken ${manifest.time.slice(0, 10)}`;
  return [
    `snapshot  ${manifest?.cluster.name ?? clusterUid ?? 'unknown'} (kube-system ${shortUid(snapshotClusterUid(snapshot))}${dateText})`,
    `cluster   ${cluster.name} (kube-system ${shortUid(cluster.uid ?? nodeIdentifiers.find(({ uid }) => uid !== undefined)?.uid)})`,
  ];
}

interface NamingHistory {
  /** The names that this installation has had. */
  readonly names: readonly string[];
  /** When the agents' CA was created. Nothing is known about earlier names. Undefined if the agents have no CA. */
  readonly sinceMs: number | undefined;
}

export async function fetchNamingHistory(
  connection: ClusterConnection,
  nodes: readonly string[],
  signal: AbortSignal,
): Promise<NamingHistory> {
  const narrowedConnection = { ...connection, nodes: connection.nodes.filter(({ name }) => nodes.includes(name)) };
  const replies = await askEachAgent(narrowedConnection, accessApi.state.request(), signal);
  const states = [...replies.values()].flatMap((state) => (state instanceof Failure ? [] : state));
  const [firstReply] = replies.values();
  // Fail if no agent answers. An empty history would make an enrolled cluster look as if it had never been named.
  if (states.length === 0 && firstReply instanceof Failure) throw firstReply;
  // A register stored by an earlier release has no former names, but the agents' CA has the original name.
  const [origin] = states.flatMap(({ authority }) => (authority ? readAuthorityOrigin(authority.certificate) : []));
  const recordedNames = states.flatMap(({ register: { cluster } }) =>
    cluster === undefined ? [] : [cluster.name, ...(cluster.formerNames ?? [])],
  );
  return {
    names: [...recordedNames, ...(origin === undefined ? [] : [origin.clusterName])],
    sinceMs: origin?.createdMs,
  };
}
