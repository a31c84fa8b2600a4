/** Finds the chain needed to restore an increment: a full snapshot, and the increments that follow it. */
import { isConfirmed } from '../confirmed.ts';
import type { FileHashes } from '../file/checksum.ts';
import { manifestFormat, type SnapshotManifest } from '../manifest.ts';

interface Link {
  readonly name: string;
  readonly manifest: SnapshotManifest;
}

/** The allowed clock skew between two nodes. */
const clocksDifferMs = 60_000;

export const lacksBase = 'there is no full snapshot to begin with';

/** Why an increment cannot be restored. */
export interface Break {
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
export class Chains<Entry extends Link> {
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
  follow(entry: Entry): readonly Entry[] | Break {
    const links = new Set([entry]);
    for (let first = entry; first.manifest.increment !== undefined;) {
      const { after, anew } = first.manifest.increment;
      let before = this.#baseOf(first.manifest);
      if (before === undefined) {
        if (after === undefined) {
          const why = `${lacksBase}${anew === undefined ? '' : `: ${anew}`}`;
          return { file: undefined, why };
        }
        const broken = (how: string) => ({ file: after.name, why: `${after.name}, which it continues, ${how}` });
        before = this.#named.get(after.name);
        const unusable = this.#unusable.get(after.name);
        if (before === undefined) return broken(unusable === undefined ? 'is missing' : `is unusable: ${unusable}`);
        if (before.manifest.sha256 !== after.sha256) return broken('is another file');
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
    const fitting = this.#whole.filter(
      (whole) => isBeginningOf(increment, whole.manifest) && msOf(increment) < this.#givenUpAt(whole),
    );
    const base = fitting.find(({ manifest }) => isEncryptedTo(manifest, increment.stored?.encryptTo)) ?? fitting[0];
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
export function isEncryptedTo({ stored }: SnapshotManifest, recipients: readonly string[] = []): boolean {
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
  if (whole.verified === undefined || msOf(later) <= Date.parse(whole.verified.at) || !isConfirmed(later)) return false;
  if (later.revision < whole.revision) return true;
  return later.lastRecord !== undefined && whole.lastRecord !== undefined && later.lastRecord !== whole.lastRecord;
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
  return (
    whole.cluster.etcdClusterId === it.cluster.etcdClusterId &&
    whole.revision >= increment.from &&
    whole.revision <= it.revision &&
    Date.parse(whole.time) >= sinceMs
  );
}

/** The manifest of the snapshot that results from joining a chain. That snapshot is neither stored nor signed. */
export function joinedManifest(
  last: SnapshotManifest,
  { sha256, sizeBytes }: Pick<FileHashes, 'sha256' | 'sizeBytes'>,
): SnapshotManifest {
  const joined: SnapshotManifest = { ...last, format: manifestFormat, sha256, sizeBytes };
  delete joined.increment;
  delete joined.stored;
  delete joined.signature;
  return joined;
}
