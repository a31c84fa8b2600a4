import type { ClusterAccessFlags } from '../connect/context.ts';
import type { ConfirmationFlags } from '../report/ask.ts';

export interface DecryptionKeyFlags {
  readonly identity?: readonly string[];
}

export interface DeleteFlags extends ConfirmationFlags {
  readonly evenNewestVerified?: boolean;
  readonly dryRun?: boolean;
}

/** Flags that locate and decrypt a snapshot. */
export type SnapshotFlags = ClusterAccessFlags &
  DecryptionKeyFlags & { readonly store?: string; readonly allowUnsigned?: boolean };
