/** Shell commands of the manual procedure for restoring etcd under kubeadm. They run as root on a node. */
import { etcdctlOnNode } from '../lab/health.ts';
import { ownMember } from './lab-parts.ts';

/** Paths on a node. */
export interface RunbookPlaces {
  readonly manifests: string;
  /** Holds the parked manifests: outside the kubelet's directory, but on the same file system. */
  readonly parked: string;
  readonly dataDirectory: string;
  /** Where the old data is moved to. */
  readonly old: string;
  readonly snapshot: string;
  readonly etcdutl: string;
}

const snapshotPath = '/var/lib/kubectl-etcd-bench.db';
const parkedPrefix = '/root/parked.bench-';
const oldPrefix = '/var/lib/etcd.bench-';

export function placesFor(token: string): RunbookPlaces {
  return {
    manifests: '/etc/kubernetes/manifests',
    parked: `${parkedPrefix}${token}`,
    dataDirectory: '/var/lib/etcd',
    old: `${oldPrefix}${token}`,
    snapshot: snapshotPath,
    etcdutl: '/opt/lab/etcdutl',
  };
}

export interface NewMember {
  readonly name: string;
  readonly peerUrl: string;
  /** The value of `--initial-cluster`, such as `cp1=https://10.0.0.11:2380,cp2=...`. */
  readonly initialCluster: string;
  readonly token: string;
  readonly addedRevisions: number;
}

/** Moves all manifests away. */
export const park = ({ parked, manifests }: RunbookPlaces): string =>
  `mkdir -p ${parked} && mv ${manifests}/*.yaml ${parked}/`;

export const untilGone = 'while pgrep -x etcd >/dev/null || pgrep -x kube-apiserver >/dev/null; do sleep 0.1; done';

/**
 * Moves the old data aside, restores the snapshot, and puts etcd's manifest back with all members listed. Leaves
 * initial-cluster-state alone: etcd ignores it when data exists, and `new` would be wrong for a node that is wiped
 * later.
 */
export function exchange({ old, dataDirectory, parked, manifests, ...at }: RunbookPlaces, member: NewMember): string {
  const { name, peerUrl, initialCluster, token, addedRevisions } = member;
  const manifest = `${parked}/etcd.yaml`;
  return [
    `mv ${dataDirectory} ${old}`,
    `${at.etcdutl} snapshot restore ${at.snapshot} --name ${name} --initial-cluster ${initialCluster} --initial-cluster-token ${token} ` +
      `--initial-advertise-peer-urls ${peerUrl} --data-dir ${dataDirectory} --bump-revision ${addedRevisions} --mark-compacted`,
    `sed -i 's#--initial-cluster=[^" ]*#--initial-cluster=${initialCluster}#' ${manifest}`,
    `{ grep -qF -- '--initial-cluster=${initialCluster}' ${manifest} || { echo 'its manifest has no --initial-cluster' >&2; false; }; }`,
    `mv ${manifest} ${manifests}/`,
  ].join(' && ');
}

export const untilEtcd = `until ${[...etcdctlOnNode, ownMember].join(' ')} --command-timeout=2s endpoint health >/dev/null 2>&1; do sleep 0.2; done`;

/** Moves all parked manifests back. */
export const unpark = ({ parked, manifests }: RunbookPlaces): string => `mv ${parked}/*.yaml ${manifests}/`;

/**
 * Parks any manifests that are in place, whether they were never moved or were already put back, so that nothing runs.
 */
export const parkRest = ({ parked, manifests }: RunbookPlaces): string =>
  `mkdir -p ${parked} && for each in ${manifests}/*.yaml; do [ ! -e "$each" ] || mv "$each" ${parked}/ || exit 1; done`;

/** Puts the old data back if it was moved. etcd must be stopped. */
export const takeBack = ({ old, dataDirectory }: RunbookPlaces): string =>
  `[ ! -e ${old} ] || { rm -rf ${dataDirectory} && mv ${old} ${dataDirectory}; }`;

/** Deletes the leftovers of all rounds. Run this only on a healthy cluster, which no longer needs them. */
export const clean = `rm -rf ${parkedPrefix}* ${oldPrefix}* ${snapshotPath}`;
