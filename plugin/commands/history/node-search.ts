import { type HistorySearchRequest, fetchPath, searchResultLine } from '../../../core/backup/fetch-messages.ts';
import type { StoreReference } from '../../../core/backup/store-messages.ts';
import { Failure } from '../../../core/failure.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { parseJsonLines } from '../../../core/protocol/json-lines.ts';
import type { DecryptionKeys } from '../../../core/seal/unseal.ts';
import { decodeHistoryItem, type HistoryItem } from '../../../core/snapshot/history/changes.ts';
import { chainReadFailure } from '../../../core/unpack/unreadable-link.ts';
import { getNodeByName, openSession } from '../../connect/agent/connection.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import type { StoreConnections, StoreContext } from '../../stores/store-connections.ts';
import type { StoreConnection } from '../../stores/store-connection.ts';
import { relayedTransferNote } from '../../transfer/checked-snapshot.ts';
import { isUnusableBackupFailure, decryptBackupFileKeys } from '../../transfer/on-node.ts';

/** Has nodes search large backups, so that only the findings travel to this machine. */
export class RemoteBackupSearch {
  readonly #input: StoreContext;
  readonly #usualNode: string;
  /** The stores that a node may be able to read. */
  readonly #choices = new Map<StoreConnection, StoreReference>();

  constructor(input: StoreContext, usualNode: string) {
    this.#input = input;
    this.#usualNode = usualNode;
  }

  add({ all, choice }: StoreConnections): void {
    if (choice !== undefined) for (const store of all) this.#choices.set(store, choice);
  }

  /** Like `selectChanges`. @returns false, having yielded nothing, if this machine has to fetch the backup. */
  async *search(
    link: StoredBackupChainFile,
    {
      identities,
      query,
      awaited,
    }: {
      readonly identities: DecryptionKeys;
      readonly query: HistorySearchRequest['query'];
      readonly awaited: Set<string>;
    },
  ): AsyncGenerator<HistoryItem, boolean, undefined> {
    const { signal, terminal } = this.#input.context;
    const store = this.#choices.get(link.store);
    if (store === undefined) return false;
    const node = link.store.via ?? this.#usualNode;
    let hasYielded = false;
    try {
      const connection = await this.#input.open();
      using session = await openSession(connection, getNodeByName(connection, node), signal);
      const links = await decryptBackupFileKeys([link], { session, store, identities, signal });
      const json = { store, links, manifest: link.manifest, query, awaited: [...awaited] };
      const { bytes } = await session.stream(fetchPath.search, signal, { method: 'POST', json });
      const stillAwaited: string[] = [];
      for await (const line of parseJsonLines(bytes, searchResultLine, { what: 'the history', node })) {
        if ('failure' in line) throw chainReadFailure(link.name, failureFromRecord(line.failure, node));
        if ('awaited' in line) {
          stillAwaited.push(line.awaited);
          continue;
        }
        if ('span' in line) {
          awaited.clear();
          for (const key of stillAwaited) awaited.add(key);
        }
        hasYielded = true;
        yield decodeHistoryItem(line);
      }
      return true;
    } catch (thrown) {
      signal.throwIfAborted();
      if (hasYielded || !(thrown instanceof Failure) || isUnusableBackupFailure(thrown)) throw thrown;
      this.#choices.delete(link.store);
      terminal.note(relayedTransferNote(node, thrown));
      return false;
    }
  }
}
