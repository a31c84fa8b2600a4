import type * as v from 'valibot';
import type { BackupEvent } from '../../core/backups/messages.ts';
import { verifyByReadingBack } from '../../core/backups/read-back.ts';
import { type CatalogLine, writeRequest, type writeReply } from '../../core/backups/store-messages.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { advise, refusalFailure, Failure } from '../../core/base/errors/failure.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { writeBlocks } from '../../core/base/protocol/block-writer.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import type { RetentionCandidate } from '../../core/backups/retention/candidate.ts';
import type { RetentionDecision } from '../../core/backups/retention/keep.ts';
import { ByteReader } from '../../core/backups/seal/byte-reader.ts';
import { SizeAndSha256Hasher, observeChunks } from '../../core/backups/seal/seal.ts';
import { iterateSnapshots, readStoredManifest, type CatalogEntry } from '../../core/backups/catalog.ts';
import { testStore } from '../../core/backups/store/test-store.ts';
import { route, type Routes, type EndpointRequest } from '../../core/api/server/route.ts';
import { jsonLinesReply } from '../../core/api/server/stream-replies.ts';
import type { BackupService } from './backup-service.ts';
import { hashStoredFile, markBackupIfDamaged } from './damage.ts';
import { eventStreamReply } from './event-stream.ts';
import type { BackupStoreManager } from './node-stores.ts';
import { fetchPeerBackupStates, filesInUseByAgents } from './peer-states.ts';
import { assertSnapshotInStore, deleteSnapshot, applyRetention } from './retain.ts';
import { createThrottledProgress } from './take.ts';

const storeCheckTimeoutMs = 1_000;

/** Routes for using stores through this node. */
export function storeRoutes(backups: BackupService): Routes {
  return [...fileRoutes(backups), ...verificationRoutes(backups), ...deletionRoutes(backups)];
}

function fileRoutes(backups: BackupService): Routes {
  const { node, stores } = backups;
  return [
    route(storeApi.test, async (request) => {
      const { store } = await request.json();
      await using openedStore = await stores.open(store, request.signal);
      const { url, locality } = openedStore.store;
      return { node, url, locality, ...(await testStore(openedStore.store, request.signal)) };
    }),

    route(storeApi.listSnapshots, async (request) => {
      const { store } = await request.json();
      return jsonLinesReply(catalogLines(backups, store, request.signal));
    }),

    route(storeApi.read, async (request) => {
      const { store, name, offsetBytes, lengthBytes } = await request.json();
      const openedStore = await stores.open(store, request.signal);
      // If the client leaves before the response starts, `readChunks` never runs, and so can't close the store.
      request.signal.addEventListener('abort', () => void openedStore.store.close());
      // Report a missing file before the response starts.
      await openedStore.store.stat(name, request.signal).catch(async (error: unknown) => {
        await openedStore.store.close();
        throw error;
      });
      const hasher = new SizeAndSha256Hasher();
      async function* readChunks(): AsyncGenerator<Buffer, void, undefined> {
        await using handle = openedStore;
        using _hold = stores.hold(handle.store.url, name);
        const range = { offsetBytes, ...(lengthBytes === undefined ? {} : { lengthBytes }) };
        yield* observeChunks(handle.store.read(name, range, request.signal), (chunk) => hasher.update(chunk));
      }
      return {
        headers: {},
        bytes: writeBlocks(readChunks(), {
          // Stored backups are normally compressed or encrypted already, so compressing them again gains nothing.
          compression: 'none',
          end: () => {
            const { sizeBytes, sha256 } = hasher.finish();
            return { lengthBytes: sizeBytes, sha256 };
          },
          failure: (error) => failureToRecord(error, node),
        }),
      };
    }),

    route(storeApi.write, (request) => writeUploadToStore(request, stores, node)),
  ];
}

function verificationRoutes(backups: BackupService): Routes {
  const { node, stores } = backups;
  return [
    route(storeApi.digest, async (request) => {
      const { store, name } = await request.json();
      await using openedStore = await stores.open(store, request.signal);
      return await hashStoredFile(openedStore.store, name, request.signal);
    }),

    route(storeApi.verify, async (request) => {
      const { store, name } = await request.json();
      return eventStreamReply(request.signal, async (emit: (event: BackupEvent) => void, signal) => {
        const startedMs = performance.now();
        const tookMs = () => Math.round(performance.now() - startedMs);
        try {
          await using openedStore = await stores.open(store, signal);
          using _hold = stores.hold(openedStore.store.url, name);
          const manifest = await readStoredManifest(openedStore.store, name, signal);
          const expected = manifest.stored ?? { sizeBytes: manifest.sizeBytes, sha256: manifest.sha256 };
          const reportProgress = createThrottledProgress('verify', emit);
          const onBytes = (doneBytes: number) => reportProgress(doneBytes, expected.sizeBytes);
          await verifyByReadingBack({
            store: openedStore.store,
            name,
            expected,
            alteredReason: 'backup-altered',
            signal,
            onBytes,
          });
          emit({
            event: 'done',
            name,
            manifest,
            storedBytes: expected.sizeBytes,
            tookMs: tookMs(),
            verifyMs: tookMs(),
          });
        } catch (error) {
          emit({ event: 'failed', tookMs: tookMs(), failure: failureToRecord(error, node) });
        }
      });
    }),

    route(storeApi.recheck, async (request) => {
      const { store, name } = await request.json();
      await using openedStore = await stores.open(store, request.signal);
      const manifest = await readStoredManifest(openedStore.store, name, request.signal);
      const isDamaged = await markBackupIfDamaged(openedStore.store, { name, manifest }, request.signal);
      if (isDamaged) backups.checks.requestCheck();
      return { isDamaged };
    }),
  ];
}

function deletionRoutes(backups: BackupService): Routes {
  const { node, stores, dependencies } = backups;
  return [
    route(storeApi.deleteSnapshots, async (request) => {
      const { store, names, filesAlone } = await request.json();
      await using openedStore = await stores.open(store, request.signal);
      if (filesAlone === true) {
        for (const name of names) await openedStore.store.delete(name, request.signal);
        return { deleted: names };
      }
      const filesInUse = filesInUseByAgents(
        stores,
        await fetchPeerBackupStates(dependencies.installation, request.signal),
      );
      const deleted: string[] = [];
      for (const name of names) {
        if (filesInUse.has(`${openedStore.store.url} ${name}`)) throw snapshotInUseFailure(name, node);
        await assertSnapshotInStore(openedStore.store, name, request.signal);
        await deleteSnapshot(openedStore.store, name, request.signal);
        deleted.push(name);
      }
      return { deleted };
    }),

    route(storeApi.prune, async (request) => {
      const { store, rules, dryRun } = await request.json();
      const peers = await backups.peers(request.signal);
      const restoreId = await backups.findOpenRestore(peers);
      if (restoreId !== undefined && !dryRun) throw operationOpenFailure(restoreId, node);
      await using openedStore = await stores.open(store, request.signal);
      const { keep, remove } = await applyRetention({
        store: openedStore.store,
        rules,
        dryRun,
        owner: backups.owner(),
        signal: request.signal,
        filesInUse: filesInUseByAgents(stores, peers),
      });
      return { node, dryRun, kept: keep.map(toPruneEntry), removed: remove.map(toPruneEntry) };
    }),
  ];
}

async function* catalogLines(
  backups: BackupService,
  reference: Parameters<BackupService['stores']['open']>[0],
  signal: AbortSignal,
): AsyncGenerator<CatalogLine, void, undefined> {
  try {
    // Check the store before listing it, so that a newly damaged file is listed as damaged.
    const schedules = backups.schedules.filter(({ store }) => 'name' in reference && store === reference.name);
    await backups.checks.refresh(schedules, storeCheckTimeoutMs);
    await using openedStore = await backups.stores.open(reference, signal);
    for await (const entry of iterateSnapshots(openedStore.store, { signal })) yield toCatalogLine(entry);
    yield { line: 'end', isThere: (await openedStore.store.exists?.(signal)) ?? true };
  } catch (error) {
    yield { line: 'failed', failure: failureToRecord(error, backups.node) };
  }
}

function toCatalogLine(entry: CatalogEntry): CatalogLine {
  const { name, sizeBytes, modifiedAt } = entry;
  if (entry.kind === 'snapshot') {
    const { manifest } = entry;
    const fileFields = {
      name,
      sizeBytes: entry.sizeBytes,
      modifiedAt: entry.modifiedAt.toISOString(),
      ...omitUndefined({ archiveTier: entry.archiveTier, restNamedUntil: entry.restNamedUntil }),
    };
    if (manifest.increment === undefined) return { line: 'snapshot', ...fileFields, manifest };
    return {
      line: 'foreign',
      ...fileFields,
      why: 'it is an incremental backup, and restoring it needs a newer kubectl etcd',
      increment: manifest,
    };
  }
  return {
    line: entry.kind,
    name,
    why: entry.why,
    lacksManifest: entry.lacksManifest === true,
    ...(entry.kind === 'incomplete' && entry.isArchived === true && { isArchived: true }),
    ...(sizeBytes === undefined ? {} : { sizeBytes }),
    ...(modifiedAt === undefined ? {} : { modifiedAt: modifiedAt.toISOString() }),
  };
}

function toPruneEntry({ snapshot, because }: RetentionDecision<RetentionCandidate>) {
  const { name, storedBytes: sizeBytes, timeMs } = snapshot;
  return { name, sizeBytes, time: new Date(timeMs).toISOString(), because: [...because] };
}

function snapshotInUseFailure(name: string, node: string): Failure {
  return refusalFailure({
    reason: 'snapshot-in-use',
    what: `${name} is being read right now`,
    node,
    why: 'a restore, a drill or a copy is reading it',
    next: 'wait until that is done',
  });
}

function operationOpenFailure(id: string, node: string): Failure {
  return refusalFailure({
    reason: 'operation-open',
    what: `nothing can be deleted while operation ${id} is unfinished`,
    node,
    why: 'the operation may still need to read a snapshot',
    next: advise`$ kubectl etcd operation show ${id}`,
  });
}

/**
 * Size limit for the request, not counting the uploaded file: enough for a store definition with credentials and a few
 * CA certificates.
 */
const maxRequestBytes = 1024 * 1024;

/**
 * Writes an uploaded file to a store that the sender can't reach directly. An interrupted upload leaves nothing behind.
 */
async function writeUploadToStore(
  request: EndpointRequest,
  stores: BackupStoreManager,
  node: string,
): Promise<v.InferOutput<typeof writeReply>> {
  const { signal } = request;
  await using reader = new ByteReader(request.bytes());
  const { store, name, expectedBytes } = decodeJson(writeRequest, await readFirstLine(reader), { what: 'the request' });
  await using openedStore = await stores.open(store, signal);
  const bytes = readBlocks(reader, { what: name, node });
  const { sizeBytes, exclusive } = await openedStore.store.write(name, bytes, { expectedBytes }, signal);
  return { sizeBytes, exclusive };
}

async function readFirstLine(reader: ByteReader): Promise<string> {
  const chunks: Buffer[] = [];
  let lengthBytes = 0;
  for (let chunk = await reader.next(); chunk !== undefined; chunk = await reader.next()) {
    const newlineIndex = chunk.indexOf(0x0a);
    if (newlineIndex >= 0) {
      reader.unread(chunk.subarray(newlineIndex + 1));
      return Buffer.concat([...chunks, chunk.subarray(0, newlineIndex)]).toString('utf8');
    }
    chunks.push(Buffer.from(chunk));
    lengthBytes += chunk.length;
    if (lengthBytes > maxRequestBytes) break;
  }
  throw new Failure({ reason: 'protocol-mismatch', what: 'the file arrived without the request that describes it' });
}
