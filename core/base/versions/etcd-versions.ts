/** The differences between etcd versions: which can use which data, and a table with a source for each row. Pure. */

export interface EtcdVersion {
  readonly major: number;
  readonly minor: number;
  readonly patch: number;
}

/** Parses `3.5.16`, ignoring a vendor suffix (`3.5.9-k3s1`). Undefined if the text isn't a version. */
export function parseVersion(text: string): EtcdVersion | undefined {
  const [, major, minor, patch] = /^v?(\d+)\.(\d+)\.(\d+)(?![\d.])/.exec(text) ?? [];
  return patch === undefined ? undefined : { major: Number(major), minor: Number(minor), patch: Number(patch) };
}

/** Negative if `a` is older. */
export function compareVersions(a: EtcdVersion, b: EtcdVersion): number {
  return a.major - b.major || a.minor - b.minor || a.patch - b.patch;
}

/** Turns `3.5.16` or `3.5` into `3.5`. The minor version decides whether members, data and tools are compatible. */
export function minorOf(version: string): string {
  return version.split('.').slice(0, 2).join('.');
}

/** Whether `a` has a newer minor version than `b`, ignoring the patch level. */
export function isNewerMinor(a: string, b: string): boolean {
  const [first, second] = [a, b].map((version) => parseVersion(`${minorOf(version)}.0`));
  return first !== undefined && second !== undefined && compareVersions(first, second) > 0;
}

// Which etcd can use which data. Data has a minor version of its own, which etcd calls the cluster version.
// - A member can use data of its own minor version or an older one. On newer data, it exits ("invalid downgrade"), and
//   it can't join a cluster that has such data ("incompatible with current running cluster").
// - Within seconds, a cluster raises its data to the version of its oldest member. It never lowers it by itself. So
//   the data stays old during an upgrade, but only while an old member remains.
// - etcd is upgraded one minor version at a time, and supports no wider gap between members.
// Sources: `MustDetectDowngrade` and `decideClusterVersion` in server/etcdserver/version, and the upgrade guides.

/** The version of the data in a database, such as `3.5.0`. Undefined if the database doesn't record it. */
export function dataVersionOf({
  clusterVersion,
  storageVersion,
}: {
  readonly clusterVersion: string | undefined;
  readonly storageVersion: string | undefined;
}): string | undefined {
  // The storage version follows the cluster version with a delay, in either direction.
  return isNewerMinor(clusterVersion ?? '', storageVersion ?? '') ? clusterVersion : (storageVersion ?? clusterVersion);
}

/** Whether this etcd can start on the data, or join a cluster that has it. True if either version is unknown. */
export function canUseData(etcdVersion: string | undefined, dataVersion: string | undefined): boolean {
  return !isNewerMinor(dataVersion ?? '', etcdVersion ?? '');
}

/**
 * The minor version that the data has once exactly these members form the cluster. Undefined if nothing is known.
 * @param memberVersions an unknown version may be an old one, so the data then keeps its version.
 * @param dataVersions the versions that copies of the data are known to have now.
 */
export function dataVersionWith(
  memberVersions: readonly (string | undefined)[],
  dataVersions: readonly (string | undefined)[] = [],
): string | undefined {
  const oldestMember = memberVersions.includes(undefined) ? undefined : sortedMinors(memberVersions)[0];
  return sortedMinors([oldestMember, ...dataVersions]).at(-1);
}

/** The oldest minor version that may run in one cluster with the newest of these members. */
export function oldestPeerVersion(memberVersions: readonly string[]): string | undefined {
  const newest = parseVersion(`${sortedMinors(memberVersions).at(-1) ?? ''}.0`);
  return newest && `${newest.major}.${Math.max(0, newest.minor - 1)}`;
}

/** The distinct minor versions, oldest first, without the unknown ones. */
export function sortedMinors(versions: readonly (string | undefined)[]): string[] {
  const parsedVersions = versions.flatMap((version) => parseVersion(`${minorOf(version ?? '')}.0`) ?? []);
  return [...new Set(parsedVersions.sort(compareVersions).map(({ major, minor }) => `${major}.${minor}`))];
}

interface BehaviorDefinition {
  /** Version ranges: `from` is inclusive, and `before` is exclusive and optional. */
  readonly ranges: readonly (readonly [from: string, before?: string])[];
  /** Issues and pull requests of github.com/etcd-io/etcd. */
  readonly source: string;
}

const behaviors = {
  /** Members can join as non-voters, and are promoted once they have the data. */
  learners: { ranges: [['3.4.0']], source: '#10725' },
  /**
   * After a promoted member has left, the remaining members may fail to restart: they crash while replaying the
   * promotion from their log.
   */
  failsAfterPromotion: { ranges: [['3.6.0', '3.6.4']], source: '#20340, fixed by #20387' },
  /**
   * The membership is kept in two stores. One of them may still list removed members, and etcd 3.6 trusts that store.
   */
  keepsRemovedMembers: { ranges: [['3.5.0', '3.5.26']], source: '#20967, fixed by #20995' },
  /** etcd reads the membership from the database, not from the older v2 store. */
  believesDatabase: { ranges: [['3.6.0']], source: '#20967' },
  /**
   * A member can be added while a voter is down, if the cluster would have quorum without that voter and the new
   * member. Other versions require every voter to be connected.
   */
  addsWhileVoterIsDown: {
    ranges: [['3.5.30', '3.6.0'], ['3.6.11']],
    source: '#21640, fixed by #21669, #21667 and #21641',
  },
  /** A member that crashes during a defragmentation applies entries twice. */
  appliesTwiceAfterDefrag: { ranges: [['3.5.0', '3.5.6']], source: '#14685, fixed by #14733' },
  /** The gRPC metrics count the calls of only one client listener, and kubeadm configures two. */
  countsCallsOfOneListener: { ranges: [['3.6.0', '3.6.6']], source: 'fixed by #20905' },
  /** Too old to be upgraded to the next minor version directly. */
  needsPatchBefore36: { ranges: [['3.5.0', '3.5.32']], source: '#20967, and the guide to upgrading to 3.6' },
  needsPatchBefore37: { ranges: [['3.6.0', '3.6.11']], source: 'the guide to upgrading to 3.7' },
  /** `--experimental-*` flags still work, but the next minor version refuses to start with them. */
  deprecatesExperimentalFlags: { ranges: [['3.6.0', '3.7.0']], source: 'the guide to upgrading to 3.7' },
  /** --snapshot-count defaults to 10000 instead of 100000. */
  snapshotsMoreOften: { ranges: [['3.6.0']], source: '#15408' },
  /** A member's status has its storage version, quota and downgrade, and `etcdctl endpoint status` prints them. */
  reportsStorageVersion: { ranges: [['3.6.0']], source: 'the output of etcdctl 3.5.16 and 3.6.5' },
  /** `etcdctl endpoint health` reports healthy endpoints on standard error. */
  printsHealthAsLog: { ranges: [['3.0.0', '3.5.0']], source: 'printer_simple.go of 3.4.37 and 3.5.0' },
  /** etcdctl prints a hash's revision, a defragmentation's duration, and whether a new member is a learner. */
  hasEtcdctl36Output: { ranges: [['3.6.0']], source: 'etcdctl/ctlv3/command of 3.6.5' },
  /** `etcdctl del KEY END` gives the user no time to cancel. */
  deletesRangeAtOnce: { ranges: [['3.0.0', '3.6.0']], source: 'del_command.go of 3.5.33 and 3.6.0' },
  /** In `-w fields`, etcdctl obeys `--hex`, and leaves out a revision of 0. */
  printsHexFields: { ranges: [['3.6.0']], source: 'printer_fields.go of 3.5.33 and 3.6.0' },
  /** In `-w json`, every member command of etcdctl obeys `--hex`, and nothing but the IDs changes. */
  printsHexMembers: { ranges: [['3.7.0']], source: 'printer_json.go of 3.6.14 and 3.7.0' },
  /** etcdctl and etcdutl draw their tables with Unicode lines. */
  drawsUnicodeTables: { ranges: [['3.7.0']], source: 'printer_table.go of 3.7.1' },
  /** `etcdctl snapshot restore` exists. */
  etcdctlRestores: { ranges: [['3.0.0', '3.6.0']], source: '#13809' },
  /** `etcdutl snapshot restore` exists. */
  etcdutlRestores: { ranges: [['3.5.0']], source: '#12971' },
  /** `snapshot restore` supports --bump-revision and --mark-compacted, in every tool that can restore. */
  restoreBumpsRevision: { ranges: [['3.4.27', '3.5.0'], ['3.5.10']], source: '#16193, #16165, #16029' },
  /**
   * We know what `snapshot restore` writes, and can do it without the tool. Before adding a version, run
   * test/agent/etcd-tools/built-in-restore.integration.test.ts against it. (3.8 will no longer write a raft snapshot file.)
   */
  hasKnownDataLayout: { ranges: [['3.4.0', '3.8.0']], source: 'etcdutl/snapshot/v3_snapshot.go of each release' },
  /** The database records raft's term, and the log's snapshot records list the voters. */
  recordsTermAndVoters: { ranges: [['3.5.0']], source: 'etcdutl/snapshot/v3_snapshot.go of 3.5.0' },
} as const satisfies Readonly<Record<string, BehaviorDefinition>>;

export type EtcdVersionBehavior = keyof typeof behaviors;

/** Whether etcd or its tools have the behavior in this version. False if `version` is invalid. */
export function etcdVersionHasBehavior(version: string, behavior: EtcdVersionBehavior): boolean {
  const parsedVersion = parseVersion(version);
  const ranges: BehaviorDefinition['ranges'] = behaviors[behavior].ranges;
  return (
    parsedVersion !== undefined &&
    ranges.some(
      ([from, before]) => isAtLeast(parsedVersion, from) && (before === undefined || !isAtLeast(parsedVersion, before)),
    )
  );
}

function isAtLeast(version: EtcdVersion, minVersion: string): boolean {
  const minimum = parseVersion(minVersion);
  return minimum !== undefined && compareVersions(version, minimum) >= 0;
}

/** etcd's default of --quota-backend-bytes (server/storage/quota.go, DefaultQuotaBytes). */
export const defaultQuotaBytes = 2 * 1024 ** 3;

/** We warn once a database reaches this share of its quota. At the quota, etcd refuses all writes. */
export const quotaWarningRatio = 0.8;
