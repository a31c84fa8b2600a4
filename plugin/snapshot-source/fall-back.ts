import type { UnreadableLink } from '../../core/backup/import/unreadable-link.ts';
import { Failure } from '../../core/failure.ts';
import { shell } from '../../core/shell.ts';
import type { SnapshotManifest } from '../../core/snapshot/manifest.ts';
import { latestOf } from './latest.ts';
import type { ReachedStores } from './store/reach-store.ts';
import { readCatalog } from './stored-snapshot.ts';
import type { Trust } from './trust.ts';

/** Adds to the failure the newest backup, up to the wanted one, that does not need the damaged file. */
export async function withFallback(
  failure: UnreadableLink,
  options: {
    readonly stores: ReachedStores;
    readonly wanted: SnapshotManifest;
    readonly trust: Trust;
    readonly signal: AbortSignal;
  },
): Promise<Failure> {
  const { stores, wanted, trust, signal } = options;
  const { file, reason, what, node, why, exit } = failure;
  // The file is fine; its own advice about keys applies.
  if (reason === 'seal-wrong-identity') return failure;
  try {
    const { entries, unreached } = await readCatalog(stores, signal);
    const { name, manifest } = latestOf(
      { entries: entries.filter(({ entry }) => entry.name !== file), unreached },
      { cluster: wanted.cluster, beforeMs: Date.parse(wanted.time), trust, terminal: { note: () => undefined } },
    );
    const next = `use the newest backup that does not need this file: ${shell`${name}`}, from ${manifest?.time}`;
    return new Failure({ reason, what, node, why, next, exit, cause: failure });
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    if (thrown.reason !== 'no-verified-snapshot') return failure;
    const next =
      'no earlier backup here can be restored without this file; kubectl etcd snapshot list STORE shows later ones';
    return new Failure({ reason, what, node, why, next, exit, cause: failure });
  }
}
