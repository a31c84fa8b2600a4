import type { BundleCaKeys } from '../../data/snapshot/manifest.ts';
import type { SnapshotContentStats } from '../../data/snapshot/size-drop.ts';

/** A complete snapshot as retention sees it: facts from its manifest, and its size in the store. */
export interface RetentionCandidate {
  readonly name: string;
  readonly timeMs: number;
  /** A sort key for the snapshot's position in the cluster's history, if known. See `sortByHistory`. */
  readonly orderMs?: number | undefined;
  /**
   * The snapshot's time according to the store. Set only if it is later than `timeMs` by more than the allowed clock
   * skew.
   */
  readonly storeTimeMs?: number | undefined;
  readonly storedBytes: number;
  /** The total stored size of the increments that build on this snapshot, and the time of the last increment. */
  readonly increments?: { readonly storedBytes: number; readonly endMs: number } | undefined;
  readonly cluster: { readonly name: string; readonly uid?: string | undefined };
  /** The stored file was read back, or confirmed by the store's checksum. */
  readonly verified: boolean;
  /**
   * Whether the snapshot is known to hold every write acknowledged before it was taken. If false, its member may have
   * been partitioned.
   */
  readonly confirmed: boolean;
  /** Whether a majority of the members had the same data. If not, the snapshot may hold a corrupt value. */
  readonly isAgreed?: boolean;
  /** Whether another member is known to have had other data. */
  readonly isDisputed?: boolean;
  /** How much data the snapshot holds. */
  readonly contentStats: SnapshotContentStats;
  /** Undefined if the snapshot has no recovery bundle. */
  readonly isBundleComplete?: boolean | undefined;
  readonly caKeys?: BundleCaKeys | undefined;
  /** The timeline number, which increases with each restore, recovery or rebuild. */
  readonly timeline?: number | undefined;
  /**
   * Set if the owner has accepted that later snapshots hold far less data, so this snapshot needn't be kept for that
   * reason.
   */
  readonly isReleased?: boolean;
  readonly schedule?: { readonly name: string; readonly tick: string } | undefined;
}

/** A snapshot that a rule keeps, with a readable reason: `daily 3 of 7 (2026-11-19)`. */
export interface RetainedSnapshot {
  readonly name: string;
  readonly because: string;
}

/** A retention rule: returns the snapshots to keep. */
export type RetentionRule = (newestFirst: readonly RetentionCandidate[], nowMs: number) => readonly RetainedSnapshot[];
