import { SnapshotCompactor } from '../../core/backups/compact.ts';
import type { SnapshotExamination } from '../../core/backups/examine.ts';
import type { FetchRequest } from '../../core/backups/fetch-messages.ts';
import { fetchApi } from '../../core/api/routes/fetch.ts';
import { Failure, messageOf, formatFailureSummary } from '../../core/base/errors/failure.ts';
import { openFile } from '../../core/base/files/source.ts';
import type { ScannedRevision } from '../../core/data/keyspace/newest-first.ts';
import type { SortedKeys } from '../../core/data/keyspace/sorted-keys.ts';
import { once } from '../../core/base/async/once.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../connect/agent/connection.ts';
import { PrivateTempDirectory } from '../snapshot-files/private-folder.ts';
import { parseSnapshotLocation } from '../stores/location.ts';
import {
  type LocalSnapshot,
  type TrustedBackup,
  type SnapshotOptions,
  findTrustedBackup,
  downloadSnapshot,
  resolveLocalSnapshot,
} from '../snapshot-source/local-snapshot.ts';
import { type BackupOnNode, downloadBackupToNode, isUnusableBackupFailure } from './download-to-node.ts';
import { readSnapshotFacts } from '../snapshot-source/snapshot-facts.ts';

/** A snapshot whose pages were all checked where it is held: on a node if possible, or else on this machine. */
export interface HeldSnapshot {
  readonly facts: SnapshotExamination;
  readonly nodeCopy: BackupOnNode | undefined;
  /**
   * Returns the path of the plain file on this machine. If only a node has the backup, the first call downloads it to
   * this machine.
   */
  readonly localFile: () => Promise<string>;
}

/** A snapshot that a node is going to use. */
export interface CheckedSnapshot extends HeldSnapshot, AsyncDisposable {
  /** See `LocalSnapshot`. */
  readonly warnings: readonly string[];
  readonly moment?: LocalSnapshot['moment'];
  /**
   * Has the holder make a copy without history and free pages. Returns the snapshot itself without `mayCompact`, or if
   * a copy isn't worthwhile or can't be made.
   */
  readonly compact: () => Promise<HeldSnapshot>;
}

interface Options extends SnapshotOptions, Pick<FetchRequest, 'moreCopies' | 'mayCompact'> {
  /**
   * Picks the node that fetches a stored backup, or none.
   * @param via the node through which the store was reached. Others may not have the backup.
   */
  readonly chooseNode: (connection: ClusterConnection, via: string | undefined) => Promise<ClusterNodeInfo | undefined>;
  /** Collects the snapshot's etcd keys, if the snapshot is checked on this machine. */
  readonly keys?: SortedKeys;
}

/** Compacting many gigabytes takes minutes, and the session detects a dead agent without relying on this timeout. */
const compactTimeoutMs = 3_600_000;

/** @throws {Failure} any error from `resolveLocalSnapshot` or `examineSnapshot`. */
export async function checkSnapshot(snapshotRef: string, options: Options): Promise<CheckedSnapshot> {
  const location = parseSnapshotLocation(snapshotRef, options.flags.store);
  const { signal, terminal } = options.storeContext.context;
  await using cleanupOnError = new AsyncDisposableStack();
  const resources = cleanupOnError.use(new AsyncDisposableStack());
  const storedSnapshot =
    location.kind === 'stored' ? resources.use(await findTrustedBackup(location, options)) : undefined;
  const getLocalSnapshot = once(async () =>
    resources.use(
      await (storedSnapshot ? downloadSnapshot(storedSnapshot, options) : resolveLocalSnapshot(snapshotRef, options)),
    ),
  );
  const nodeCopy =
    storedSnapshot && 'manifest' in storedSnapshot
      ? resources.use(await tryDownloadToNode(storedSnapshot, options))
      : undefined;
  const examineHere = once(async () => await examineLocalSnapshot(await getLocalSnapshot(), resources, options));
  const { facts, isWorthCompacting } = nodeCopy ?? (await examineHere());
  const snapshot = { facts, nodeCopy, localFile: async () => (await getLocalSnapshot()).file };

  const compactHere = once(async () => await (await examineHere()).compact());
  const compact = once(async (): Promise<HeldSnapshot> => {
    if (!isWorthCompacting) return snapshot;
    options.progress.wait("leaving out the snapshot's history and free space");
    try {
      const copyFacts = await (nodeCopy === undefined
        ? compactHere().then((copy) => copy.facts)
        : nodeCopy.session.ask(fetchApi.compact.request({ query: { fetchedId: nodeCopy.fetchedId } }), {
            timeoutMs: compactTimeoutMs,
            signal,
          }));
      // If the node loses its copy, this machine makes the same one.
      return { facts: { ...facts, ...copyFacts }, nodeCopy, localFile: async () => (await compactHere()).file };
    } catch (error) {
      signal.throwIfAborted();
      // This is safe even if the file has changed, because the nodes accept only the bytes that were checked.
      terminal.note(`The nodes get the whole snapshot (${messageOf(error)})`);
      return snapshot;
    }
  });
  const localSnapshot = nodeCopy === undefined ? await getLocalSnapshot() : undefined;
  const warnings = localSnapshot?.warnings ?? [];
  const moment = storedSnapshot && 'manifest' in storedSnapshot ? storedSnapshot.moment : localSnapshot?.moment;
  cleanupOnError.move();
  return { ...snapshot, warnings, moment, compact, [Symbol.asyncDispose]: () => resources.disposeAsync() };
}

/** Checks a snapshot on this machine, and prepares to compact it. */
async function examineLocalSnapshot(snapshot: LocalSnapshot, resources: AsyncDisposableStack, options: Options) {
  const { signal } = options.storeContext.context;
  const compactor = new SnapshotCompactor();
  const mayCompact = options.mayCompact === true;
  const onRevision = mayCompact ? (revision: ScannedRevision) => compactor.add(revision) : undefined;
  const facts = await readSnapshotFacts(snapshot.file, { ...options, ...snapshot, onRevision, signal });
  // Open the file now, so that a later change is noticed.
  const source = resources.use(await openFile(snapshot.file));
  return {
    facts,
    isWorthCompacting: mayCompact && compactor.isWorthwhile(facts),
    compact: async () => {
      const file = resources.use(await PrivateTempDirectory.create(0)).file('compact.db');
      return { file, facts: await compactor.compact({ source, original: facts, file, signal }) };
    },
  };
}

async function tryDownloadToNode(backup: TrustedBackup, options: Options): Promise<BackupOnNode | undefined> {
  const { name, manifest, reference, store } = backup;
  const { signal, terminal } = options.storeContext.context;
  // Nodes read only the files that we wrote. Renamed files and those of other tools are checked on this machine.
  if (reference === undefined || manifest?.stored?.name !== name) return undefined;
  const connection = await options.storeContext.open();
  const node = await options.chooseNode(connection, store.viaNode);
  if (node === undefined || (store.node ?? node.name) !== node.name) return undefined;
  try {
    return await downloadBackupToNode({ ...backup, manifest, reference }, { ...options, connection, node, signal });
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure) || isUnusableBackupFailure(error)) throw await backup.explain(error);
    terminal.note(relayedTransferNote(node.name, error));
    return undefined;
  }
}

export function relayedTransferNote(node: string, failure: Failure): string {
  return `The backup goes through this machine, because ${node} cannot fetch it: ${formatFailureSummary(failure)}`;
}
