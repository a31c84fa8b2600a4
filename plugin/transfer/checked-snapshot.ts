import type { SnapshotExamination } from '../../core/backup/examine.ts';
import { Failure, formatFailureSummary } from '../../core/failure.ts';
import type { SortedKeys } from '../../core/keyspace/sorted-keys.ts';
import { once } from '../../core/once.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../connect/agent/connection.ts';
import { parseSnapshotLocation } from '../stores/place.ts';
import {
  type TrustedBackup,
  type SnapshotOptions,
  findTrustedBackup,
  downloadSnapshot,
  resolveLocalSnapshot,
} from '../snapshot-source/local-snapshot.ts';
import { type BackupOnNode, downloadBackupToNode, isUnusableBackupFailure } from './on-node.ts';
import { readSnapshotFacts } from '../snapshot-source/snapshot-facts.ts';

/** A snapshot that a node is going to use, with every page checked: on a node if possible, or else on this machine. */
export interface CheckedSnapshot extends AsyncDisposable {
  readonly facts: SnapshotExamination;
  readonly onNode: BackupOnNode | undefined;
  /** See `LocalSnapshot`. */
  readonly warnings: readonly string[];
  /** The path of the plain file on this machine. If a node has the backup, the first call fetches it here too. */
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
  /** Receives the keys if the snapshot is checked on this machine. */
  readonly keys?: SortedKeys;
}

/** @throws {Failure} as `resolveLocalSnapshot` and `examineSnapshot`. */
export async function checkSnapshot(given: string, options: Options): Promise<CheckedSnapshot> {
  const place = parseSnapshotLocation(given, options.flags.store);
  const { signal } = options.parts.context;
  await using unlessDone = new AsyncDisposableStack();
  const kept = unlessDone.use(new AsyncDisposableStack());
  const stored = place.kind === 'stored' ? kept.use(await findTrustedBackup(place, options)) : undefined;
  const local = once(async () =>
    kept.use(await (stored ? downloadSnapshot(stored, options) : resolveLocalSnapshot(given, options))),
  );
  const onNode = stored && 'manifest' in stored ? kept.use(await tryOnNode(stored, options)) : undefined;
  const examineHere = async () => {
    const plain = await local();
    return await readSnapshotFacts(plain.file, { ...options, ...plain, signal });
  };
  const facts = onNode === undefined ? await examineHere() : onNode.facts;
  unlessDone.move();
  return {
    facts,
    onNode,
    warnings: (onNode === undefined ? (await local()).warnings : undefined) ?? [],
    localFile: async () => (await local()).file,
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  };
}

async function tryOnNode(backup: TrustedBackup, options: Options): Promise<BackupOnNode | undefined> {
  const { name, manifest, choice, store } = backup;
  const { signal, terminal } = options.parts.context;
  // Nodes read only the files that we wrote. Renamed files and those of other tools are judged here.
  if (choice === undefined || manifest?.stored?.name !== name) return undefined;
  const connection = await options.parts.open();
  const node = await options.chooseNode(connection, store.via);
  if (node === undefined || (store.node ?? node.name) !== node.name) return undefined;
  try {
    return await downloadBackupToNode({ ...backup, manifest, choice }, { ...options, connection, node, signal });
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure) || isUnusableBackupFailure(thrown)) throw await backup.explain(thrown);
    terminal.note(relayedTransferNote(node.name, thrown));
    return undefined;
  }
}

export function relayedTransferNote(node: string, failure: Failure): string {
  const why = failure.reason === 'unknown-request' ? 'its agent is too old' : formatFailureSummary(failure);
  return `The backup goes through this machine, because ${node} cannot fetch it: ${why}`;
}
