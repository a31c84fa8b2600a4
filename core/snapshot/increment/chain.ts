/** Finds the chain needed to restore an increment: a full snapshot, and the increments that follow it. */
import type { FileHashes } from '../../database/checksum.ts';
import { isQuorumConfirmed } from '../confirmed.ts';
import { areRelated, descendsFrom } from '../lineage.ts';
import { manifestFormat, type SnapshotManifest, type NamedBackup } from '../manifest.ts';
import { compareFingerprints, wasRaftLogReset } from './fingerprint.ts';

/** The allowed clock skew between two nodes. */
const clocksDifferMs = 60_000;

/** Why an increment cannot be restored. */
export interface ChainBreak {
  /**
   * The file that is missing or unusable. Undefined if the chain only lacks its full snapshot, which may still be in
   * progress.
   */
  readonly file: string | undefined;
  readonly why: string;
}

/**
 * Finds chains among a set of backups. Taking a full snapshot doesn't interrupt the increments: each one follows the
 * previous increment, and any full snapshot that the same schedule took along the way can serve as the base.
 */
export class BackupChains<Entry extends NamedBackup> {
  readonly #named: ReadonlyMap<string, Entry>;
  readonly #whole: readonly Entry[];
  readonly #unusable: ReadonlyMap<string, string>;
  /** Caches each increment's base snapshot, because the chains of a day's increments share nearly all their links. */
  readonly #bases = new Map<SnapshotManifest, Entry | undefined>();
  readonly #givenUpAtMs = new Map<Entry, number>();

  /**
   * @param entries all backups that may be used.
   * @param unusable files that exist but may not be used, and why.
   */
  constructor(entries: readonly Entry[], unusable: readonly { readonly name: string; readonly why: string }[] = []) {
    this.#named = new Map(entries.map((entry) => [entry.name, entry]));
    this.#unusable = new Map(unusable.map(({ name, why }) => [name, why]));
    this.#whole = entries
      .filter(({ manifest }) => manifest.increment === undefined)
      .toSorted(({ manifest: one }, { manifest: other }) => other.revision - one.revision || msOf(other) - msOf(one));
  }

  /**
   * The shortest chain, in join order, or the reason why the entry can't be restored. A full snapshot is a chain of
   * one.
   */
  of(entry: Entry): readonly Entry[] | string {
    const links = this.follow(entry);
    return 'why' in links ? links.why : links;
  }

  /** Like `of`, but also names the file at which the chain breaks. */
  follow(entry: Entry): readonly Entry[] | ChainBreak {
    const links = new Set([entry]);
    for (let first = entry; first.manifest.increment !== undefined;) {
      const { after, anew } = first.manifest.increment;
      let before = this.#baseOf(first.manifest);
      if (before === undefined) {
        if (after === undefined) {
          const why = `there is no full snapshot to begin with${anew === undefined ? '' : `: ${anew}`}`;
          return { file: undefined, why };
        }
        const broken = (how: string) => ({ file: after.name, why: `the preceding backup ${after.name} ${how}` });
        before = this.#named.get(after.name);
        const unusable = this.#unusable.get(after.name);
        if (before === undefined) return broken(unusable === undefined ? 'is missing' : `is unusable: ${unusable}`);
        if (before.manifest.sha256 !== after.sha256) return broken('is another file');
        if (isAcrossRestore(before.manifest, first.manifest)) return broken('was taken before etcd was restored');
        if (links.has(before)) return broken('is part of a loop');
      }
      links.add(before);
      first = before;
    }
    return [...links].reverse();
  }

  /**
   * The full snapshot that an increment can be applied to. Prefers one that is encrypted to the same keys as the
   * increment. Older agents left chains that need two keys, and those chains must still work.
   */
  #baseOf(increment: SnapshotManifest): Entry | undefined {
    if (this.#bases.has(increment)) return this.#bases.get(increment);
    const after = increment.increment?.after;
    const named = this.#named.get(after?.name ?? '')?.manifest;
    const previous = named?.sha256 === after?.sha256 ? named : undefined;
    const sharesHistory = (whole: SnapshotManifest) =>
      whole === previous
        ? !isAcrossRestore(whole, increment)
        : !hasDiverged(whole, increment) && (previous === undefined || !hasDiverged(whole, previous));
    const fitting = this.#whole.filter(
      (whole) =>
        isBeginningOf(increment, whole.manifest) &&
        areRelated(increment, whole.manifest) &&
        sharesHistory(whole.manifest) &&
        msOf(increment) < this.#givenUpAt(whole),
    );
    const base =
      fitting.find(({ manifest }) => isEncryptedToRecipients(manifest, increment.stored?.encryptTo)) ?? fitting[0];
    this.#bases.set(increment, base);
    return base;
  }

  /**
   * The time of the first later backup that shows etcd's history has diverged from this snapshot; Infinity if there is
   * no such backup.
   */
  #givenUpAt(whole: Entry): number {
    let atMs = this.#givenUpAtMs.get(whole);
    if (atMs === undefined) {
      const later = [...this.#named.values()].filter(({ manifest }) => leavesHistoryOf(manifest, whole.manifest));
      atMs = Math.min(...later.map(({ manifest }) => msOf(manifest)));
      this.#givenUpAtMs.set(whole, atMs);
    }
    return atMs;
  }
}

/** Whether it is encrypted to exactly these recipients, in any order. No recipients means not encrypted. */
export function isEncryptedToRecipients({ stored }: SnapshotManifest, recipients: readonly string[] = []): boolean {
  const own = stored?.encryptTo ?? [];
  return own.every((each) => recipients.includes(each)) && recipients.every((each) => own.includes(each));
}

/**
 * Whether a later backup shows that etcd's history has diverged from the full snapshot. `recover` keeps etcd's cluster
 * ID and reuses revisions, so a full snapshot taken just before a recovery can seem to match the increments taken after
 * it.
 */
function leavesHistoryOf(later: SnapshotManifest, whole: SnapshotManifest): boolean {
  if (later.revision > whole.revision || later.cluster.etcdClusterId !== whole.cluster.etcdClusterId) return false;
  if (!beganAfter(later, whole) || !isQuorumConfirmed(later)) return false;
  if (later.revision < whole.revision) return true;
  const history = compareFingerprints(later, whole);
  return history === 'different' || (history === 'unknown' && later.raftIndex < whole.raftIndex);
}

/** Whether the cluster that took `earlier` began `later` once `earlier` was complete. */
function beganAfter(later: SnapshotManifest, earlier: SnapshotManifest): boolean {
  if (later.lineage !== undefined && earlier.lineage !== undefined)
    return later.lineage.position > earlier.lineage.number && descendsFrom(later.lineage, earlier.lineage);
  return earlier.verified !== undefined && msOf(later) > Date.parse(earlier.verified.at);
}

/** Whether the manifests show that a full snapshot and another backup belong to different histories. */
function hasDiverged(whole: SnapshotManifest, other: SnapshotManifest): boolean {
  if (whole.revision === other.revision && compareFingerprints(whole, other) === 'different') return true;
  if (wasRaftLogReset(whole, other) || wasRaftLogReset(other, whole)) return true;
  // A full snapshot from after a restore can have a revision that fits an older increment.
  const skewMs = whole.node === other.node ? 0 : clocksDifferMs;
  return leavesHistoryOf(whole, other) && msOf(whole) > Date.parse(other.verified?.at ?? other.time) + skewMs;
}

/**
 * Whether an older agent continued a backup across a restore without having compared anything. It did so if the backup
 * ended with a deletion.
 */
function isAcrossRestore(before: SnapshotManifest, increment: SnapshotManifest): boolean {
  return before.revision > 0 && before.lastRecord === undefined && wasRaftLogReset(before, increment);
}

function msOf({ time }: SnapshotManifest): number {
  return Date.parse(time);
}

/**
 * Whether the increment has every write since the full snapshot. A snapshot taken before the increment's start may
 * belong to another history, even if the revisions match.
 */
function isBeginningOf({ increment, ...it }: SnapshotManifest, whole: SnapshotManifest): boolean {
  if (increment === undefined || whole.schedule?.name !== it.schedule?.name) return false;
  const sinceMs = Date.parse(increment.after?.time ?? it.time) - clocksDifferMs;
  // The node that took the preceding backup may have a clock that is ahead.
  const isLaterByNumber = (whole.lineage?.position ?? 0) > (increment.after?.number ?? Infinity);
  return (
    whole.cluster.etcdClusterId === it.cluster.etcdClusterId &&
    whole.revision >= increment.from &&
    whole.revision <= it.revision &&
    (Date.parse(whole.time) >= sinceMs || isLaterByNumber)
  );
}

/** The manifest of the snapshot that results from joining a chain. That snapshot is neither stored nor signed. */
export function buildMergedManifest(
  last: SnapshotManifest,
  { sha256, sizeBytes }: Pick<FileHashes, 'sha256' | 'sizeBytes'>,
): SnapshotManifest {
  const joined: SnapshotManifest = { ...last, format: manifestFormat, sha256, sizeBytes };
  delete joined.increment;
  delete joined.stored;
  delete joined.signature;
  return joined;
}
