import type { WritableStore } from '../../core/backups/read-back.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';

/** A snapshot with its manifest, or an incomplete or foreign file. */
export type CatalogEntry =
  | {
      readonly kind: 'snapshot';
      readonly name: string;
      /** The stored size. */
      readonly sizeBytes: number;
      readonly modifiedAt: string;
      readonly manifest: SnapshotManifest;
      /** See `StoredFile`. */
      readonly archiveTier?: string | undefined;
      /** See `Listing`. */
      readonly restNamedUntil?: string | undefined;
    }
  | {
      /** `foreign`: written by another program; it can be imported. */
      readonly kind: 'incomplete' | 'foreign';
      readonly name: string;
      readonly sizeBytes?: number | undefined;
      readonly modifiedAt?: string | undefined;
      readonly why: string;
      readonly lacksManifest?: boolean | undefined;
      /** True if the manifest is in an archive tier. */
      readonly isArchived?: boolean | undefined;
    };

export interface StoreReader extends Disposable {
  read(name: string): AsyncIterable<Buffer>;
}

/** One store's snapshots, accessed from this machine or through an agent. */
export interface StoreConnection extends AsyncDisposable {
  readonly url: string;
  /** The node whose directory this is; undefined for a shared store. */
  readonly node: string | undefined;
  /** The node whose agent relays requests; undefined for direct access. */
  readonly viaNode: string | undefined;
  /** Access to individual files, for writing snapshots. */
  readonly files: WritableStore;
  /** Lists the newest first (by time stored or taken). Stopping early avoids reading the rest. */
  list(signal: AbortSignal): AsyncIterable<CatalogEntry>;
  /** See `Store`. */
  subfolders?(signal: AbortSignal): AsyncIterable<StoreConnection>;
  /** False for a directory that doesn't exist yet. Call only after `list` has finished. */
  exists(signal: AbortSignal): Promise<boolean>;
  read(name: string, signal: AbortSignal): AsyncIterable<Buffer>;
  /** Opens one connection for reading many files. Absent if `read` doesn't open a connection for each file. */
  openReader?(signal: AbortSignal): Promise<StoreReader>;
  /** Deletes snapshots with their manifests. @returns the deleted names. */
  delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]>;
}
