/** Decides whether a snapshot is from this cluster. */
import { readAuthorityOrigin } from '../../../core/access/certificates.ts';
import { accessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { unchosenClusterName } from '../../../core/access/register.ts';
import { inLines } from '../../../core/advice.ts';
import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import { advise, refusalFailure, nothingTouched, offeredFlags, Failure } from '../../../core/failure.ts';
import type { ClusterIdentifiers } from '../../../core/protocol/cluster-marks.ts';
import { unknownEtcdClusterId } from '../../../core/snapshot/confirmed.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { contentsText } from '../../../core/survey/contents.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';

export interface SnapshotOriginEvidence {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  readonly snapshot: Pick<SnapshotFacts, 'file' | 'clusterUid' | 'authorities' | 'manifest' | 'contents'>;
  /** What the nodes' files say. Needed only if `needsClusterIdentifiers`. */
  readonly marks?: readonly ClusterIdentifiers[] | undefined;
  /** Needed only if `needsNamingHistory`. Without it, names are not compared. */
  readonly naming?: NamingHistory | undefined;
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

function uidOf({ clusterUid, manifest }: SnapshotOriginEvidence['snapshot']): string | undefined {
  return clusterUid ?? manifest?.cluster.uid;
}

/** Whether to read the nodes' files: the snapshot is not a cluster's, or its UID isn't known to be this cluster's. */
export function needsClusterIdentifiers({ cluster, snapshot }: SnapshotOriginEvidence): boolean {
  const uid = uidOf(snapshot);
  return (snapshot.contents ?? 'cluster') !== 'cluster' || (uid !== undefined && uid !== cluster.uid);
}

/** Whether the snapshot was saved under another name than the cluster has now. */
export function needsNamingHistory({ cluster, snapshot: { manifest }, isFromNodes }: SnapshotOriginEvidence): boolean {
  return (
    manifest !== undefined && namesItsSource(manifest) && isFromNodes !== true && manifest.cluster.name !== cluster.name
  );
}

/** The manifest of a salvaged or imported snapshot only repeats the name of the cluster that it was meant for. */
function namesItsSource({ salvaged, cluster }: SnapshotManifest): boolean {
  return salvaged === undefined && cluster.etcdClusterId !== unknownEtcdClusterId;
}

export type SnapshotClusterMatch =
  /** `because` names the evidence, or what is missing, in words for the plan. */
  { readonly whose: 'ours' | 'unknown'; readonly because: string } | { readonly whose: 'another' };

const ours = (because: string): SnapshotClusterMatch => ({ whose: 'ours', because });
const unknown = (because: string): SnapshotClusterMatch => ({ whose: 'unknown', because });
const another: SnapshotClusterMatch = { whose: 'another' };

/** A cluster's identity is its UID plus its name: a copy that was restored from its snapshot has the same UID. */
export function identifySnapshotCluster(origins: SnapshotOriginEvidence): SnapshotClusterMatch {
  const verdict = byContents(origins);
  return verdict.whose === 'ours' ? (byOtherName(origins, verdict.because) ?? verdict) : verdict;
}

/** Judges a snapshot that has this cluster's contents under another name. Undefined if the names don't matter. */
function byOtherName(origins: SnapshotOriginEvidence, sameContents: string): SnapshotClusterMatch | undefined {
  const { cluster, snapshot, naming, peerUrls = [] } = origins;
  const { manifest } = snapshot;
  if (manifest === undefined || naming === undefined || !needsNamingHistory(origins)) return undefined;
  const { name } = manifest.cluster;
  if (naming.names.includes(name)) return ours(`${sameContents}; the cluster was called ${name} before`);
  if ([name, cluster.name].includes(unchosenClusterName)) return undefined;
  const isBeforeInstall = Date.parse(manifest.time) < (naming.sinceMs ?? Infinity);
  // Agents that arrived during the outage can't know which name or addresses the cluster had.
  if (isBeforeInstall && cluster.uid === undefined) return undefined;
  const hasOurMember = manifest.members.some((member) => member.peerUrls.some((url) => peerUrls.includes(url)));
  if (isBeforeInstall && hasOurMember)
    return ours(`${sameContents}; it was saved from these members as ${name}, before the agents were installed`);
  if (!isBeforeInstall && !hasOurMember) return another;
  return unknown(`${sameContents}, but was saved as ${name}, which may be an earlier name or a copy of this cluster`);
}

/** Uses the best evidence there is: the cluster's UID, the UID in the nodes' files, their CA, the cluster's name. */
function byContents(origins: SnapshotOriginEvidence): SnapshotClusterMatch {
  const { cluster, snapshot, marks = [] } = origins;
  const uid = uidOf(snapshot);
  if (uid === undefined) return withoutUid(origins);
  const found = `${snapshot.clusterUid === undefined ? 'its manifest' : 'it'} has the kube-system UID ${uid.slice(0, 8)}`;
  if (cluster.uid !== undefined) return uid === cluster.uid ? ours(`${found}, like the cluster`) : another;
  if (marks.some((each) => each.uid === uid)) return ours(`${found}, like etcd's files on the nodes`);
  const hasOurCa = sharesAuthority(origins);
  // With the same CA, the files may be damaged inside the UID, or be those of an etcd that was started empty.
  if (marks.some((each) => each.uid !== undefined))
    return hasOurCa === true
      ? unknown("it has this cluster's CA, but the nodes' files have another kube-system UID")
      : another;
  if (hasOurCa !== undefined)
    return hasOurCa ? ours("it has the nodes' Kubernetes CA; their files have no UID to compare") : another;
  return (
    byOrigin(origins) ?? unknown("the nodes' files have no readable kube-system UID, and there is no CA to compare")
  );
}

function withoutUid(origins: SnapshotOriginEvidence): SnapshotClusterMatch {
  const { cluster, snapshot } = origins;
  const name = snapshot.manifest?.cluster.name;
  if (name === undefined || name === cluster.name)
    return byOrigin(origins) ?? unknown('it has no readable kube-system UID');
  // Agents that arrived during the outage know neither the cluster's UID nor the name that it had.
  return cluster.uid === undefined && cluster.name === unchosenClusterName
    ? unknown(`it has no readable kube-system UID, and its manifest calls the cluster ${name}`)
    : another;
}

/** The last resort, if the contents can't be compared. */
function byOrigin({
  cluster,
  snapshot: { manifest },
  isFromNodes,
}: SnapshotOriginEvidence): SnapshotClusterMatch | undefined {
  if (isFromNodes === true) return ours("it was just made from the nodes' own data");
  if (manifest?.cluster.name !== cluster.name || cluster.name === unchosenClusterName) return undefined;
  if (!namesItsSource(manifest)) return undefined;
  return ours(`its manifest names ${cluster.name}; there is no UID to compare`);
}

/** Whether the snapshot has no UID and names no other cluster. `--yes` accepts such a snapshot. */
function isAnonymous({ cluster, snapshot }: SnapshotOriginEvidence): boolean {
  return uidOf(snapshot) === undefined && (snapshot.manifest?.cluster.name ?? cluster.name) === cluster.name;
}

/** Undefined unless both the snapshot and a node have a CA. */
function sharesAuthority({ snapshot: { authorities = [] }, marks = [] }: SnapshotOriginEvidence): boolean | undefined {
  const onNodes = marks.flatMap((each) => each.authorities);
  if (onNodes.length === 0 || authorities.length === 0) return undefined;
  return authorities.some((each) => onNodes.includes(each));
}

/** The warning for the plan and the prompt, if the user has to decide whose snapshot it is. */
export function snapshotOriginWarning(identities: ClusterIdentityEvidence): string | undefined {
  const verdict = identifySnapshotCluster(identities);
  if (verdict.whose !== 'unknown' || identities.differentCluster !== undefined) return undefined;
  return `it is unknown whether the snapshot is from this cluster: ${verdict.because}`;
}

/** Refuses a snapshot that isn't known to be this Kubernetes cluster's, unless the user has allowed it. */
export function snapshotOriginRefusals(identities: ClusterIdentityEvidence): Failure[] {
  const {
    cluster,
    snapshot: { file, contents = 'cluster' },
  } = identities;
  if (identities.allowNonKubernetes === true || !wouldRemoveKubernetes(identities))
    return otherClusterRefusals(identities);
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

/** The less the snapshot looks like a cluster, the less proof it takes that this etcd serves one. */
function wouldRemoveKubernetes({ cluster, snapshot, marks = [], isFromNodes }: SnapshotOriginEvidence): boolean {
  const { contents = 'cluster', manifest } = snapshot;
  // A salvage reports its own losses.
  if (contents === 'cluster' || isFromNodes === true) return false;
  if (marks.some(({ uid }) => uid !== undefined)) return true;
  const signs = [cluster.uid !== undefined, marks.some(({ authorities }) => authorities.length > 0)];
  if (contents === 'nothing') return manifest === undefined || signs.includes(true);
  // We also back up a second etcd on the nodes, such as one for events.
  if (manifest !== undefined && manifest.cluster.etcdClusterId !== unknownEtcdClusterId) return false;
  return contents === 'objects' ? !signs.includes(false) : signs.includes(true);
}

/** Refuses another cluster's snapshot, and one of unknown origin if nobody can be asked about it. */
function otherClusterRefusals(identities: ClusterIdentityEvidence): Failure[] {
  const { snapshot, differentCluster, canAsk = false } = identities;
  const uid = uidOf(snapshot);
  const of = snapshot.manifest?.cluster.name ?? snapshot.clusterUid;
  const isNamed = differentCluster !== undefined && (differentCluster === of || differentCluster === uid);
  const verdict = identifySnapshotCluster(identities);
  const { whose } = verdict;
  if (whose === 'ours') {
    // Earlier versions required the flag whenever the cluster's UID was unknown, so scripts may still pass it.
    const wasInDoubt = needsClusterIdentifiers(identities) || needsNamingHistory(identities);
    if (differentCluster === undefined || (isNamed && wasInDoubt)) return [];
    return [
      refusalFailure({
        reason: 'not-a-different-cluster',
        what: `${snapshot.file} is from this cluster, not from "${differentCluster}"`,
        next: 'remove --different-cluster',
      }),
    ];
  }
  if (isNamed || isAnonymous(identities)) return [];
  if (whose === 'unknown' && canAsk && differentCluster === undefined) return [];
  const overrule = { when: 'if that is the data you want', flags: ['--different-cluster', of ?? uid ?? 'NAME'] };
  const flag = offeredFlags(overrule.flags);
  if (verdict.whose === 'unknown')
    return [
      refusalFailure({
        reason: 'snapshot-cluster-unknown',
        what: 'it is unknown whether this snapshot is from this cluster',
        why: [...comparison(identities), verdict.because].join('\n'),
        next: inLines([
          advise`${nothingTouched}; to see what it holds: $ kubectl etcd snapshot objects ${snapshot.file}`,
          advise`to restore it, whichever cluster it is from: ${flag}`,
        ]),
        overrule,
      }),
    ];
  return [
    refusalFailure({
      reason: 'different-cluster',
      what: 'this snapshot is from another cluster',
      why: [...comparison(identities), ...howTheyDiffer(identities)].join('\n'),
      next: advise`${nothingTouched}; to restore it anyway: ${flag}`,
      overrule,
    }),
  ];
}

function howTheyDiffer(origins: SnapshotOriginEvidence): string[] {
  if (byContents(origins).whose === 'ours')
    return ["the names differ, and the UID is the same because one cluster was restored from the other's snapshot"];
  const hasOurCa = sharesAuthority(origins);
  if (hasOurCa === undefined) return [];
  return [
    hasOurCa
      ? "it has this cluster's CA, so it may be from before etcd was started empty here"
      : `its Kubernetes CA is not the one on the nodes of ${origins.cluster.name}`,
  ];
}

function comparison({ cluster, snapshot, marks = [] }: SnapshotOriginEvidence): string[] {
  const { manifest, clusterUid } = snapshot;
  const short = (uid: string | undefined) => uid?.slice(0, 8) ?? 'unknown';
  const taken = manifest === undefined ? '' : `, taken ${manifest.time.slice(0, 10)}`;
  return [
    `snapshot  ${manifest?.cluster.name ?? clusterUid ?? 'unknown'} (kube-system ${short(uidOf(snapshot))}${taken})`,
    `cluster   ${cluster.name} (kube-system ${short(cluster.uid ?? marks.find(({ uid }) => uid !== undefined)?.uid)})`,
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
  const asked = { ...connection, nodes: connection.nodes.filter(({ name }) => nodes.includes(name)) };
  const answers = await askEachAgent(asked, { target: accessApiPaths.state, schema: accessState }, signal);
  const states = [...answers.values()].flatMap((state) => (state instanceof Failure ? [] : state));
  const [failure] = answers.values();
  // Without an answer, an enrolled cluster would pass for a cluster that has never been named.
  if (states.length === 0 && failure instanceof Failure) throw failure;
  // Older versions recorded no former names, but the CA has the first name.
  const [origin] = states.flatMap(({ authority }) => (authority ? readAuthorityOrigin(authority.certificate) : []));
  const recorded = states.flatMap(({ register: { cluster } }) =>
    cluster === undefined ? [] : [cluster.name, ...(cluster.formerNames ?? [])],
  );
  return { names: [...recorded, ...(origin === undefined ? [] : [origin.clusterName])], sinceMs: origin?.createdMs };
}
