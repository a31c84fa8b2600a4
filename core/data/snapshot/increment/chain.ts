/** Finds the chain needed to restore an increment: a full snapshot, and the increments that follow it. */
import * as v from 'valibot';
import { isoTimeString, nonNegativeInt } from '../../../base/protocol/values.ts';
import type { FileHashes } from '../../database/checksum.ts';
import { isQuorumConfirmed } from '../confirmed.ts';
import { areRelated, descendsFrom } from '../lineage.ts';
import { manifestFormat, type SnapshotManifest, type NamedBackup } from '../manifest.ts';
import { compareFingerprints, wasRaftLogReset } from './fingerprint.ts';

/** The allowed clock skew between two nodes. */
const maxClockSkewMs = 60_000;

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
  readonly #entriesByName: ReadonlyMap<string, Entry>;
  readonly #fullSnapshots: readonly Entry[];
  readonly #unusableReasons: ReadonlyMap<string, string>;
  /** Caches each increment's base snapshots, because the chains of a day's increments share nearly all their links. */
  readonly #baseSnapshots = new Map<SnapshotManifest, readonly Entry[]>();
  readonly #divergenceTimes = new Map<Entry, number>();

  /**
   * @param entries all backups that may be used.
   * @param unusableFiles files that exist but may not be used, and why.
   */
  constructor(
    entries: readonly Entry[],
    unusableFiles: readonly { readonly name: string; readonly why: string }[] = [],
  ) {
    this.#entriesByName = new Map(entries.map((entry) => [entry.name, entry]));
    this.#unusableReasons = new Map(unusableFiles.map(({ name, why }) => [name, why]));
    this.#fullSnapshots = entries
      .filter(({ manifest }) => manifest.increment === undefined)
      .toSorted(({ manifest: a }, { manifest: b }) => b.revision - a.revision || timeMsOf(b) - timeMsOf(a));
  }

  /**
   * Returns the shortest chain that restores the entry, oldest backup first, or else the reason why the entry can't be
   * restored. A full snapshot's chain is just that snapshot.
   */
  chainOf(entry: Entry): readonly Entry[] | string {
    const chainOrBreak = this.follow(entry);
    return 'why' in chainOrBreak ? chainOrBreak.why : chainOrBreak;
  }

  /**
   * Like `chainOf`, but also names the file at which the chain breaks.
   * @param revision where the chain will be cut. A full snapshot from after that revision can't be its base.
   */
  follow(entry: Entry, revision = Infinity): readonly Entry[] | ChainBreak {
    const links = new Set([entry]);
    for (let oldestLink = entry; oldestLink.manifest.increment !== undefined;) {
      const { after, anew } = oldestLink.manifest.increment;
      let predecessor = this.#basesOf(oldestLink.manifest).find(({ manifest }) => manifest.revision <= revision);
      if (predecessor === undefined) {
        if (after === undefined) {
          const why = `there is no full snapshot to begin with${anew === undefined ? '' : `: ${anew}`}`;
          return { file: undefined, why };
        }
        const chainBreak = (problem: string) => ({
          file: after.name,
          why: `the preceding backup ${after.name} ${problem}`,
        });
        predecessor = this.#entriesByName.get(after.name);
        const unusableReason = this.#unusableReasons.get(after.name);
        if (predecessor === undefined) {
          return chainBreak(unusableReason === undefined ? 'is missing' : `is unusable: ${unusableReason}`);
        }
        if (predecessor.manifest.sha256 !== after.sha256) return chainBreak('is another file');
        if (isAcrossRestore(predecessor.manifest, oldestLink.manifest)) {
          return chainBreak('was taken before etcd was restored');
        }
        if (links.has(predecessor)) return chainBreak('is part of a loop');
      }
      links.add(predecessor);
      oldestLink = predecessor;
    }
    return [...links].reverse();
  }

  /**
   * Finds the full snapshots that the increment can be applied to. Those encrypted to the same keys as the increment
   * come first. Other keys are accepted too, because earlier releases wrote chains that need two keys.
   */
  #basesOf(increment: SnapshotManifest): readonly Entry[] {
    const cachedBases = this.#baseSnapshots.get(increment);
    if (cachedBases !== undefined) return cachedBases;
    const predecessorRef = increment.increment?.after;
    const namedManifest = this.#entriesByName.get(predecessorRef?.name ?? '')?.manifest;
    const previousManifest = namedManifest?.sha256 === predecessorRef?.sha256 ? namedManifest : undefined;
    const sharesHistory = (fullSnapshot: SnapshotManifest) =>
      fullSnapshot === previousManifest
        ? !isAcrossRestore(fullSnapshot, increment)
        : !hasDiverged(fullSnapshot, increment) &&
          (previousManifest === undefined || !hasDiverged(fullSnapshot, previousManifest));
    const candidates = this.#fullSnapshots.filter(
      (fullSnapshot) =>
        canBuildOn(increment, fullSnapshot.manifest) &&
        areRelated(increment, fullSnapshot.manifest) &&
        sharesHistory(fullSnapshot.manifest) &&
        timeMsOf(increment) < this.#divergedAtMs(fullSnapshot),
    );
    const hasOtherKeys = ({ manifest }: Entry) =>
      Number(!isEncryptedToRecipients(manifest, increment.stored?.encryptTo));
    const bases = candidates.toSorted((a, b) => hasOtherKeys(a) - hasOtherKeys(b));
    this.#baseSnapshots.set(increment, bases);
    return bases;
  }

  /**
   * The time of the first later backup that shows etcd's history has diverged from this snapshot; Infinity if there is
   * no such backup.
   */
  #divergedAtMs(fullSnapshot: Entry): number {
    let divergedAtMs = this.#divergenceTimes.get(fullSnapshot);
    if (divergedAtMs === undefined) {
      const divergedBackups = [...this.#entriesByName.values()].filter(({ manifest }) =>
        showsDivergenceFrom(manifest, fullSnapshot.manifest),
      );
      divergedAtMs = Math.min(...divergedBackups.map(({ manifest }) => timeMsOf(manifest)));
      this.#divergenceTimes.set(fullSnapshot, divergedAtMs);
    }
    return divergedAtMs;
  }
}

/**
 * Whether the backup is encrypted to exactly these recipients, in any order. An empty list matches an unencrypted
 * backup.
 */
export function isEncryptedToRecipients({ stored }: SnapshotManifest, recipients: readonly string[] = []): boolean {
  const ownRecipients = stored?.encryptTo ?? [];
  return (
    ownRecipients.every((recipient) => recipients.includes(recipient)) &&
    recipients.every((recipient) => ownRecipients.includes(recipient))
  );
}

/**
 * Whether a later backup shows that etcd's history has diverged from the full snapshot. `recover` keeps etcd's cluster
 * ID and reuses revisions, so a full snapshot taken just before a recovery can seem to match the increments taken after
 * it.
 */
function showsDivergenceFrom(later: SnapshotManifest, fullSnapshot: SnapshotManifest): boolean {
  if (later.revision > fullSnapshot.revision || later.cluster.etcdClusterId !== fullSnapshot.cluster.etcdClusterId) {
    return false;
  }
  if (!beganAfter(later, fullSnapshot) || !isQuorumConfirmed(later)) return false;
  if (later.revision < fullSnapshot.revision) return true;
  const comparison = compareFingerprints(later, fullSnapshot);
  return comparison === 'different' || (comparison === 'unknown' && later.raftIndex < fullSnapshot.raftIndex);
}

/** Whether the same cluster started the `later` backup after it had completed the `earlier` backup. */
function beganAfter(later: SnapshotManifest, earlier: SnapshotManifest): boolean {
  if (later.lineage !== undefined && earlier.lineage !== undefined) {
    return later.lineage.position > earlier.lineage.number && descendsFrom(later.lineage, earlier.lineage);
  }
  return earlier.verified !== undefined && timeMsOf(later) > Date.parse(earlier.verified.at);
}

/** Whether the manifests show that a full snapshot and another backup belong to different histories. */
function hasDiverged(fullSnapshot: SnapshotManifest, other: SnapshotManifest): boolean {
  if (fullSnapshot.revision === other.revision && compareFingerprints(fullSnapshot, other) === 'different') return true;
  if (wasRaftLogReset(fullSnapshot, other) || wasRaftLogReset(other, fullSnapshot)) return true;
  // Also check whether the full snapshot was taken after a restore, since its revision could then match an older
  // increment by coincidence.
  const skewMs = fullSnapshot.node === other.node ? 0 : maxClockSkewMs;
  return (
    showsDivergenceFrom(fullSnapshot, other) &&
    timeMsOf(fullSnapshot) > Date.parse(other.verified?.at ?? other.time) + skewMs
  );
}

/**
 * Whether etcd was restored between an increment and its predecessor. Earlier releases could miss such a restore: if the
 * predecessor ended with a deletion, they continued the chain without comparing histories.
 */
function isAcrossRestore(predecessor: SnapshotManifest, increment: SnapshotManifest): boolean {
  return predecessor.revision > 0 && predecessor.lastRecord === undefined && wasRaftLogReset(predecessor, increment);
}

function timeMsOf({ time }: SnapshotManifest): number {
  return Date.parse(time);
}

/**
 * Whether the increment has every write since the full snapshot. A snapshot taken before the increment's start may
 * belong to another history, even if the revisions match.
 */
function canBuildOn({ increment, ...manifest }: SnapshotManifest, fullSnapshot: SnapshotManifest): boolean {
  if (increment === undefined || fullSnapshot.schedule?.name !== manifest.schedule?.name) return false;
  const sinceMs = Date.parse(increment.after?.time ?? manifest.time) - maxClockSkewMs;
  // Compare backup numbers as well as times, because the clock of the node that took the preceding backup may be ahead.
  const isLaterByNumber = (fullSnapshot.lineage?.position ?? 0) > (increment.after?.number ?? Infinity);
  return (
    fullSnapshot.cluster.etcdClusterId === manifest.cluster.etcdClusterId &&
    fullSnapshot.revision >= increment.from &&
    fullSnapshot.revision <= manifest.revision &&
    (Date.parse(fullSnapshot.time) >= sinceMs || isLaterByNumber)
  );
}

/** A state of etcd within an increment. */
export const chainCut = v.object({
  revision: nonNegativeInt,
  /** A time at which etcd had this state, or an earlier one. */
  time: isoTimeString,
});
export type Cut = v.InferOutput<typeof chainCut>;

/** The manifest of the snapshot that results from joining a chain. That snapshot is neither stored nor signed. */
export function buildMergedManifest(
  lastManifest: SnapshotManifest,
  { sha256, sizeBytes }: Pick<FileHashes, 'sha256' | 'sizeBytes'>,
  cut?: Cut,
): SnapshotManifest {
  const merged: SnapshotManifest = { ...lastManifest, format: manifestFormat, sha256, sizeBytes };
  delete merged.increment;
  delete merged.stored;
  delete merged.signature;
  if (cut === undefined) return merged;
  delete merged.lastRecord;
  delete merged.recentWrites;
  const { lineage, increment } = lastManifest;
  // The position orders backups by the age of their data, which may be little newer than the predecessor's.
  const position = increment?.after?.number;
  return {
    ...merged,
    ...cut,
    confirmed: { revision: cut.revision },
    ...(lineage && position !== undefined && { lineage: { ...lineage, position } }),
  };
}
