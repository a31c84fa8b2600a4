/** What every way of opening a snapshot is given, and what it returns. */
import type { SnapshotVerificationResult } from '../../core/snapshot/verify.ts';
import type { Dialog } from '../report/terminal.ts';
import type { InputOptions } from '../snapshot-files/open-input.ts';
import type { SignatureVerdict, SignatureVerdictsToReject } from '../stores/catalog/trust.ts';
import type { StoreContext } from '../stores/store-connections.ts';
import type { PlainSnapshot } from '../snapshot-files/unpack.ts';

export interface LocalSnapshot extends PlainSnapshot {
  /** The verdict on the manifest's signature; undefined if there is no manifest or it wasn't checked. */
  readonly verdict?: SignatureVerdict['verdict'] | undefined;
  /** Set if the snapshot was verified in order to choose it. */
  readonly verification?: SnapshotVerificationResult;
  /** What was skipped or can't be applied. They have been printed, and are repeated here for `-o json`. */
  readonly warnings?: readonly string[];
}

export interface SnapshotSourceFlags {
  readonly store?: string;
  readonly identity?: readonly string[];
  /** Also accept snapshots that this installation hasn't signed. */
  readonly allowUnsigned?: boolean;
  /** Selects a cluster, if there are backups of several. */
  readonly differentCluster?: string | undefined;
}

export interface Opening extends InputOptions {
  readonly flags: SnapshotSourceFlags;
  readonly parts?: StoreContext | undefined;
  /** Absent if signatures are not checked. */
  readonly refused?: SignatureVerdictsToReject;
}

export interface ConnectedOpening extends Opening {
  readonly parts: StoreContext;
  readonly refused: SignatureVerdictsToReject;
}

/** Prints each warning once, and adds them all to the snapshot. */
export async function withWarnings(
  terminal: Dialog,
  open: (warn: Opening['warn']) => Promise<LocalSnapshot>,
): Promise<LocalSnapshot> {
  const warnings = new Set<string>();
  const warn = (text: string) => {
    if (!warnings.has(text)) terminal.note(`warning: ${text}`);
    warnings.add(text);
  };
  const local = await open(warn);
  if (local.title.includes('__POSSIBLY_DIRTY__'))
    warn(
      `OpenShift marked ${local.title} as possibly dirty, because the backup was forced during an operator's rollout`,
    );
  return { ...local, warnings: [...warnings] };
}
