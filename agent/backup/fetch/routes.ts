import { once } from 'node:events';
import { readChangesFromIndex } from '../../../core/backup/backup-index.ts';
import {
  type FetchProgress,
  compareBackupRequest,
  fetchPath,
  fetchRequest,
  ageHeadersRequest,
  historySearchRequest,
  stageBackupRequest,
  type HistorySearchRequest,
} from '../../../core/backup/fetch-messages.ts';
import { compareSnapshot } from '../../../core/compare/compare-snapshot.ts';
import { openDatabase } from '../../../core/database/open-database.ts';
import { Failure } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import type { SortedKeys } from '../../../core/keyspace/sorted-keys.ts';
import { allSteps } from '../../../core/operation/plan.ts';
import { failureToRecord } from '../../../core/protocol/failure-record.ts';
import { KeyRecordWriter, readKeyStream } from '../../../core/protocol/key-records.ts';
import type { EncodedBackupFile } from '../../../core/seal/open-appendix.ts';
import { openDatabaseChanges, incrementalRevisionSpan } from '../../../core/snapshot/history/database-changes.ts';
import { selectChanges } from '../../../core/snapshot/history/select.ts';
import { skipIncrementalHeader } from '../../../core/snapshot/increment/join.ts';
import { UnreadableChainFileFailure } from '../../../core/unpack/unreadable-link.ts';
import type { NodeOperationService } from '../../operation/operations.ts';
import { alreadyClosedRefusal } from '../../operation/store.ts';
import { type Routes, jsonLinesReply } from '../../serve/server.ts';
import { encodeKeyStream } from '../../serve/stream-replies.ts';
import { selectEtcdFromQuery, listAllKeys } from '../../setups/local-etcd.ts';
import type { BackupService } from '../backups.ts';
import { eventStreamReply } from '../event-stream.ts';
import { readAgeHeaders, downloadBackup, withDecodedFileKey } from './download.ts';
import type { FetchedBackupCache } from './fetched-backups.ts';

const progressEveryMs = 100;

/** Routes that work on a stored backup here, so that it need not travel to the user's machine and back. */
export function backupFetchRoutes(
  fetched: FetchedBackupCache,
  backups: BackupService,
  operations: NodeOperationService,
): Routes {
  const { node, stores } = backups;
  return {
    [`POST ${fetchPath.headers}`]: async (asked) => {
      const { store, names } = await asked.json(ageHeadersRequest);
      await using opened = await stores.open(store, asked.signal);
      return { json: { headers: await readAgeHeaders(opened.store, names, asked.signal) } };
    },

    [`POST ${fetchPath.fetch}`]: async (asked) => {
      const request = await asked.json(fetchRequest);
      return eventStreamReply(asked.signal, async (tell, signal) => {
        try {
          await using backup = await fetched.fetch(request, throttled(tell), signal);
          const ready = { event: 'ready', id: backup.id, facts: { ...backup.facts, manifest: undefined } };
          tell(ready);
          if (!signal.aborted) await once(signal, 'abort');
        } catch (thrown) {
          const file = thrown instanceof UnreadableChainFileFailure ? thrown.file : undefined;
          const failed = { event: 'failed', failure: failureToRecord(thrown, node), file };
          tell(failed);
        }
      });
    },

    [`POST ${fetchPath.compare}`]: async (asked) => {
      const { clusterUid } = await asked.json(compareBackupRequest);
      const { signal, query } = asked;
      const { facts, keys } = fetched.namedIn(asked);
      const openLive = async () => {
        const { source, records } = await listAllKeys(selectEtcdFromQuery(operations.parts.etcd, query), node, signal);
        return {
          source,
          keys: readKeyStream(encodeKeyStream(records, 'none', node), { what: 'the list of keys', node }),
        };
      };
      const snapshot = { ...facts, revision: facts.lastRevision, keys: () => keys.ascending() };
      return { json: await compareSnapshot({ ...snapshot, node, openLive, clusterUid, signal }) };
    },

    [fetchPath.keys]: (asked) =>
      Promise.resolve({ headers: {}, bytes: encodeKeyStream(recordsOf(fetched.namedIn(asked).keys), 'zstd', node) }),

    [`POST ${fetchPath.stage}`]: async (asked) => {
      const { operation } = await asked.json(stageBackupRequest);
      const { file, facts } = fetched.namedIn(asked);
      // Queued, so that the operation can't be closed in between, which would leave the file behind.
      await operations.changes.run(async () => {
        const { plan, closed } = await operations.store.read(operation);
        if (closed) throw alreadyClosedRefusal(operation, node);
        const { does } = allSteps(plan).find((step) => step.node === node && step.does.kind === 'receive') ?? {};
        if (does?.kind !== 'receive' || does.sha256 !== facts.sha256)
          throw new Failure({
            reason: 'unknown-file',
            what: `cannot use ${facts.file} for operation ${operation}: its plan does not include that file`,
            node,
          });
        await operations.arrivals.adopt(file, does, operations.store.folderOf(operation));
      });
      return { json: {} };
    },

    [`POST ${fetchPath.search}`]: async (asked) =>
      jsonLinesReply(
        streamSearchResults(await asked.json(historySearchRequest), { backups, fetched, signal: asked.signal }),
      ),
  };
}

function throttled(tell: (event: FetchProgress) => void): (event: FetchProgress) => void {
  let toldMs = -Infinity;
  return (event) => {
    if (performance.now() - toldMs < progressEveryMs) return;
    toldMs = performance.now();
    tell(event);
  };
}

async function* recordsOf(keys: SortedKeys): AsyncGenerator<Buffer, void, undefined> {
  const writer = new KeyRecordWriter();
  for await (const key of keys.ascending()) {
    writer.add(key);
    if (writer.filledBytes >= 32 * 1024) yield writer.take();
  }
  yield writer.take();
}

/** Searches one stored file for changes. Yields the lines of the reply, of which a failure is the last. */
async function* streamSearchResults(
  request: HistorySearchRequest,
  {
    backups,
    fetched,
    signal,
  }: { readonly backups: BackupService; readonly fetched: FetchedBackupCache; readonly signal: AbortSignal },
): AsyncGenerator<object, void, undefined> {
  const { manifest, query } = request;
  try {
    await using undo = new AsyncDisposableStack();
    const [link] = request.links;
    const { store } = undo.use(await backups.stores.open(request.store, signal));
    undo.use(backups.stores.hold(store.url, link.name));
    const file: EncodedBackupFile = {
      read: (range) => store.read(link.name, range, signal),
      identities: withDecodedFileKey(link).key ?? [],
    };
    const scanAll = async () => {
      const folder = await fetched.newFolder(manifest.sizeBytes, undo);
      const source = undo.use(await openFile((await downloadBackup(request, { backups, folder, signal })).file));
      const span = incrementalRevisionSpan(manifest);
      return await openDatabaseChanges(
        await openDatabase(span === undefined ? source : skipIncrementalHeader(source)),
        span,
      );
    };
    const awaited = new Set(request.awaited);
    const changes = (await readChangesFromIndex(manifest, file, { query, awaited })) ?? (await scanAll());
    for await (const found of selectChanges(changes, query, awaited)) {
      signal.throwIfAborted();
      if ('span' in found) for (const key of awaited) yield { awaited: key };
      yield 'change' in found ? { change: found.change, value: found.value?.toString('base64') } : found;
    }
  } catch (thrown) {
    yield { failure: failureToRecord(thrown, backups.node) };
  }
}
