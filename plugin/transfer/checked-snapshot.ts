import type { ExamineOptions, SnapshotExamination } from '../../core/backup/examine.ts';
import { Failure, formatFailureSummary } from '../../core/errors/failure.ts';
import type { SortedKeys } from '../../core/keyspace/sorted-keys.ts';
import { once } from '../../core/async/once.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../connect/agent/connection.ts';
import { parseSnapshotLocation } from '../stores/location.ts';
import {
  type TrustedBackup,
  type SnapshotOptions,
  findTrustedBackup,
  downloadSnapshot,
  resolveLocalSnapshot,
} from '../snapshot-source/local-snapshot.ts';
import { type BackupOnNode, downloadBackupToNode, isUnusableBackupFailure } from './download-to-node.ts';
import { readSnapshotFacts } from '../snapshot-source/snapshot-facts.ts';

/** A snapshot that a node is going to use, with every page checked: on a node if possible, or else on this machine. */
export interface CheckedSnapshot extends AsyncDisposable {
  readonly facts: SnapshotExamination;
  readonly nodeCopy: BackupOnNode | undefined;
  /** See `LocalSnapshot`. */
  readonly warnings: readonly string[];
  /**
   * Returns the path of the plain file on this machine. If only a node has the backup, the first call downloads it to
   * this machine.
   */
  readonly localFile: () => Promise<string>;
}

interface Options extends SnapshotOptions {
  /**
   * Picks the node that fetches a stored backup, or none.
   * @param via the node through which the store was reached. Others may not have the backup.
   */
  readonly chooseNode: (connection: ClusterConnection, via: string | undefined) => Promise<ClusterNodeInfo | undefined>;
  /** See `fetchRequest`. */
  readonly moreCopies: number;
  /** Collects the snapshot's etcd keys, if the snapshot is checked on this machine. */
  readonly keys?: SortedKeys;
  /** Called only if the snapshot is checked on this machine. */
  readonly onRevision?: ExamineOptions['onRevision'];
}

/** @throws {Failure} any error from `resolveLocalSnapshot` or `examineSnapshot`. */
export async function checkSnapshot(snapshotRef: string, options: Options): Promise<CheckedSnapshot> {
  const location = parseSnapshotLocation(snapshotRef, options.flags.store);
  const { signal } = options.storeContext.context;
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
  const examineLocally = async () => {
    const localSnapshot = await getLocalSnapshot();
    return await readSnapshotFacts(localSnapshot.file, { ...options, ...localSnapshot, signal });
  };
  const facts = nodeCopy === undefined ? await examineLocally() : nodeCopy.facts;
  cleanupOnError.move();
  return {
    facts,
    nodeCopy,
    warnings: (nodeCopy === undefined ? (await getLocalSnapshot()).warnings : undefined) ?? [],
    localFile: async () => (await getLocalSnapshot()).file,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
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
  const why = failure.reason === 'unknown-request' ? 'its agent is too old' : formatFailureSummary(failure);
  return `The backup goes through this machine, because ${node} cannot fetch it: ${why}`;
}
