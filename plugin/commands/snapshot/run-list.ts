import { stat } from 'node:fs/promises';
import { resolve } from 'node:path';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { isFileAt } from '../../../core/base/files/file-kind.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import { parseStoreUrl } from '../../../core/backups/store/parse-store-url.ts';
import { storeNamePattern } from '../../../core/backups/store/store-name.ts';
import { backupName, describeBackup } from '../../../core/backups/survey/describe.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { parseOutputFormat, printResult } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { surveyOnNode } from '../../snapshot-source/choose/from-node.ts';
import { listForeignBackups } from '../../snapshot-source/choose/list-foreign.ts';
import type { Catalog } from '../../stores/catalog/catalog.ts';
import {
  buildSnapshotListRows,
  newestFirst,
  rowWithoutManifest,
  type ListedSnapshot,
} from '../../stores/catalog/list-rows.ts';
import { renderSnapshotList } from '../../stores/catalog/snapshot-list.ts';
import { tryGetClusterHistory, readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../../stores/catalog/trust.ts';
import { parseNodeLocation, parseStoreLocation } from '../../stores/location.ts';
import { findStore, connectToStore } from '../../stores/store-connections.ts';

/** `snapshot list`: lists a store, newest first, including unfinished and broken entries. */
export async function runSnapshotList(
  options: CommandInput<ClusterAccessFlags & { readonly allClusters?: boolean; readonly output?: string }> & {
    readonly store: string | undefined;
  },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output);
  const storeContext = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the store');
  const renderOptions = { format, nowMs: Date.now(), widthColumns: terminal.widthColumns, paint: terminal.paint };
  const print = (store: string, snapshots: readonly ListedSnapshot[]) =>
    format === 'json' || format === 'yaml'
      ? printResult(terminal, { store, snapshots }, format)
      : terminal.print(renderSnapshotList(snapshots, renderOptions));
  const nodeLocation = parseNodeLocation(options.store ?? '');
  if (nodeLocation !== undefined) {
    const { backups, notListed: omittedCount = 0 } = await surveyOnNode(nodeLocation, {
      storeContext,
      flags: {},
      progress,
      signal,
      doubtChoice: (text) => terminal.doubt(text),
    });
    progress.end();
    const toNodeUrl = (path: string) => formatNodeFileUrl(nodeLocation.node, path);
    const backupsWithUrls = backups.map((backup) => ({ ...backup, path: toNodeUrl(backup.path) }));
    if (backups.length === 0) {
      terminal.note(`${toNodeUrl(nodeLocation.path)} is not a folder of backups.`);
    }
    print(toNodeUrl(nodeLocation.path), withForeignBackupRows([], backupsWithUrls));
    if (omittedCount > 0) terminal.note(`and ${omittedCount} older ones`);
    return exitCode.done;
  }
  const isFile =
    options.store !== undefined && !storeNamePattern.test(options.store) && (await isFileAt(options.store));
  const resolvedStore = await findStore(
    parseStoreLocation(isFile ? resolve(options.store) : options.store),
    storeContext,
  ).catch(async (error: unknown) => {
    // Fall back to a local folder of that name, but only after the lookup as a store name has failed.
    const stats = await stat(options.store ?? '').catch(() => undefined);
    if (signal.aborted || stats?.isDirectory() !== true) throw error;
    terminal.note(`Listing the folder ${options.store}, because no store of that name could be reached`);
    return await findStore(parseStoreLocation(resolve(options.store ?? '')), storeContext);
  });
  await using stores = isFile ? undefined : await connectToStore(resolvedStore, storeContext);
  progress.wait(`listing ${resolvedStore.title}`);
  const catalog: Catalog =
    stores === undefined ? { entries: [], failuresByNode: new Map() } : await readCatalog(stores, signal);
  const cluster = flags.allClusters === true || isFile ? undefined : await tryGetClusterHistory(storeContext);
  const rows = buildSnapshotListRows(catalog, { cluster, trust: await createSignatureChecker(storeContext) });
  const url = parseStoreUrl(resolvedStore.config.url);
  const path = url.kind === 'file' ? url.directory : undefined;
  const snapshots = withForeignBackupRows(
    rows,
    await listForeignBackups({ catalog, path, all: stores?.all ?? [] }, { progress, terminal, signal }),
  );
  progress.end();
  if (snapshots.length === 0 && (format === 'table' || format === 'wide')) {
    terminal.note(`${resolvedStore.title} has no snapshots${cluster === undefined ? '' : ` of ${cluster.name}`}.`);
  } else print(resolvedStore.config.url, snapshots);
  // Explain below the table why snapshots are broken, because the reasons don't fit in a column. One missing file can
  // break hundreds of increments, so print each reason once.
  if (format === 'table') {
    for (const [problem, [firstSnapshot, ...otherSnapshots]] of Map.groupBy(
      snapshots.filter(isBroken),
      (snapshot) => snapshot.problem,
    )) {
      terminal.note(
        `${firstSnapshot?.name}${otherSnapshots.length === 0 ? '' : ` and ${otherSnapshots.length} more`}: ${problem}`,
      );
    }
  }
  const otherClusterCount = catalog.entries.length - rows.length;
  if (otherClusterCount > 0) terminal.note(`and ${otherClusterCount} from other clusters: --all-clusters`);
  for (const [node, { message }] of catalog.failuresByNode) terminal.doubt(`${node} is not listed: ${message}`);
  return exitCode.done;
}

/** Adds a row for each backup found inside another tool's file, and removes the row for the file itself. */
function withForeignBackupRows(
  rows: readonly ListedSnapshot[],
  backups: Awaited<ReturnType<typeof listForeignBackups>>,
): ListedSnapshot[] {
  const remainingRows = new Set(rows);
  const rowsByName = Map.groupBy(rows, ({ name }) => name);
  const backupRows = backups.map((backup): ListedSnapshot => {
    const { path, node, identity, verdict, sizeBytes, modifiedAt, notApplied } = backup;
    const row = rowsByName
      .get(path)
      ?.find((snapshot) => node === undefined || snapshot.node?.split(',').includes(node));
    if (row !== undefined) remainingRows.delete(row);
    const explanation =
      identity === undefined
        ? describeBackup(backup)
        : (notApplied ?? row?.problem ?? 'it was identified by its contents');
    return {
      ...rowWithoutManifest(
        { kind: 'foreign', name: backupName(backup), sizeBytes, why: explanation },
        row?.node ?? null,
      ),
      time: identity?.takenAt ?? modifiedAt,
      revision: identity?.revision ?? null,
      contents: {
        holds: identity?.contents ?? (verdict.state === 'damaged' ? 'damaged' : 'unknown'),
        clusterUid: identity?.clusterUid ?? null,
        takenAt: identity?.takenAt ?? null,
      },
    };
  });
  return [...remainingRows, ...backupRows].sort(newestFirst);
}

function isBroken({ state }: ListedSnapshot): boolean {
  return state === 'broken';
}
