/** The options and the result that all ways of opening a snapshot share. */
import type { SnapshotVerificationResult } from '../../core/data/snapshot/verify.ts';
import type { InputOptions } from '../snapshot-files/open-input.ts';
import type { ResolvedMoment } from '../stores/catalog/catalog.ts';
import { doubtChoiceOf, type DoubtOptions } from '../stores/catalog/doubts.ts';
import type { SignatureVerdict, SignatureVerdictsToReject } from '../stores/catalog/trust.ts';
import type { StoreContext } from '../stores/store-connections.ts';
import type { Caveats, PlainSnapshot } from '../snapshot-files/unpack.ts';

export interface LocalSnapshot extends PlainSnapshot {
  /** The verdict on the manifest's signature; undefined if there is no manifest or it wasn't checked. */
  readonly verdict?: SignatureVerdict['verdict'] | undefined;
  /** Set if the user asked for a moment. */
  readonly moment?: ResolvedMoment | undefined;
  /** Set if the snapshot was already verified while choosing among several backups. */
  readonly verification?: SnapshotVerificationResult;
  /**
   * Warnings about data that was skipped or can't be applied. They have been printed, and are repeated here for `-o
   * json`.
   */
  readonly warnings?: readonly string[];
}

export interface SnapshotSourceFlags {
  readonly store?: string | undefined;
  readonly identity?: readonly string[];
  /** Also accept snapshots that this installation hasn't signed. */
  readonly allowUnsigned?: boolean;
  /** Selects a cluster, if there are backups of several. */
  readonly differentCluster?: string | undefined;
}

export interface SnapshotOpenOptions extends InputOptions {
  /** The backups on the disks of `dead` nodes are gone for good. */
  readonly flags: SnapshotSourceFlags & { readonly dead?: readonly string[] | undefined };
  readonly storeContext?: StoreContext | undefined;
  /** Absent if signatures are not checked. */
  readonly rejectedVerdicts?: SignatureVerdictsToReject;
}

export interface ConnectedOpenOptions extends SnapshotOpenOptions {
  readonly storeContext: StoreContext;
  readonly rejectedVerdicts: SignatureVerdictsToReject;
}

/**
 * Opens a snapshot, reports each caveat once, and adds them all to the snapshot.
 * @throws {Failure} the failures of `open` and `doubtChoiceOf`.
 */
export async function withCaveats(
  options: DoubtOptions,
  open: (caveats: Caveats) => Promise<LocalSnapshot>,
): Promise<LocalSnapshot> {
  const warnings = new Set<string>();
  const doubts = new Set<string>();
  const remark = (text: string) => {
    if (!warnings.has(text)) options.terminal.note(text);
    warnings.add(text);
  };
  const doubtChoice = (text: string) => {
    doubts.add(text);
    warnings.add(text);
  };
  await using cleanup = new AsyncDisposableStack();
  const localSnapshot = cleanup.use(
    await open({ remark, doubtChoice }).catch((error: unknown) => {
      // A folder that wasn't searched may be why nothing was found.
      for (const text of doubts) options.terminal.doubt(text);
      throw error;
    }),
  );
  const { title } = localSnapshot;
  doubtChoiceOf({ name: title }, [...doubts], options);
  if (title.includes('__POSSIBLY_DIRTY__')) {
    remark(`OpenShift marked ${title} as possibly dirty, because the backup was forced during an operator's rollout`);
  }
  cleanup.move();
  return { ...localSnapshot, warnings: [...warnings] };
}
