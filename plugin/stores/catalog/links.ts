/** Finds the chain needed to restore an increment. */
import { advise, refusalFailure } from '../../../core/failure.ts';
import { userCommand } from '../../../core/shell.ts';
import { BackupChains, type ChainBreak } from '../../../core/snapshot/increment/chain.ts';
import { parseBackupFileName } from '../../../core/snapshot/store-names.ts';
import type { Catalog, StoredBackupChainFile, StoredSnapshot } from './catalog.ts';

export type BackupChainLookup = (one: StoredBackupChainFile) => readonly StoredBackupChainFile[] | ChainBreak;

/**
 * Chains never span stores, and each node's directory is its own store.
 * @returns a function that gives a backup's links, or the reason it cannot be restored.
 */
export function createBackupChainLookup(entries: Catalog['entries']): BackupChainLookup {
  const chains = new Map(
    [...Map.groupBy(entries, ({ store }) => store)].map(([store, own]) => {
      const unusable = own.flatMap(({ entry }) => (entry.kind === 'snapshot' ? [] : [entry]));
      return [store, new BackupChains(linksAmong(own), unusable)];
    }),
  );
  return (one) => chains.get(one.store)?.follow(one) ?? [one];
}

/**
 * The named increment with its links.
 * @throws {Failure} `increment-incomplete`, suggesting the newest earlier backup with a complete chain; exit code 5.
 */
export function findBackupWithChain({ entries }: Catalog, name: string): StoredSnapshot {
  const snapshots = linksAmong(entries);
  const linksOf = createBackupChainLookup(entries);
  const found = snapshots.find((each) => each.name === name);
  const [unusable] = entries.flatMap(({ entry }) => (entry.kind !== 'snapshot' && entry.name === name ? [entry] : []));
  const links = found === undefined ? { why: unusable?.why ?? 'its file is missing' } : linksOf(found);
  if (found !== undefined && !('why' in links)) return { ...found, links };
  const time = found?.manifest.time ?? parseBackupFileName(name)?.time.toISOString();
  const earlier = snapshots
    .filter(({ manifest }) => time === undefined || manifest.time < time)
    .toSorted((one, other) => (one.manifest.time < other.manifest.time ? 1 : -1))
    .find((each) => !('why' in linksOf(each)));
  throw refusalFailure({
    reason: 'increment-incomplete',
    what: `${name} is an incremental backup that cannot be restored`,
    why: 'why' in links ? links.why : undefined,
    next:
      earlier === undefined
        ? advise`list the snapshots: $ kubectl etcd snapshot list STORE`
        : `the newest earlier one that can be restored: ${userCommand`${earlier.name}`}, from ${earlier.manifest.time}`,
  });
}

/** How many remaining increments would become unrestorable if these entries were deleted. */
export function countOrphanedIncrementals({ entries }: Catalog, doomed: Catalog['entries']): number {
  const stay = entries.filter((each) => !doomed.includes(each));
  const [before, after] = [createBackupChainLookup(entries), createBackupChainLookup(stay)];
  return linksAmong(stay).filter((one) => !('why' in before(one)) && 'why' in after(one)).length;
}

function linksAmong(entries: Catalog['entries']): StoredBackupChainFile[] {
  return entries.flatMap(({ store, entry }) =>
    entry.kind === 'snapshot' ? [{ store, name: entry.name, manifest: entry.manifest }] : [],
  );
}
