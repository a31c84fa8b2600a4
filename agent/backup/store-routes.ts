import type * as v from 'valibot';
import type { BackupEvent } from '../../core/backup/messages.ts';
import { storePath } from '../../core/backup/paths.ts';
import { verifyByReadingBack } from '../../core/backup/read-back.ts';
import {
  deleteRequest,
  pruneRequest,
  readRequest,
  storedFileRequest,
  storeRequest,
  type CatalogLine,
  type DeleteReply,
  type PruneReply,
  type StoreTestReply,
  writeRequest,
  type writeReply,
} from '../../core/backup/store-messages.ts';
import { advise, refusalFailure, Failure } from '../../core/failure.ts';
import { readBlocks } from '../../core/protocol/block-reader.ts';
import { writeBlocks } from '../../core/protocol/block-writer.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import type { RetentionCandidate } from '../../core/retention/candidate.ts';
import type { RetentionDecision } from '../../core/retention/keep.ts';
import { ByteReader } from '../../core/seal/byte-reader.ts';
import { SizeAndSha256Hasher, observeChunks } from '../../core/seal/seal.ts';
import { iterateSnapshots, readStoredManifest, type CatalogEntry } from '../../core/snapshot/catalog.ts';
import { testStore } from '../../core/store/try-store.ts';
import type { IncomingRequest } from '../serve/asked.ts';
import { jsonLinesReply, type Routes } from '../serve/server.ts';
import type { BackupService } from './backups.ts';
import { hashStoredFile, markBackupIfDamaged } from './damage.ts';
import { eventStreamReply } from './event-stream.ts';
import type { BackupStoreManager } from './node-stores.ts';
import { fetchPeerBackupStates, filesInUseByAgents } from './peer-states.ts';
import { assertSnapshotInStore, deleteSnapshot, applyRetention } from './retain.ts';
import { createThrottledProgress } from './take.ts';

const checksBeforeListingMs = 1_000;

/** Routes for using stores through this node. */
export function storeRoutes(backups: BackupService): Routes {
  const { node, stores, parts } = backups;
  return {
    [`POST ${storePath.test}`]: async (asked) => {
      const { store } = await asked.json(storeRequest);
      await using opened = await stores.open(store, asked.signal);
      const { url, locality } = opened.store;
      const json: StoreTestReply = { node, url, locality, ...(await testStore(opened.store, asked.signal)) };
      return { json };
    },

    [`POST ${storePath.list}`]: async (asked) => {
      const { store } = await asked.json(storeRequest);
      return jsonLinesReply(catalogLines(backups, store, asked.signal));
    },

    [`POST ${storePath.read}`]: async (asked) => {
      const { store, name, offsetBytes, lengthBytes } = await asked.json(readRequest);
      const opened = await stores.open(store, asked.signal);
      // Report a missing file before the response starts.
      await opened.store.stat(name, asked.signal).catch(async (thrown: unknown) => {
        await opened.store.close();
        throw thrown;
      });
      const hash = new SizeAndSha256Hasher();
      async function* bytes(): AsyncGenerator<Buffer, void, undefined> {
        await using open = opened;
        using _held = stores.hold(open.store.url, name);
        const range = { offsetBytes, ...(lengthBytes === undefined ? {} : { lengthBytes }) };
        yield* observeChunks(open.store.read(name, range, asked.signal), (piece) => hash.update(piece));
      }
      return {
        headers: {},
        bytes: writeBlocks(bytes(), {
          // Sealed data doesn't compress.
          compression: 'none',
          end: () => {
            const { sizeBytes, sha256 } = hash.finish();
            return { lengthBytes: sizeBytes, sha256 };
          },
          failure: (thrown) => failureToRecord(thrown, node),
        }),
      };
    },

    [`PUT ${storePath.write}`]: async (asked) => ({ json: await writeUploadToStore(asked, stores, node) }),

    [`POST ${storePath.digest}`]: async (asked) => {
      const { store, name } = await asked.json(storedFileRequest);
      await using opened = await stores.open(store, asked.signal);
      return { json: await hashStoredFile(opened.store, name, asked.signal) };
    },

    [`POST ${storePath.verify}`]: async (asked) => {
      const { store, name } = await asked.json(storedFileRequest);
      return eventStreamReply(asked.signal, async (tell: (event: BackupEvent) => void, signal) => {
        const startedMs = performance.now();
        const tookMs = () => Math.round(performance.now() - startedMs);
        try {
          await using opened = await stores.open(store, signal);
          using _held = stores.hold(opened.store.url, name);
          const manifest = await readStoredManifest(opened.store, name, signal);
          const expected = manifest.stored ?? { sizeBytes: manifest.sizeBytes, sha256: manifest.sha256 };
          const progress = createThrottledProgress('verify', tell);
          const onBytes = (doneBytes: number) => progress(doneBytes, expected.sizeBytes);
          await verifyByReadingBack({
            store: opened.store,
            name,
            expected,
            alteredReason: 'backup-altered',
            signal,
            onBytes,
          });
          tell({
            event: 'done',
            name,
            manifest,
            storedBytes: expected.sizeBytes,
            tookMs: tookMs(),
            verifyMs: tookMs(),
          });
        } catch (thrown) {
          tell({ event: 'failed', tookMs: tookMs(), failure: failureToRecord(thrown, node) });
        }
      });
    },

    [`POST ${storePath.recheck}`]: async (asked) => {
      const { store, name } = await asked.json(storedFileRequest);
      await using opened = await stores.open(store, asked.signal);
      const manifest = await readStoredManifest(opened.store, name, asked.signal);
      const isDamaged = await markBackupIfDamaged(opened.store, { name, manifest }, asked.signal);
      if (isDamaged) backups.checks.wakeKeepers();
      return { json: { isDamaged } };
    },

    [`POST ${storePath.delete}`]: async (asked) => {
      const { store, names, filesAlone } = await asked.json(deleteRequest);
      await using opened = await stores.open(store, asked.signal);
      if (filesAlone === true) {
        for (const name of names) await opened.store.delete(name, asked.signal);
        return { json: { deleted: names } satisfies DeleteReply };
      }
      const held = filesInUseByAgents(stores, await fetchPeerBackupStates(parts.installation, asked.signal));
      const deleted: string[] = [];
      for (const name of names) {
        if (held.has(`${opened.store.url} ${name}`)) throw beingRead(name, node);
        await assertSnapshotInStore(opened.store, name, asked.signal);
        await deleteSnapshot(opened.store, name, asked.signal);
        deleted.push(name);
      }
      const json: DeleteReply = { deleted };
      return { json };
    },

    [`POST ${storePath.prune}`]: async (asked) => {
      const { store, rules, dryRun } = await asked.json(pruneRequest);
      const others = await backups.peers(asked.signal);
      const open = await backups.openRestore(others);
      if (open !== undefined && !dryRun) throw operationOpen(open, node);
      await using opened = await stores.open(store, asked.signal);
      const { keep, remove } = await applyRetention({
        store: opened.store,
        rules,
        dryRun,
        own: backups.owner(),
        signal: asked.signal,
        held: filesInUseByAgents(stores, others),
      });
      const json: PruneReply = { node, dryRun, kept: keep.map(shown), removed: remove.map(shown) };
      return { json };
    },
  };
}

async function* catalogLines(
  backups: BackupService,
  choice: Parameters<BackupService['stores']['open']>[0],
  signal: AbortSignal,
): AsyncGenerator<CatalogLine, void, undefined> {
  try {
    // Check the store before listing it, so that a newly damaged file is listed as damaged.
    const schedules = backups.schedules.filter(({ store }) => 'name' in choice && store === choice.name);
    await backups.checks.refresh(schedules, checksBeforeListingMs);
    await using opened = await backups.stores.open(choice, signal);
    for await (const entry of iterateSnapshots(opened.store, { signal })) yield lineOf(entry);
    yield { line: 'end', isThere: (await opened.store.isThere?.(signal)) ?? true };
  } catch (thrown) {
    yield { line: 'failed', failure: failureToRecord(thrown, backups.node) };
  }
}

function lineOf(entry: CatalogEntry): CatalogLine {
  const { name, sizeBytes, modifiedAt } = entry;
  if (entry.kind === 'snapshot') {
    const { manifest } = entry;
    const facts = { name, sizeBytes: entry.sizeBytes, modifiedAt: entry.modifiedAt.toISOString() };
    if (manifest.increment === undefined) return { line: 'snapshot', ...facts, manifest };
    return {
      line: 'foreign',
      ...facts,
      why: 'it is an incremental backup, and restoring it needs a newer kubectl etcd',
      increment: manifest,
    };
  }
  return {
    line: entry.kind,
    name,
    why: entry.why,
    lacksManifest: entry.lacksManifest === true,
    ...(sizeBytes === undefined ? {} : { sizeBytes }),
    ...(modifiedAt === undefined ? {} : { modifiedAt: modifiedAt.toISOString() }),
  };
}

function shown({ snapshot, because }: RetentionDecision<RetentionCandidate>) {
  const { name, storedBytes: sizeBytes, timeMs } = snapshot;
  return { name, sizeBytes, time: new Date(timeMs).toISOString(), because: [...because] };
}

function beingRead(name: string, node: string): Failure {
  return refusalFailure({
    reason: 'snapshot-in-use',
    what: `${name} is being read right now`,
    node,
    why: 'a restore, a drill or a copy is reading it',
    next: 'wait until that is done',
  });
}

function operationOpen(id: string, node: string): Failure {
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
const longestRequestBytes = 1024 * 1024;

/**
 * Writes an uploaded file to a store that the sender can't reach directly. An interrupted upload leaves nothing behind.
 */
async function writeUploadToStore(
  asked: IncomingRequest,
  stores: BackupStoreManager,
  node: string,
): Promise<v.InferOutput<typeof writeReply>> {
  const { signal } = asked;
  await using reader = new ByteReader(asked.bytes());
  const { store, name, expectedBytes } = decodeJson(writeRequest, await firstLine(reader), { what: 'the request' });
  await using opened = await stores.open(store, signal);
  const bytes = readBlocks(reader, { what: name, node });
  const { sizeBytes, exclusive } = await opened.store.write(name, bytes, { expectedBytes }, signal);
  return { sizeBytes, exclusive };
}

async function firstLine(reader: ByteReader): Promise<string> {
  const pieces: Buffer[] = [];
  let lengthBytes = 0;
  for (let piece = await reader.next(); piece !== undefined; piece = await reader.next()) {
    const end = piece.indexOf(0x0a);
    if (end >= 0) {
      reader.unread(piece.subarray(end + 1));
      return Buffer.concat([...pieces, piece.subarray(0, end)]).toString('utf8');
    }
    pieces.push(Buffer.from(piece));
    lengthBytes += piece.length;
    if (lengthBytes > longestRequestBytes) break;
  }
  throw new Failure({ reason: 'protocol-mismatch', what: 'the file arrived without the request that describes it' });
}
