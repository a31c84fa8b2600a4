import type { Machine } from './machine.ts';
import type { OldNode } from './old-node.ts';
import type { Backup } from './read-backup.ts';

/** What becomes the control plane again, from what. */
export interface Rebuild {
  /** Of the cluster. */
  readonly name: string;
  readonly backup: Backup;
  readonly old: OldNode;
  readonly machines: readonly Machine[];
  /** Where workers find the API servers from now on. */
  readonly endpoint: string;
}
