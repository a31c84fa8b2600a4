import type { HistorySearchRequest } from '../../../core/backups/fetch-messages.ts';
import type { StoreReference } from '../../../core/backups/store-messages.ts';
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import { fetchApi } from '../../../core/api/routes/fetch.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { parseJsonLines } from '../../../core/base/protocol/json-lines.ts';
import type { DecryptionKeys } from '../../../core/backups/seal/unseal.ts';
import { decodeHistoryItem, type HistoryItem } from '../../../core/data/snapshot/history/changes.ts';
import { chainReadFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import { getNodeByName, openSession } from '../../connect/agent/connection.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import type { StoreConnections, StoreContext } from '../../stores/store-connections.ts';
import type { StoreConnection } from '../../stores/store-connection.ts';
import { relayedTransferNote } from '../../transfer/checked-snapshot.ts';
import { isUnusableBackupFailure, decryptBackupFileKeys } from '../../transfer/download-to-node.ts';

/** Searches large backups on the nodes, so that only the results are sent to this machine. */
export class RemoteBackupSearch {
  readonly #input: StoreContext;
  readonly #defaultNode: string;
  /** The stores that a node may be able to read. */
  readonly #storeReferences = new Map<StoreConnection, StoreReference>();

  constructor(input: StoreContext, defaultNode: string) {
    this.#input = input;
    this.#defaultNode = defaultNode;
  }

  add({ all, downloadReference: reference }: StoreConnections): void {
    if (reference !== undefined) for (const store of all) this.#storeReferences.set(store, reference);
  }

  /**
   * Searches a backup on a node, and yields the same items as `selectChanges`.
   * @returns false if the node can't search the backup. Nothing has been yielded then, and the caller must fetch the
   * backup itself.
   */
  async *search(
    backup: StoredBackupChainFile,
    {
      identities,
      query,
      awaited: awaitedKeys,
    }: {
      readonly identities: DecryptionKeys;
      readonly query: HistorySearchRequest['query'];
      readonly awaited: Set<string>;
    },
  ): AsyncGenerator<HistoryItem, boolean, undefined> {
    const { signal, terminal } = this.#input.context;
    const storeReference = this.#storeReferences.get(backup.store);
    if (storeReference === undefined) return false;
    const node = backup.store.viaNode ?? this.#defaultNode;
    let hasYielded = false;
    try {
      const connection = await this.#input.open();
      using session = await openSession(connection, getNodeByName(connection, node), signal);
      const links = await decryptBackupFileKeys([backup], { session, store: storeReference, identities, signal });
      const body: BodyOf<typeof fetchApi.search> = {
        store: storeReference,
        links,
        manifest: backup.manifest,
        query,
        awaited: [...awaitedKeys],
      };
      const { bytes } = await session.stream(fetchApi.search.request({ body }), signal);
      const remainingKeys: string[] = [];
      for await (const line of parseJsonLines(bytes, fetchApi.search.lines, { what: 'the history', node })) {
        if ('failure' in line) throw chainReadFailure(backup.name, failureFromRecord(line.failure, node));
        if ('awaited' in line) {
          remainingKeys.push(line.awaited);
          continue;
        }
        if ('span' in line) {
          awaitedKeys.clear();
          for (const key of remainingKeys) awaitedKeys.add(key);
        }
        hasYielded = true;
        yield decodeHistoryItem(line);
      }
      return true;
    } catch (error) {
      signal.throwIfAborted();
      if (hasYielded || !(error instanceof Failure) || isUnusableBackupFailure(error)) throw error;
      this.#storeReferences.delete(backup.store);
      terminal.note(relayedTransferNote(node, error));
      return false;
    }
  }
}
