/** Copies several backups of a chain at a time, but completes them in order. */
import { maxParallelFetches } from '../../../core/backups/unpack/join-links.ts';
import { advise, catchFailure, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { StoreConnection } from '../../stores/store-connection.ts';

export interface ChainTurn {
  readonly index: number;
  /** Waits until all earlier backups are complete, and throws if one of them has failed. */
  readonly wait: () => Promise<void>;
}

/**
 * @param options.copy must wait for its turn before it writes the manifest. Then the store never has a manifest without
 * those of its predecessors, wherever the copy stops.
 * @param options.onTurn called for each backup but the first, when all earlier ones are complete.
 * @throws the error of the earliest backup that has failed, once all copies have ended and cleaned up.
 */
export async function copyChain<Backup, Result>(
  backups: readonly Backup[],
  options: {
    readonly copy: (backup: Backup, turn: ChainTurn) => Promise<Result>;
    readonly onTurn: (index: number) => void;
  },
): Promise<Result[]> {
  const copies: Promise<Result>[] = [];
  // Each of these resolves when its backup and all earlier ones are complete.
  const completions: Promise<unknown>[] = [];
  try {
    for (const [index, backup] of backups.entries()) {
      await completions[index - maxParallelFetches];
      const turn = completions.at(-1)?.then(() => options.onTurn(index)) ?? Promise.resolve();
      const copy = options.copy(backup, { index, wait: () => turn });
      const completion = turn.then(() => copy);
      // Prevent unhandled rejections. The errors are thrown in the order of the chain.
      for (const promise of [copy, completion]) promise.catch(() => undefined);
      copies.push(copy);
      completions.push(completion);
    }
    await completions.at(-1);
    return await Promise.all(copies);
  } finally {
    await Promise.allSettled(copies);
  }
}

/**
 * A copy that was killed leaves several files without manifests. If those are in the way, names them all, so that one
 * command deletes them. Returns any other error unchanged.
 */
export async function explainLeftovers(
  error: unknown,
  options: {
    readonly target: StoreConnection;
    readonly title: string;
    readonly names: readonly string[];
    readonly signal: AbortSignal;
  },
): Promise<unknown> {
  const { target, title, names, signal } = options;
  if (!(error instanceof Failure) || error.reason !== 'store-file-exists') return error;
  const entries = await catchFailure(Array.fromAsync(target.list(signal)));
  const leftovers = (entries instanceof Failure ? [] : entries)
    .filter((entry) => entry.kind === 'incomplete' && entry.lacksManifest === true && names.includes(entry.name))
    .map(({ name }) => name)
    .sort();
  if (leftovers.length === 0) return error;
  return refusalFailure({
    reason: 'store-file-exists',
    what: error.what,
    why: 'another copy is running, or was killed before it wrote the manifests',
    // `snapshot delete` would also delete the complete backups of these names on the other nodes.
    next:
      target.node === undefined
        ? advise`if none is running, delete its files: $ kubectl etcd snapshot delete ${title} ${leftovers}; then copy again`
        : advise`if none is running, delete its files from that folder on ${target.node}: ${leftovers.join(' ')}; then copy again`,
    cause: error,
  });
}
