/** Finds the chain needed to restore an increment. */
import { advise, refusalFailure } from '../../../core/base/errors/failure.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import { BackupChains, type ChainBreak } from '../../../core/data/snapshot/increment/chain.ts';
import { parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import type { Catalog, StoredBackupChainFile, StoredSnapshot } from './catalog.ts';

/** @param revision see `BackupChains.follow`. */
export type BackupChainLookup = (
  file: StoredBackupChainFile,
  revision?: number,
) => readonly StoredBackupChainFile[] | ChainBreak;

/**
 * Indexes the backup chains of each store. Chains never span stores, and each node's directory counts as a separate
 * store.
 * @returns a function that gives the files in a backup's chain, or the reason why the backup cannot be restored.
 */
export function createBackupChainLookup(entries: Catalog['entries']): BackupChainLookup {
  const chains = new Map(
    [...Map.groupBy(entries, ({ store }) => store)].map(([store, storeEntries]) => {
      const unusableEntries = storeEntries.flatMap(({ entry }) => (entry.kind === 'snapshot' ? [] : [entry]));
      return [store, new BackupChains(toChainFiles(storeEntries), unusableEntries)];
    }),
  );
  return (file, revision) => chains.get(file.store)?.follow(file, revision) ?? [file];
}

/**
 * Finds the named increment, and the chain of files needed to restore it.
 * @throws {Failure} `increment-incomplete`, suggesting the newest earlier backup with a complete chain; exit code 5.
 */
export function findBackupWithChain({ entries }: Catalog, name: string): StoredSnapshot {
  const snapshots = toChainFiles(entries);
  const lookUpChain = createBackupChainLookup(entries);
  const backup = snapshots.find((snapshot) => snapshot.name === name);
  const [unusableEntry] = entries.flatMap(({ entry }) =>
    entry.kind !== 'snapshot' && entry.name === name ? [entry] : [],
  );
  const chain = backup === undefined ? { why: unusableEntry?.why ?? 'its file is missing' } : lookUpChain(backup);
  if (backup !== undefined && !('why' in chain)) return { ...backup, links: chain };
  const time = backup?.manifest.time ?? parseBackupFileName(name)?.time.toISOString();
  const earlierBackup = snapshots
    .filter(({ manifest }) => time === undefined || manifest.time < time)
    .toSorted((a, b) => (a.manifest.time < b.manifest.time ? 1 : -1))
    .find((snapshot) => !('why' in lookUpChain(snapshot)));
  throw refusalFailure({
    reason: 'increment-incomplete',
    what: `${name} is an incremental backup that cannot be restored`,
    why: 'why' in chain ? chain.why : undefined,
    next:
      earlierBackup === undefined
        ? advise`list the snapshots: $ kubectl etcd snapshot list STORE`
        : `the newest earlier one that can be restored: ${userCommand`${earlierBackup.name}`}, from ${earlierBackup.manifest.time}`,
  });
}

/** How many remaining increments would become unrestorable if these entries were deleted. */
export function countOrphanedIncrementals({ entries }: Catalog, entriesToDelete: Catalog['entries']): number {
  const remainingEntries = entries.filter((entry) => !entriesToDelete.includes(entry));
  const [chainBefore, chainAfter] = [createBackupChainLookup(entries), createBackupChainLookup(remainingEntries)];
  return toChainFiles(remainingEntries).filter((file) => !('why' in chainBefore(file)) && 'why' in chainAfter(file))
    .length;
}

function toChainFiles(entries: Catalog['entries']): StoredBackupChainFile[] {
  return entries.flatMap(({ store, entry }) =>
    entry.kind === 'snapshot' ? [{ store, name: entry.name, manifest: entry.manifest }] : [],
  );
}
