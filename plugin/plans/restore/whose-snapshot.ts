/** Decides whether a snapshot is from this cluster. Pure. */
import { refusal, type Failure } from '../../../core/failure.ts';
import type { ClusterMarks } from '../../../core/protocol/cluster-marks.ts';
import { shell } from '../../../core/shell.ts';
import type { SnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';

export interface Origins {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  readonly snapshot: Pick<SnapshotFacts, 'file' | 'clusterUid' | 'authorities' | 'manifest'>;
  /** What the nodes' files say. Needed only if `needsMarks`. */
  readonly marks?: readonly ClusterMarks[] | undefined;
  /** Set if this command made the snapshot from the nodes' own data. */
  readonly isFromNodes?: boolean | undefined;
}

export interface Identities extends Origins {
  /** The value of `--different-cluster`: the cluster that the user says the snapshot is from. */
  readonly differentCluster: string | undefined;
  /** Whether a person will read the plan before it runs. */
  readonly canAsk?: boolean | undefined;
}

/** kubeadm gives every cluster this name, and so do agents that are installed while the API server is down. */
const defaultName = 'kubernetes';

function uidOf({ clusterUid, manifest }: Origins['snapshot']): string | undefined {
  return clusterUid ?? manifest?.cluster.uid;
}

/** Whether to read the nodes' files: the snapshot has a UID, and the cluster's is unknown or different. */
export function needsMarks({ cluster, snapshot }: Origins): boolean {
  const uid = uidOf(snapshot);
  return uid !== undefined && uid !== cluster.uid;
}

/** Uses the best evidence there is: the cluster's UID, the UID in the nodes' files, their CA, the cluster's name. */
export function whoseSnapshot(origins: Origins): 'ours' | 'another' | 'unknown' {
  const { cluster, snapshot, marks = [], isFromNodes = false } = origins;
  const uid = uidOf(snapshot);
  const name = snapshot.manifest?.cluster.name;
  // A snapshot with no identity at all is accepted, with a warning in the plan.
  if (uid === undefined) return name === undefined || name === cluster.name ? 'ours' : 'another';
  if (cluster.uid !== undefined) return uid === cluster.uid ? 'ours' : 'another';
  if (marks.some((each) => each.uid === uid)) return 'ours';
  const hasOurCa = sharesAuthority(origins);
  // With the same CA, the files may be damaged inside the UID, or be those of an etcd that was started empty.
  if (marks.some((each) => each.uid !== undefined)) return hasOurCa === true ? 'unknown' : 'another';
  if (hasOurCa !== undefined) return hasOurCa ? 'ours' : 'another';
  // The manifest of a salvaged snapshot only repeats the name of the cluster that it was meant for.
  const isNamed = name === cluster.name && name !== defaultName && snapshot.manifest?.salvaged === undefined;
  return isNamed || isFromNodes ? 'ours' : 'unknown';
}

/** Undefined unless both the snapshot and a node have a CA. */
function sharesAuthority({ snapshot: { authorities = [] }, marks = [] }: Origins): boolean | undefined {
  const ours = marks.flatMap((each) => each.authorities);
  if (ours.length === 0 || authorities.length === 0) return undefined;
  return authorities.some((each) => ours.includes(each));
}

/** The warning for the plan and the prompt, if the user has to decide whose snapshot it is. */
export function identityDoubt(identities: Identities): string | undefined {
  if (whoseSnapshot(identities) !== 'unknown' || identities.differentCluster !== undefined) return undefined;
  return `it is unknown whether the snapshot is from this cluster: ${whyUnknown(identities)}`;
}

function whyUnknown(origins: Origins): string {
  return sharesAuthority(origins) === true
    ? "it has this cluster's CA, but the nodes' files have another kube-system UID"
    : "the nodes' files have no readable kube-system UID, and there is no CA to compare";
}

/** Refuses another cluster's snapshot, and one of unknown origin if nobody can be asked about it. */
export function identityRefusals(identities: Identities): Failure[] {
  const { cluster, snapshot, differentCluster, canAsk = false } = identities;
  const uid = uidOf(snapshot);
  const of = snapshot.manifest?.cluster.name ?? snapshot.clusterUid;
  const isNamed = differentCluster !== undefined && (differentCluster === of || differentCluster === uid);
  const whose = whoseSnapshot(identities);
  if (whose === 'ours') {
    // Earlier versions required the flag whenever the cluster's UID was unknown, so scripts may still pass it.
    if (differentCluster === undefined || (isNamed && needsMarks(identities))) return [];
    return [
      refusal({
        reason: 'not-a-different-cluster',
        what: `${snapshot.file} is from this cluster, not from "${differentCluster}"`,
        next: 'remove --different-cluster',
      }),
    ];
  }
  if (isNamed || (whose === 'unknown' && canAsk && differentCluster === undefined)) return [];
  const flag = shell`--different-cluster ${of ?? uid ?? 'NAME'}`;
  if (whose === 'unknown')
    return [
      refusal({
        reason: 'snapshot-cluster-unknown',
        what: 'it is unknown whether this snapshot is from this cluster',
        why: [...comparison(identities), whyUnknown(identities)].join('\n'),
        next: [
          `nothing was touched; to see what it holds: ${shell`kubectl etcd snapshot objects ${snapshot.file}`}`,
          `to restore it, whichever cluster it is from: ${flag}`,
        ].join('\n'),
      }),
    ];
  const hasOurCa = sharesAuthority(identities);
  const ofCa = hasOurCa
    ? "it has this cluster's CA, so it may be from before etcd was started empty here"
    : `its Kubernetes CA is not the one on the nodes of ${cluster.name}`;
  return [
    refusal({
      reason: 'different-cluster',
      what: 'this snapshot is from another cluster',
      why: [...comparison(identities), ...(hasOurCa === undefined ? [] : [ofCa])].join('\n'),
      next: `nothing was touched; if you mean it: ${flag}`,
    }),
  ];
}

function comparison({ cluster, snapshot, marks = [] }: Origins): string[] {
  const { manifest, clusterUid } = snapshot;
  const short = (uid: string | undefined) => uid?.slice(0, 8) ?? 'unknown';
  const taken = manifest === undefined ? '' : `, taken ${manifest.time.slice(0, 10)}`;
  return [
    `snapshot  ${manifest?.cluster.name ?? clusterUid ?? 'unknown'} (kube-system ${short(uidOf(snapshot))}${taken})`,
    `cluster   ${cluster.name} (kube-system ${short(cluster.uid ?? marks.find(({ uid }) => uid !== undefined)?.uid)})`,
  ];
}
