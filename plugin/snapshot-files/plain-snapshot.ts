import type { FileHashes } from '../../core/database/checksum.ts';

/** A snapshot as a plain file on this machine, with its manifest beside it if it has one. A temporary copy is deleted on disposal. */
export interface PlainSnapshot extends AsyncDisposable {
  readonly file: string;
  /** The name to show. It equals `file` unless that is a temporary copy. */
  readonly title: string;
  /** Set for a temporary copy that was hashed as it was written. Nobody else can change it in its private folder. */
  readonly hashes?: FileHashes | undefined;
  /** The file whose modification time says when the snapshot was taken. */
  readonly writtenAs: string;
  /** Used instead of that time if the snapshot came from a store or a redirected file. */
  readonly storedAt?: string | undefined;
  /** The snapshot came through a pipe, so neither time is meaningful. */
  readonly isUndated?: boolean;
}
