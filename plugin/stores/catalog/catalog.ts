import type { Failure } from '../../../core/base/errors/failure.ts';
import type { Cut } from '../../../core/data/snapshot/increment/chain.ts';
import type { BackupHistory } from '../../../core/data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { CatalogEntry, StoreConnection } from '../store-connection.ts';

/** One file of a store that is, or should be, a snapshot. */
export interface StoredSnapshot {
  readonly store: StoreConnection;
  readonly name: string;
  /** Absent for a file written by another tool. */
  readonly manifest: SnapshotManifest | undefined;
  /** For an increment: its chain, starting with the full snapshot. */
  readonly links?: readonly StoredBackupChainFile[] | undefined;
  /** Set if the chain must be cut within that increment. */
  readonly cut?: Cut | undefined;
  /** Set if the user asked for a moment. */
  readonly moment?: ResolvedMoment | undefined;
  /** Set if `latest` chose a snapshot that was saved with --endpoints, which has no signature. */
  readonly mayBeUnsigned?: boolean;
  /** When a file without a manifest was stored, which is the only clue to its age. */
  readonly storedAt?: string | undefined;
}

/** The state that was found for a time or a revision. Part of a restore's plan in JSON. */
export interface ResolvedMoment {
  /** The time with its zone, or `revision N`. */
  readonly requested: string;
  /** A name that always gives this state. */
  readonly snapshot: string;
  readonly revision: number;
  /** Null for a revision whose time is unknown. */
  readonly time: string | null;
  /** The node whose clock gave that time. Null for another tool's backup. */
  readonly clockOf: string | null;
  /** Such as `18s` or `4 revisions`. Null if the state is the requested one. */
  readonly olderBy: string | null;
}

export type StoredBackupChainFile = Pick<StoredSnapshot, 'store' | 'name'> & { readonly manifest: SnapshotManifest };

/**
 * The cluster that `latest` refers to. Undefined if the cluster is unreachable, in which case all snapshots in the
 * store must be from a single cluster.
 */
export type ClusterSelector =
  | {
      readonly name: string;
      readonly uid?: string | undefined;
      /** Undefined if no agent can say which backups the cluster wrote. */
      readonly history?: BackupHistory | undefined;
      /** The nodes whose agents didn't answer. The history may lack their last backups. */
      readonly silentNodes?: readonly string[] | undefined;
    }
  | undefined;

export interface Catalog {
  /** The store's name, for use in advised commands. Undefined for a store that was given by its URL or path. */
  readonly storeName?: string | undefined;
  readonly storeUrl?: string | undefined;
  readonly entries: readonly {
    readonly store: StoreConnection;
    readonly entry: CatalogEntry;
    /** The nodes that see the file: several if they all mount the same volume. */
    readonly nodes?: readonly string[];
  }[];
  /** For each node whose directory could not be listed, the reason. */
  readonly failuresByNode: ReadonlyMap<string, Failure>;
}
