import { stat } from 'node:fs/promises';
import { resolve } from 'node:path';
import { exitCode, type ExitCode } from '../../../core/errors/failure.ts';
import { once } from '../../../core/async/once.ts';
import { formatNodeFileUrl } from '../../../core/protocol/found-backups.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { storeNamePattern } from '../../../core/store/store-name.ts';
import { backupName, describeBackup } from '../../../core/survey/describe.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { surveyOnNode } from '../../snapshot-source/choose/from-node.ts';
import { listForeignBackups } from '../../snapshot-source/choose/list-foreign.ts';
import type { Catalog, ClusterSelector } from '../../stores/catalog/catalog.ts';
import { belongsToCluster, isFromCopy, withAncestorsIn } from '../../stores/catalog/latest.ts';
import { createBackupChainLookup, type BackupChainLookup } from '../../stores/catalog/links.ts';
import { renderSnapshotList, type ListedSnapshot } from '../../stores/catalog/snapshot-list.ts';
import { tryGetClusterHistory, readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker, type SignatureChecker } from '../../stores/catalog/trust.ts';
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
  const nodeLocation = parseNodeLocation(options.store ?? '');
  if (nodeLocation !== undefined) {
    const warn = (text: string) => terminal.note(`warning: ${text}`);
    const { backups, notListed: omittedCount = 0 } = await surveyOnNode(nodeLocation, {
      storeContext,
      flags: {},
      progress,
      signal,
      warn,
    });
    progress.end();
    const toNodeUrl = (path: string) => formatNodeFileUrl(nodeLocation.node, path);
    const backupsWithUrls = backups.map((backup) => ({ ...backup, path: toNodeUrl(backup.path) }));
    if (backups.length === 0) {
      terminal.note(`${toNodeUrl(nodeLocation.path)} is not a folder of backups, or its agent is too old to tell.`);
    }
    terminal.print(
      renderSnapshotList(withForeignBackupRows([], backupsWithUrls), toNodeUrl(nodeLocation.path), renderOptions),
    );
    if (omittedCount > 0) terminal.note(`and ${omittedCount} older ones`);
    return exitCode.done;
  }
  const isFile =
    options.store !== undefined && !storeNamePattern.test(options.store) && (await isRegularFile(options.store));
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
  } else terminal.print(renderSnapshotList(snapshots, resolvedStore.config.url, renderOptions));
  // Explain below the table why snapshots are broken, because the reasons don't fit in a column. One missing file can
  // break hundreds of increments, so print each reason once.
  if (format === 'table') {
    for (const [problem, [firstSnapshot, ...otherSnapshots]] of Map.groupBy(
      snapshots.filter(isBroken),
      (snapshot) => snapshot.problem,
    )) {
      terminal.note(
        `warning: ${firstSnapshot?.name}${otherSnapshots.length === 0 ? '' : ` and ${otherSnapshots.length} more`}: ${problem}`,
      );
    }
  }
  const otherClusterCount = catalog.entries.length - rows.length;
  if (otherClusterCount > 0) terminal.note(`and ${otherClusterCount} from other clusters: --all-clusters`);
  for (const [node, { message }] of catalog.failuresByNode) terminal.note(`warning: ${node} is not listed: ${message}`);
  return catalog.failuresByNode.size === 0 ? exitCode.done : exitCode.degraded;
}

/**
 * Builds the rows, newest first. Omits other clusters' snapshots, but keeps entries without a manifest, whose cluster
 * is unknown.
 * @param selection if given, builds rows for exactly these entries. Their state is still computed from the whole
 * catalog.
 */
export function buildSnapshotListRows(
  { entries }: Catalog,
  { cluster, trust: signatureChecker }: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker },
  selection?: Catalog['entries'],
): ListedSnapshot[] {
  const shownEntries =
    selection ??
    entries.filter(
      ({ entry }) => entry.kind !== 'snapshot' || cluster === undefined || belongsToCluster(entry.manifest, cluster),
    );
  const linksOf = createBackupChainLookup(entries);
  const clusterWithAncestors = withAncestorsIn(entries, { cluster, trust: signatureChecker });
  const snapshots = shownEntries.map((entry) =>
    toListedSnapshot(entry, { cluster: clusterWithAncestors, trust: signatureChecker, linksOf }),
  );
  return snapshots.sort(newestFirst);
}

function newestFirst(first: ListedSnapshot, second: ListedSnapshot): number {
  return compareStrings(second.time ?? '', first.time ?? '') || compareStrings(first.name, second.name);
}

async function isRegularFile(path: string): Promise<boolean> {
  return (await stat(path).catch(() => undefined))?.isFile() === true;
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

function compareStrings(first: string, second: string): number {
  if (first === second) return 0;
  return first < second ? -1 : 1;
}

function toListedSnapshot(
  { store, entry, nodes = [] }: Catalog['entries'][number],
  {
    cluster,
    trust: signatureChecker,
    linksOf,
  }: { readonly cluster: ClusterSelector; readonly trust: SignatureChecker; readonly linksOf: BackupChainLookup },
): ListedSnapshot {
  const { name } = entry;
  const nodeNames = nodes.length === 0 ? null : nodes.join(',');
  if (entry.kind !== 'snapshot') return rowWithoutManifest(entry, nodeNames);
  const { manifest, sizeBytes } = entry;
  const { increment } = manifest;
  const links = increment === undefined ? [] : linksOf({ store, name, manifest });
  const problem = 'why' in links ? links.why : null;
  return {
    name,
    node: nodeNames,
    time: manifest.time,
    sizeBytes,
    state: chainStateOf(links),
    ...(entry.archiveTier !== undefined && { archiveTier: entry.archiveTier }),
    problem,
    increment:
      increment === undefined
        ? null
        : { after: increment.after?.name ?? null, base: 'why' in links ? null : (links[0]?.name ?? null) },
    plainBytes: manifest.sizeBytes,
    revision: manifest.revision,
    keys: manifest.keys ?? null,
    etcdVersion: manifest.etcdVersion,
    cluster: { name: manifest.cluster.name, uid: manifest.cluster.uid ?? null },
    takenFrom: manifest.node,
    compress: manifest.stored?.compress ?? null,
    encryptTo: manifest.stored?.encryptTo ?? [],
    schedule: manifest.schedule?.name ?? null,
    verified: problem === null ? (manifest.verified ?? null) : null,
    unconfirmed: 'unconfirmed' in manifest.confirmed ? manifest.confirmed.unconfirmed : null,
    signature: signatureChecker.check(manifest),
    timeline: manifest.lineage?.timeline ?? null,
    fromCopy: isFromCopy(manifest, cluster, signatureChecker),
  };
}

function chainStateOf(links: ReturnType<BackupChainLookup>): ListedSnapshot['state'] {
  if (!('why' in links)) return 'complete';
  // An increment's missing base may still be uploading.
  return links.file === undefined ? 'unfinished' : 'broken';
}

type NonSnapshotEntry = Exclude<Catalog['entries'][number]['entry'], { kind: 'snapshot' }>;

function entryStateOf(entry: NonSnapshotEntry): ListedSnapshot['state'] {
  if (entry.kind === 'foreign') return 'foreign';
  if (entry.isArchived === true) return 'archived';
  // A file without a manifest may still be uploading. The manifest is written last, so any other mismatch is damage.
  return entry.lacksManifest === true ? 'unfinished' : 'broken';
}

function rowWithoutManifest(entry: NonSnapshotEntry, node: string | null): ListedSnapshot {
  return {
    name: entry.name,
    node,
    problem: entry.why,
    time: entry.modifiedAt ?? null,
    sizeBytes: entry.sizeBytes ?? null,
    state: entryStateOf(entry),
    plainBytes: null,
    revision: null,
    keys: null,
    etcdVersion: null,
    cluster: null,
    takenFrom: null,
    compress: null,
    encryptTo: [],
    schedule: null,
    increment: null,
    verified: null,
    unconfirmed: null,
    signature: { verdict: 'unsigned', by: null, why: null },
  };
}
