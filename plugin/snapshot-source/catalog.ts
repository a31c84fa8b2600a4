import { Failure } from '../../core/failure.ts';
import type { SnapshotManifest } from '../../core/snapshot/manifest.ts';
import type { CatalogEntry, ReachedStore } from './store/reached-store.ts';

/** One file of a store that is, or should be, a snapshot. */
export interface StoredSnapshot {
  readonly store: ReachedStore;
  readonly name: string;
  /** Absent where another tool has left it. */
  readonly manifest: SnapshotManifest | undefined;
  /** Of an increment: what else of the store it is joined with, the full snapshot first. */
  readonly links?: readonly StoredLink[] | undefined;
  /** Since when the store has what has no manifest: nothing else says how old that is. */
  readonly storedAt?: string | undefined;
}

export type StoredLink = Pick<StoredSnapshot, 'store' | 'name'> & { readonly manifest: SnapshotManifest };

/** Whose snapshots are meant by `latest`; undefined where the cluster is not to be reached: then the store must hold one cluster's alone. */
export type WantedCluster = { readonly name: string; readonly uid?: string | undefined } | undefined;

export interface Catalog {
  readonly entries: readonly {
    readonly store: ReachedStore;
    readonly entry: CatalogEntry;
    /** The nodes that see it: several where the directory is a volume that all have mounted. */
    readonly nodes?: readonly string[];
  }[];
  /** By node, why its directory could not be listed. */
  readonly unreached: ReadonlyMap<string, Failure>;
}
