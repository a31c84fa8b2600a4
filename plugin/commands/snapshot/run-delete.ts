import { wrongUsage, advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  assertKeepsNewestVerified,
  deleteCatalogEntries,
  findSnapshotsByName,
  type Entry,
} from '../../backups/delete.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatSize } from '../../report/units.ts';
import type { DeleteFlags } from '../../snapshot-source/flags.ts';
import { isFromCopy } from '../../stores/catalog/latest.ts';
import { countOrphanedIncrementals } from '../../stores/catalog/links.ts';
import { buildSnapshotListRows } from '../../stores/catalog/list-rows.ts';
import { renderSnapshotList } from '../../stores/catalog/snapshot-list.ts';
import { readCatalog, tryGetClusterHistory } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../../stores/catalog/trust.ts';
import { hasPathSeparator, parseStoreLocation, withoutKindPrefix, type StoreLocation } from '../../stores/location.ts';
import { findStore, connectToStore } from '../../stores/store-connections.ts';

/** `snapshot delete`: deletes snapshots by name after confirmation, and protects the newest verified one. */
export async function runSnapshotDelete(
  options: CommandInput<ClusterAccessFlags & DeleteFlags & { readonly output?: string }> & {
    /** A store followed by snapshot names, or only the snapshot names. */
    readonly operands: readonly string[];
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { location, names } = parseStoreAndSnapshotNames(options.operands.map(withoutKindPrefix));
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const storeContext = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the store');
  const resolvedStore = await findStore(location, storeContext);
  await using stores = await connectToStore(resolvedStore, storeContext);
  progress.wait(`listing ${resolvedStore.title}`);
  const catalog = await readCatalog(stores, signal);
  const entriesToDelete = findSnapshotsByName(catalog, names, resolvedStore.title);
  const [signatureChecker, cluster] = await Promise.all([
    createSignatureChecker(storeContext),
    tryGetClusterHistory(storeContext),
  ]);
  if (flags.evenNewestVerified !== true) {
    assertKeepsNewestVerified(catalog, entriesToDelete, (manifest) => isFromCopy(manifest, cluster, signatureChecker));
  }
  const rows = buildSnapshotListRows(catalog, { cluster, trust: signatureChecker }, entriesToDelete);
  progress.end();
  const renderOptions = { format: 'table', nowMs: Date.now(), paint: terminal.notePaint } as const;
  terminal.note(`To be deleted from ${resolvedStore.title}:\n${renderSnapshotList(rows, renderOptions)}`);
  const orphanCount = countOrphanedIncrementals(catalog, entriesToDelete);
  if (orphanCount > 0) {
    terminal.note(
      `warning: ${orphanCount} ${orphanCount === 1 ? 'increment needs' : 'increments need'} them, and cannot be restored afterwards`,
    );
  }
  const loses = `the snapshots that are listed above (${entriesToDelete.length})`;
  await confirmDestructiveAction(flags, { terminal, cluster: (await storeContext.open()).cluster.name, loses, signal });
  const deletedNames = await deleteCatalogEntries(entriesToDelete, signal);
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { store: resolvedStore.config.url, deleted: deletedNames }, format);
  } else {
    terminal.print(
      `Deleted ${formatCount(deletedNames.length, 'snapshot')} from ${resolvedStore.title}${formatTotalSize(entriesToDelete)}.\n`,
    );
  }
  return exitCode.done;
}

/**
 * Splits the operands into a store and snapshot names. The user may omit the store if only one is defined. We can tell
 * because snapshot names contain a dot, and store names don't.
 * @throws {Failure} `wrong-usage`, exit code 2.
 */
export function parseStoreAndSnapshotNames(operands: readonly string[]): {
  readonly location: StoreLocation;
  readonly names: readonly string[];
} {
  const [firstOperand = '', ...otherOperands] = operands;
  if (!hasPathSeparator(firstOperand) && /^[^.].*\./.test(firstOperand)) {
    return { location: parseStoreLocation(undefined), names: operands };
  }
  if (otherOperands.length > 0) return { location: parseStoreLocation(firstOperand), names: otherOperands };
  throw wrongUsage('no snapshot was named', advise`list the names: $ kubectl etcd snapshot list ${firstOperand}`);
}

export function formatTotalSize(entries: readonly Entry[]): string {
  const sizeBytes = entries.reduce((sum, { entry }) => sum + (entry.sizeBytes ?? 0), 0);
  return sizeBytes === 0 ? '' : `, ${formatSize(sizeBytes)}`;
}
