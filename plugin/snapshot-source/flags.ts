import type { ClusterAccessFlags } from '../connect/context.ts';
import type { ConfirmationFlags } from '../report/ask.ts';

export interface EncryptAndCompressFlags {
  readonly encryptTo?: readonly string[];
  /** False with --no-encryption. */
  readonly encryption?: boolean;
  readonly compress?: string;
}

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

export type ReadFlags = SnapshotFlags & {
  readonly namespace?: string;
  readonly allNamespaces?: boolean;
  readonly output?: string;
  readonly revision?: string;
  readonly etcdPrefix: string;
  readonly index: boolean;
};

export type GetFlags = ReadFlags & { readonly showManagedFields?: boolean; readonly viaServer?: boolean };

export type KeysFlags = SnapshotFlags & {
  readonly values?: boolean;
  readonly revision?: string;
  readonly output?: string;
  readonly index: boolean;
};

export type UsageFlags = SnapshotFlags & {
  readonly html?: string;
  readonly output?: string;
  readonly etcdPrefix: string;
};

export type SaveFlags = ClusterAccessFlags &
  EncryptAndCompressFlags & {
    readonly from?: string;
    readonly allowDamaged?: boolean;
    readonly stopped?: boolean;
    readonly force?: boolean;
    readonly output?: string;
    readonly store?: string;
    readonly withPki?: boolean;
  };

export type DiffFlags = ClusterAccessFlags &
  DecryptionKeyFlags & {
    readonly store?: string;
    readonly allowUnsigned?: boolean;
    readonly from?: string;
    readonly output?: string;
    readonly etcdPrefix: string;
    readonly index: boolean;
  };
