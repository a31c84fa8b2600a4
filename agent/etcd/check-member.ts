import { EventEmitter, once } from 'node:events';
import { checkPages, type PageCheckResult, type PageCheckListener } from '../../core/database/check-pages.ts';
import { asFailure, Failure, messageOf } from '../../core/failure.ts';
import { openFile, type RandomAccessSource } from '../../core/files/source.ts';
import { BufferRing } from '../../core/protocol/block-buffers.ts';
import { DatabaseCopy } from './database-copy.ts';
import { describeSnapshotSource } from './describe-source.ts';
import { openLiveDatabase } from './live-database.ts';
import type { MemberEndpoint } from './member-client.ts';
import { brokenStreamFailure, streamSnapshot } from './snapshot-stream.ts';

const pieceBytes = 128 * 1024;

/**
 * Checks every page of this node's member without saving anything. The result also goes to `own.onChecked`.
 * @returns undefined if a temporary copy is needed and doesn't fit.
 * @throws {Failure} if etcd does not answer.
 */
export async function checkMemberDatabase(
  own: MemberEndpoint,
  node: string,
  signal: AbortSignal,
): Promise<PageCheckResult | undefined> {
  const { dbSizeBytes } = await describeSnapshotSource(own, node);
  await using live = await openLiveDatabase(own, dbSizeBytes, signal);
  if (live !== undefined) return await checkAndReportDatabasePages(own, live.source(), signal);
  for (const stream = streamAndVerifySnapshot(own, dbSizeBytes, signal); ;) {
    const { done, value } = await stream.next();
    if (done === true) return value;
  }
}

/** Checks a member's database, and passes the result to `own.onChecked`. @throws {Failure} `snapshot-interrupted`. */
export async function checkAndReportDatabasePages(
  own: MemberEndpoint,
  database: RandomAccessSource,
  signal: AbortSignal,
  listener?: PageCheckListener,
): Promise<PageCheckResult> {
  const verdict = await checkPages(database, signal, listener).catch((thrown: unknown) => unreadable(thrown, signal));
  // Once etcd has ended the transaction it reuses the pages, which would look like damage.
  await database.assertUnchanged().catch((thrown: unknown) => {
    throw brokenStreamFailure(thrown, signal);
  });
  await own.onChecked?.('damage' in verdict ? verdict.damage : undefined);
  return verdict;
}

/**
 * Streams a snapshot through a temporary copy, and checks the copy at the end. etcd sends at its own pace, so a slow
 * consumer doesn't keep its transaction open. Used if the agent cannot read the member's database file.
 * @returns undefined if there is no room for the copy.
 */
export async function* streamAndVerifySnapshot(
  own: MemberEndpoint,
  sizeBytes: number,
  signal: AbortSignal,
): AsyncGenerator<Buffer, PageCheckResult | undefined, undefined> {
  const stopped = new AbortController();
  const either = AbortSignal.any([signal, stopped.signal]);
  await using copy = await DatabaseCopy.open(own, sizeBytes, (failure) => stopped.abort(failure));
  if (copy === undefined) {
    yield* streamSnapshot(own, signal);
    return undefined;
  }
  const download = Object.assign(new EventEmitter(), { isComplete: false });
  const downloading = (async () => {
    for await (const piece of streamSnapshot(own, either)) {
      await copy.append(piece);
      download.emit('progress');
    }
    download.isComplete = true;
    download.emit('progress');
  })().catch((thrown: unknown) => {
    const what = 'cannot write a temporary copy of the database to check it for damage';
    stopped.abort(thrown instanceof Failure ? thrown : asFailure(thrown, { reason: 'summary-not-in-stream', what }));
  });
  try {
    const buffers = new BufferRing(2, pieceBytes);
    for (let at = 0; at < copy.sizeBytes || !download.isComplete;) {
      either.throwIfAborted();
      if (at === copy.sizeBytes) {
        await once(download, 'progress', { signal: either });
        continue;
      }
      const { buffer, bytesRead } = await copy.file.read(
        buffers.next(),
        0,
        Math.min(pieceBytes, copy.sizeBytes - at),
        at,
      );
      at += bytesRead;
      copy.touch();
      yield buffer.subarray(0, bytesRead);
    }
    either.throwIfAborted();
    await using source = await openFile(copy.path);
    return await checkAndReportDatabasePages(own, source, either);
  } catch (thrown) {
    either.throwIfAborted();
    throw thrown;
  } finally {
    stopped.abort();
    await downloading;
  }
}

/** A bad sector, or a file that is shorter than its database, is damage too. */
function unreadable(thrown: unknown, signal: AbortSignal): PageCheckResult {
  const isOfFile = thrown instanceof RangeError || (thrown instanceof Error && 'syscall' in thrown);
  if (isOfFile && !signal.aborted) return { damage: `its file cannot be read: ${messageOf(thrown)}` };
  throw thrown instanceof Failure ? thrown : brokenStreamFailure(thrown, signal);
}
