import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { Store } from '../../../core/store/store.ts';

/** A snapshot with its manifest, or what is there of one. */
export type CatalogEntry =
  | {
      readonly kind: 'snapshot';
      readonly name: string;
      /** As it is stored. */
      readonly sizeBytes: number;
      readonly modifiedAt: string;
      readonly manifest: SnapshotManifest;
    }
  | {
      /** `foreign`: what another program has left; it may be imported. */
      readonly kind: 'incomplete' | 'foreign';
      readonly name: string;
      readonly sizeBytes?: number | undefined;
      readonly modifiedAt?: string | undefined;
      readonly why: string;
    };

/** As core's store says, and what an agent can do better. */
export type StoreFiles = Pick<Store, 'url' | 'read' | 'write' | 'delete'> & {
  /** Reads all of a file where the store is reached, and says its sum; absent where that is here. */
  readonly digest?: (name: string, signal: AbortSignal) => Promise<{ readonly sha256: string }>;
};

/** The snapshots of one store, as this command has reached it: from this machine, or through an agent. */
export interface ReachedStore extends AsyncDisposable {
  readonly url: string;
  /** Whose directory it is; undefined in a store that all share. */
  readonly node: string | undefined;
  /** The node whose agent stands between; undefined from this machine. */
  readonly via: string | undefined;
  /** Its files one by one, for whoever puts a snapshot there. */
  readonly files: StoreFiles;
  /** What the store got last comes first, or what was taken last: whoever stops early has nothing of the rest read. */
  list(signal: AbortSignal): AsyncIterable<CatalogEntry>;
  /** False of a directory that nobody has made yet. Known once `list` has come to its end. */
  isThere(signal: AbortSignal): Promise<boolean>;
  read(name: string, signal: AbortSignal): AsyncIterable<Buffer>;
  /** Snapshots, each with its manifest. @returns the names of those that are gone. */
  delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]>;
}
