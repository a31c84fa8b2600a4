/** What each etcd version does, as far as they differ: one table, each row with its source. Pure. */

export interface EtcdVersion {
  readonly major: number;
  readonly minor: number;
  readonly patch: number;
}

/** `3.5.16`, with whatever a vendor puts behind it (`3.5.9-k3s1`); undefined where it is no version. */
export function parseVersion(text: string): EtcdVersion | undefined {
  const [, major, minor, patch] = /^v?(\d+)\.(\d+)\.(\d+)(?![\d.])/.exec(text) ?? [];
  return patch === undefined ? undefined : { major: Number(major), minor: Number(minor), patch: Number(patch) };
}

/** Negative where `one` is the older of the two. */
export function compareVersions(one: EtcdVersion, other: EtcdVersion): number {
  return one.major - other.major || one.minor - other.minor || one.patch - other.patch;
}

/** `3.5` of `3.5.16`, and of `3.5`: members of a cluster, and data and programs, fit together by that. */
export function minorOf(version: string): string {
  return version.split('.').slice(0, 2).join('.');
}

/** Whether `one` is of a newer minor version; patches do not count. */
export function isNewerMinor(one: string, other: string): boolean {
  const [first, second] = [one, other].map((version) => parseVersion(`${minorOf(version)}.0`));
  return first !== undefined && second !== undefined && compareVersions(first, second) > 0;
}

interface Row {
  /** From the first version on, and before the second, where there is one. */
  readonly in: readonly (readonly [from: string, before?: string])[];
  /** Issues and pull requests of github.com/etcd-io/etcd. */
  readonly source: string;
}

const table = {
  /** Members can join without a vote, and are promoted when they have the data. */
  learners: { in: [['3.4.0']], source: '#10725' },
  /** After a promoted member has left, the others may not start again: they stop while they read the promotion in their log. */
  failsAfterPromotion: { in: [['3.6.0', '3.6.4']], source: '#20340, fixed by #20387' },
  /** The members are kept in two stores, and one of them may still have those that were removed. 3.6 believes that one. */
  keepsRemovedMembers: { in: [['3.5.0', '3.5.26']], source: '#20967, fixed by #20995' },
  /** The members are those in the database, not those in the older store beside it. */
  believesDatabase: { in: [['3.6.0']], source: '#20967' },
  /** A member can be added while a voter is down, as long as there would be a quorum without both. Before, every voter had to be connected. */
  addsWhileVoterIsDown: { in: [['3.5.30', '3.6.0'], ['3.6.11']], source: '#21640, fixed by #21669, #21667 and #21641' },
  /** A member that ends during a defragmentation applies entries a second time. */
  appliesTwiceAfterDefrag: { in: [['3.5.0', '3.5.6']], source: '#14685, fixed by #14733' },
  /** `etcdctl snapshot restore`. */
  etcdctlRestores: { in: [['3.0.0', '3.6.0']], source: '#13809' },
  /** `etcdutl snapshot restore`. */
  etcdutlRestores: { in: [['3.5.0']], source: '#12971' },
  /** `snapshot restore` has --bump-revision and --mark-compacted, in each program that restores. */
  restoreBumpsRevision: { in: [['3.4.27', '3.5.0'], ['3.5.10']], source: '#16193, #16165, #16029' },
} as const satisfies Readonly<Record<string, Row>>;

export type EtcdTrait = keyof typeof table;

/** Whether an etcd of this version, or a tool of its release, is so. False where `version` is none. */
export function etcdIs(version: string, trait: EtcdTrait): boolean {
  const asked = parseVersion(version);
  const ranges: Row['in'] = table[trait].in;
  return (
    asked !== undefined &&
    ranges.some(([from, before]) => isFrom(asked, from) && (before === undefined || !isFrom(asked, before)))
  );
}

function isFrom(version: EtcdVersion, first: string): boolean {
  const from = parseVersion(first);
  return from !== undefined && compareVersions(version, from) >= 0;
}
