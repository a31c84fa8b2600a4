import { stat } from 'node:fs/promises';
import { posix, resolve } from 'node:path';
import { catchFailure, exitCode, Failure, wrongUsage, type ExitCode } from '../../../core/base/errors/failure.ts';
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
import type { Catalog, ClusterSelector } from '../../stores/catalog/catalog.ts';
import {
  buildSnapshotListRows,
  newestFirst,
  rowWithoutManifest,
  type ListedSnapshot,
} from '../../stores/catalog/list-rows.ts';
import { renderOverview } from '../../stores/catalog/overview.ts';
import { findRestorableTimes, type RestorableTimes } from '../../stores/catalog/restorable-times.ts';
import { renderSnapshotList } from '../../stores/catalog/snapshot-list.ts';
import { tryGetClusterHistory, readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../../stores/catalog/trust.ts';
import { parseNodeLocation, parseStoreLocation, type NodeLocation } from '../../stores/location.ts';
import { findStore, connectToStore, StoreConnections, type StoreContext } from '../../stores/store-connections.ts';

type ListFlags = ClusterAccessFlags & {
  readonly allClusters?: boolean;
  readonly store?: string;
  readonly output?: string;
};

interface ListContext extends StoreContext {
  readonly flags: ListFlags;
  readonly progress: Progress;
}

interface Listing {
  readonly title: string;
  readonly url: string;
  readonly cluster: ClusterSelector;
  readonly restorable: readonly RestorableTimes[];
  readonly snapshots: readonly ListedSnapshot[];
  /** To be shown below the table. */
  readonly notes: readonly string[];
}

/** `snapshot list`: shows which times a store can restore, and its files, including unfinished and broken ones. */
export async function runSnapshotList(
  options: CommandInput<ListFlags> & { readonly store: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output);
  if (options.store !== undefined && flags.store !== undefined) {
    throw wrongUsage('the store is given twice', 'give it either as the argument or with --store');
  }
  const store = options.store ?? flags.store;
  using progress = new Progress(terminal, 'connecting to the store');
  const listContext = { flags, context, open: once(options.open), progress };
  const nodeLocation = parseNodeLocation(store ?? '');
  const listing = await (nodeLocation === undefined
    ? listStore(store, listContext)
    : listNodeFolder(nodeLocation, listContext));
  progress.end();
  const { title, url, cluster, restorable, snapshots, notes } = listing;
  const renderOptions = { format, nowMs: Date.now(), widthColumns: terminal.widthColumns, paint: terminal.paint };
  if (format === 'json' || format === 'yaml') printResult(terminal, { store: url, restorable, snapshots }, format);
  else if (format === 'name') terminal.print(renderSnapshotList(snapshots, renderOptions));
  else if (snapshots.length > 0) terminal.print(renderOverview(listing, renderOptions));
  else terminal.note(`${title} has no snapshots${cluster === undefined ? '' : ` of ${cluster.name}`}.`);
  for (const note of [...(format === 'table' ? explainTable(snapshots) : []), ...notes]) terminal.note(note);
  return exitCode.done;
}

/** The reasons why snapshots are broken don't fit in a column. One missing file can break hundreds of increments. */
function explainTable(snapshots: readonly ListedSnapshot[]): string[] {
  const brokenByProblem = Map.groupBy(
    snapshots.filter(({ state }) => state === 'broken'),
    ({ problem }) => problem,
  );
  const hasChains = snapshots.some(({ state, increment }) => state === 'complete' && increment !== null);
  return [
    ...[...brokenByProblem].map(
      ([problem, [first, ...others]]) =>
        `${first?.name}${others.length === 0 ? '' : ` and ${others.length} more`}: ${problem}`,
    ),
    ...(hasChains
      ? ['Each name restores only its full backup. For a later state, use latest@TIME. -o wide lists every file.']
      : []),
  ];
}

async function listStore(store: string | undefined, listContext: ListContext): Promise<Listing> {
  const { context, progress } = listContext;
  const { terminal, signal } = context;
  const isFile = store !== undefined && !storeNamePattern.test(store) && (await isFileAt(store));
  const resolvedStore = await findStore(parseStoreLocation(isFile ? resolve(store) : store), listContext).catch(
    async (error: unknown) => {
      // Fall back to a local folder of that name, but only after the lookup as a store name has failed.
      const stats = await stat(store ?? '').catch(() => undefined);
      if (signal.aborted || stats?.isDirectory() !== true) throw error;
      terminal.note(`Listing the folder ${store}, because no store of that name could be reached`);
      return await findStore(parseStoreLocation(resolve(store ?? '')), listContext);
    },
  );
  await using stores = isFile ? undefined : await connectToStore(resolvedStore, listContext);
  progress.wait(`listing ${resolvedStore.title}`);
  const catalog = stores === undefined ? emptyCatalog : await readCatalog(stores, signal);
  const own = await describeCatalog(catalog, listContext);
  const url = parseStoreUrl(resolvedStore.config.url);
  const path = url.kind === 'file' ? url.directory : undefined;
  const foreignBackups = await listForeignBackups(
    { catalog, path, all: stores?.all ?? [] },
    { progress, terminal, signal },
  );
  for (const [node, { message }] of catalog.failuresByNode) terminal.doubt(`${node} is not listed: ${message}`);
  const snapshots = withForeignBackupRows(own.snapshots, foreignBackups);
  return { ...own, title: resolvedStore.title, url: resolvedStore.config.url, snapshots };
}

/** Lists what one node has in a folder: our own backups by their manifests, and others by their contents. */
async function listNodeFolder({ node, path }: NodeLocation, listContext: ListContext): Promise<Listing> {
  const { context, progress } = listContext;
  const { terminal, signal } = context;
  const { backups, notListed = 0 } = await surveyOnNode(
    { node, path },
    { storeContext: listContext, flags: {}, progress, signal, doubtChoice: (text) => terminal.doubt(text) },
  );
  await using folders = await connectToStore(
    await findStore({ kind: 'url', url: `node://${path}` }, listContext),
    listContext,
  );
  const folder = new StoreConnections(
    folders.all.filter((store) => store.node === node),
    { definition: undefined },
  );
  // The path may be an archive or a data directory, or a folder that the agent doesn't accept as a store.
  const catalog = await catchFailure(readCatalog(folder, signal));
  signal.throwIfAborted();
  const own = await describeCatalog(catalog instanceof Failure ? emptyCatalog : catalog, listContext);
  const urlOf = (file: string) => formatNodeFileUrl(node, posix.resolve(path, file));
  const ownNames = new Set(
    (catalog instanceof Failure ? [] : catalog.entries).flatMap(({ entry }) =>
      entry.kind === 'foreign' ? [] : urlOf(entry.name),
    ),
  );
  const ownRows = own.snapshots
    .filter(({ state }) => state !== 'foreign')
    .map(({ name, increment, ...row }) => ({
      name: urlOf(name),
      ...row,
      node: null,
      increment: increment && {
        after: increment.after && urlOf(increment.after),
        base: increment.base && urlOf(increment.base),
      },
    }));
  const foreignBackups = backups
    .map((backup) => ({ ...backup, path: urlOf(backup.path) }))
    .filter((backup) => !ownNames.has(backup.path));
  const url = formatNodeFileUrl(node, path);
  const notes = [...own.notes, ...(notListed > 0 ? [`and up to ${notListed} older ones`] : [])];
  return { ...own, title: url, url, snapshots: withForeignBackupRows(ownRows, foreignBackups), notes };
}

const emptyCatalog: Catalog = { entries: [], failuresByNode: new Map() };

async function describeCatalog(catalog: Catalog, listContext: ListContext): Promise<Omit<Listing, 'title' | 'url'>> {
  const needsCluster = listContext.flags.allClusters !== true && catalog !== emptyCatalog;
  const cluster = needsCluster ? await tryGetClusterHistory(listContext) : undefined;
  const options = { cluster, trust: await createSignatureChecker(listContext) };
  const snapshots = buildSnapshotListRows(catalog, options);
  const otherCount = catalog.entries.length - snapshots.length;
  const notes = otherCount > 0 ? [`and ${otherCount} from other clusters: --all-clusters`] : [];
  return { cluster, restorable: findRestorableTimes(catalog, options), snapshots, notes };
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
